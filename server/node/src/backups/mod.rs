//! Stored backups, for the command line and the schedule alike. All I/O here blocks.
//!
//! ```text
//!  parts from a node ─► fetch ─► encryption ─► storage: a file, or S3
//!  parts for a node ◄─ extract ◄─ encryption ◄─ storage
//! ```

mod catalog;
mod encryption;
mod extract;
mod fetch;
mod s3;
pub(crate) mod schedule;
mod storage;

pub use self::catalog::{find, name, prune};
pub use self::extract::{Extract, Parts, Totals};
pub use self::fetch::{Fetch, Stopped, Written};
pub use self::storage::Storage;
