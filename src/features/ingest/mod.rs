//! Ingests: logs of messages that are delivered to S3 or a folder. The crate `rookery-ingest` has the logs themselves.

pub(crate) mod actions;
pub(crate) mod api;
mod backlog;
pub(crate) mod cli;
pub(crate) mod feature;
mod peers;
mod surroundings;

pub(crate) use self::peers::service as peer_service;
