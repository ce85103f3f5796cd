//! What happens to a node and its data folder besides serving: it founds a cluster or joins one, is backed up, restored
//! or recovered, and may be removed.

pub(crate) mod authority;
pub(crate) mod backup;
pub mod bootstrap;
pub mod config_check;
pub mod discard;
mod error;
pub mod founding;
mod incarnations;
pub mod own_certificate;
pub mod owner;
pub mod recover;
pub(crate) mod removal;
pub mod restore;
pub(crate) mod sealing_key;
pub(crate) mod stale_copy;
pub mod watchdog;

pub use error::{GONE, NodeError};
pub(crate) use owner::note_address;
pub use owner::{Owner, owner};
