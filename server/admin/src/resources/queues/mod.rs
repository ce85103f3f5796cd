//! Named queues. Their settings are in the metadata, and their messages in the shards.

pub mod actions;
pub mod api;
