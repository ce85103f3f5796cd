//! What the leaders of shards tell administrators about the partitions of named queues.

use std::time::Duration;

use rookery_base::ids::{BrokerId, NamedQueueId, NodeId};
use serde::{Deserialize, Serialize};

/// A partition of a named queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenPartition {
    /// The broker.
    pub broker: BrokerId,
    /// The queue.
    pub queue: NamedQueueId,
    /// The number of the partition.
    pub number: u16,
    /// The node that leads its shard. While there is none, a node with a replica.
    pub node: NodeId,
    /// Messages that no worker has finished.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The age of the oldest of them. It is looked up once a second at least.
    pub oldest_age: Duration,
    /// Connected workers.
    pub workers: u32,
    /// Messages that no worker has now.
    pub lag: u64,
    /// Replays that are under way.
    pub replays: u32,
    /// Messages that the slowest of them has yet to get.
    pub replay_lag: u64,
    /// Messages that are kept for replays.
    pub kept_messages: u64,
    /// Their bytes.
    pub kept_bytes: u64,
    /// The position of the oldest message that a replay can get.
    pub first: u64,
    /// The position that the next message has in a replay.
    pub next: u64,
}
