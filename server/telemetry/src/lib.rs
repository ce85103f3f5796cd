//! The node's log, metrics and health pages. Depends on no other part of the node; the others pass plain numbers.
//!
//! Each line of the log is escaped here, so no other code has to escape what it logs.

mod escape;
mod http;
mod lines;
mod log;
mod metrics;
mod panics;
pub mod repeats;

pub use self::http::{Health, router};
pub use log::{flush_log, start_log, tell};
pub use metrics::Page;
pub use panics::{abort, end_on_panic};
