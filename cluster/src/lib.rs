//! What makes several Rookery nodes one: membership (SWIM), metadata and session shards (Raft), and the
//! forwarding of publishes. This crate knows no MQTT packets: topic names are text, messages are bytes.
//!
//! Pure modules take inputs and return outputs; they touch no socket, clock, disk, thread or lock.

pub mod backoff;
pub mod backup;
pub mod blocking;
pub mod claims;
pub mod clock;
pub mod conditions;
pub mod consensus;
pub mod control;
pub mod disk;
pub mod distance;
pub mod feeds;
pub mod filter_table;
pub mod forward;
pub mod handle;
pub mod ids;
pub mod interest;
pub mod join;
pub mod leases;
pub mod level;
pub mod limits;
pub mod log;
pub mod membership;
pub mod metadata;
pub mod mutants;
pub mod names;
pub mod net;
pub mod panics;
pub mod pki;
pub mod placement;
pub mod queues;
pub mod quota;
pub mod rate;
pub mod retained;
pub mod rng;
pub mod saved;
pub mod sessions;
pub mod small_map;
pub mod swim;
pub mod threads;
pub mod topics;
