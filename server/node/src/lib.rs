//! A whole node: starts the drivers of all other crates, connects them, and stops them.

pub mod backups;
pub mod client_tls;
mod features;
pub mod homes;
pub mod housekeeping;
pub mod lifecycle;
pub mod metrics;
pub mod node;
pub mod peers;
pub mod replicas;
