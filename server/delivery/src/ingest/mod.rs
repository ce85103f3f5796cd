//! Ingests: logs of messages that are delivered to S3 or a folder. The crate `rookery-ingest` has the logs themselves.

mod backlog;
pub mod feature;
mod peers;
mod port;
mod surroundings;
pub mod web;

pub use self::peers::service as peer_service;
pub use self::port::IngestPort;
