//! Rookery's Raft groups: group 0 is the metadata group, the others are session shards. Only this crate uses openraft.
//!
//! [`Groups`] is the entry point. It implements [`Consensus`](rookery_base::consensus::Consensus). Its users bring
//! their state machines ([`Replicated`](rookery_base::consensus::Replicated)) and logs
//! ([`GroupLog`](rookery_storage::log::GroupLog)).
//!
//! Inside: `codec` (bytes of entries and votes), `store` (openraft's log over a `GroupLog`), `machine` and
//! `snapshot` (openraft's state machine over a `Replicated`, in memory, with a snapshot file), `replica` (one
//! group here), `pulse` (when leaders send heartbeats and followers stand for election; pure) and its driver
//! `node_heartbeats`, `batcher` (proposals become entries and find the leader), `replay` (a state from its files
//! alone), `net` (calls between nodes), `log_sizes` and `net/window` (how much log is kept and in flight; pure).

mod batcher;
mod codec;
mod config;
#[doc(hidden)]
pub mod fuzz;
mod groups;
mod log_sizes;
mod machine;
mod net;
mod node_heartbeats;
mod peers;
mod pulse;
mod reads;
mod replay;
mod replica;
mod route;
mod snapshot;
mod store;
#[cfg(test)]
mod suite;
mod types;

pub use config::{GroupConfig, InitError, Settings, StartError};
pub use groups::{Groups, Leader};
pub use replay::replay;
