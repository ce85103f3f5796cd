//! Several nodes in one process, over real connections, with logs that outlive a node's runtime.

#![expect(clippy::unwrap_used, reason = "a test may panic")]

mod distance;
mod files;
mod harness;
mod kills;
mod ledger;
mod members;
mod partitions;
mod proposals;
mod queue_speed;
mod restarts;
mod shard;
mod speed;
mod stopped;
mod wires;
