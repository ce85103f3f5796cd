//! What makes several Rookery nodes one: membership (SWIM), metadata and session shards (Raft), and the
//! forwarding of publishes. This crate knows no MQTT packets: topic names are text, messages are bytes.
//!
//! Pure modules take inputs and return outputs; they touch no socket, clock, disk, thread or lock.

pub mod backup;
pub mod claims;
pub mod control;
pub mod feeds;
pub mod filter_table;
pub mod forward;
pub mod interest;
pub mod join;
pub mod leases;
pub mod message_stores;
pub mod placement;
pub mod saved;
