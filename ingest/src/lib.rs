//! Ingests: what a node accepts goes to a log on its disk, and from there to S3 or a folder.
//!
//! ```text
//!  Log::append ─► writer ─► open segment ─► sealed segments ─► delivery ─► render ─► store
//!                   └─► another node's copy                       └─► the commit marker, last
//! ```
//!
//! [`log`] and [`store`] are drivers, and all other modules are pure. The crate knows
//! the rest of the node only by the trait [`log::Node`].

pub mod compressed;
mod file_sizes;
pub mod frame;
mod json;
pub mod log;
pub mod record;
pub mod render;
pub mod sample;
mod split;
pub mod status;
pub mod store;
mod table;
mod users;
pub mod view;
pub mod yaml;
