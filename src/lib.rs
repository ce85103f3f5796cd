//! Rookery: a clustered MQTT pub/sub service.

pub mod cli;
pub mod dev;
