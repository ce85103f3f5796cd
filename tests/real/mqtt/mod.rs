//! MQTT across nodes.

pub mod bad_packets;
mod broadcasts;
mod memory;
mod retained;
pub mod sessions;
mod shared_subscriptions;
mod system_topics;
mod takeover;
