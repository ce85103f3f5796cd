//! The numbered queries, in the order of their numbers. Those from 20 on are in [`backlogs`](crate::backlogs).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::consensus::LogEnd;
use rookery_base::ids::{BrokerId, GroupId, LogIndex, NamedQueueId};
use rookery_base::topics::NamedQueue;
use rookery_cluster::backup::Retained;
use rookery_cluster::feeds::{MessagesCursor, MessagesPart, PinError, PinId, PinStep};
use rookery_metadata::Undelivered;
use rookery_shard::worker_api::{HookActivity, RefusalsWanted, SeenRefusal, Totals};
use rookery_shard::{Cursor, Part};
use serde::{Deserialize, Serialize};

use crate::{Numbered, PROMPT};

/// The deadline of a query that may have to wait until the lease of another node has expired.
const SLOW: Duration = Duration::from_secs(10);

/// Retained messages, and the broker and topic after which the next ones begin.
pub type RetainedPart = (Vec<Retained>, Option<(BrokerId, Option<String>)>);

/// Waits until the node serves its home, with the metadata of this index.
#[derive(Clone, Serialize, Deserialize)]
pub struct AwaitServing(pub LogIndex);

impl Numbered for AwaitServing {
    const NUMBER: u8 = 0;
    const DEADLINE: Duration = SLOW;
    type Response = ();
}

/// Waits until all nodes that serve in the home respect the metadata of this index (P2).
#[derive(Clone, Serialize, Deserialize)]
pub struct AwaitApplied(pub LogIndex);

impl Numbered for AwaitApplied {
    const NUMBER: u8 = 1;
    const DEADLINE: Duration = SLOW;
    type Response = ();
}

/// From a node that is cut off, and has the metadata up to this index. The reply says for how long the asked node has
/// been cut off, and has its snapshot if that is newer.
#[derive(Clone, Serialize, Deserialize)]
pub struct CopyMetadata(pub LogIndex);

impl Numbered for CopyMetadata {
    const NUMBER: u8 = 2;
    const DEADLINE: Duration = SLOW;
    type Response = (Duration, Option<Bytes>);
}

/// Gives the home's shards a named queue that the metadata has at this index.
#[derive(Clone, Serialize, Deserialize)]
pub struct SetQueue {
    /// The ID of the queue.
    pub id: NamedQueueId,
    /// Its broker.
    pub broker: BrokerId,
    /// The other fields that a queue had in 0.2.0. Later releases read the queue from their own metadata.
    released: (String, String, u32, u16, u64, u64, UnixMillis),
    /// The index.
    pub as_of: LogIndex,
}

impl SetQueue {
    /// For a queue that the metadata has at the index `as_of`.
    pub fn new(queue: NamedQueue, as_of: LogIndex) -> Self {
        let NamedQueue { id, broker, name, filter, keep_s, partitions, partition_bytes, purges, created_on, .. } =
            queue;
        Self { id, broker, released: (name, filter, keep_s, partitions, partition_bytes, purges, created_on), as_of }
    }
}

impl Numbered for SetQueue {
    const NUMBER: u8 = 3;
    const DEADLINE: Duration = SLOW;
    type Response = ();
}

/// The home's retained messages after this broker and topic, for a backup.
#[derive(Clone, Serialize, Deserialize)]
pub struct CopyRetained(pub BrokerId, pub Option<String>);

impl Numbered for CopyRetained {
    const NUMBER: u8 = 4;
    const DEADLINE: Duration = SLOW;
    type Response = RetainedPart;
}

/// Where the logs of the node's replicas end.
#[derive(Clone, Serialize, Deserialize)]
pub struct LogEnds;

impl Numbered for LogEnds {
    const NUMBER: u8 = 5;
    const DEADLINE: Duration = SLOW;
    type Response = BTreeMap<GroupId, LogEnd>;
}

/// What the node has refused lately.
#[derive(Clone, Serialize, Deserialize)]
pub struct Refusals(pub RefusalsWanted);

impl Numbered for Refusals {
    const NUMBER: u8 = 6;
    const DEADLINE: Duration = PROMPT;
    type Response = Vec<SeenRefusal>;
}

/// The node's traffic totals of the last hour.
#[derive(Clone, Serialize, Deserialize)]
pub struct History;

impl Numbered for History {
    const NUMBER: u8 = 7;
    const DEADLINE: Duration = PROMPT;
    type Response = Vec<Totals>;
}

/// The node's requests to a broker's on-publish hook, and to its hub's event handlers.
#[derive(Clone, Serialize, Deserialize)]
pub struct HookStatus(pub BrokerId);

impl Numbered for HookStatus {
    const NUMBER: u8 = 8;
    const DEADLINE: Duration = PROMPT;
    type Response = [HookActivity; 2];
}

/// What the node's ingests have not delivered.
#[derive(Clone, Serialize, Deserialize)]
pub struct IngestBacklog;

impl Numbered for IngestBacklog {
    const NUMBER: u8 = 9;
    const DEADLINE: Duration = PROMPT;
    type Response = Vec<Undelivered>;
}

/// Changes the pin of a backup in the node's replica of a shard.
#[derive(Clone, Serialize, Deserialize)]
pub struct ChangePin(pub PinId, pub PinStep);

impl Numbered for ChangePin {
    const NUMBER: u8 = 10;
    const DEADLINE: Duration = SLOW;
    type Response = Result<(), PinError>;
}

/// A part of a shard's sessions, wills and shared queues, from the replica that has the pin.
/// With a broker, those of others may be left out.
#[derive(Clone, Serialize, Deserialize)]
pub struct CopyPinnedOwners(pub PinId, pub Cursor, pub Option<BrokerId>);

impl Numbered for CopyPinnedOwners {
    const NUMBER: u8 = 11;
    const DEADLINE: Duration = SLOW;
    type Response = Result<Part, PinError>;
}

/// A part of a shard's messages, from the replica that has the pin.
/// With a broker, those of others may be left out.
#[derive(Clone, Serialize, Deserialize)]
pub struct CopyPinnedMessages(pub PinId, pub MessagesCursor, pub Option<BrokerId>);

impl Numbered for CopyPinnedMessages {
    const NUMBER: u8 = 12;
    const DEADLINE: Duration = SLOW;
    type Response = Result<MessagesPart, PinError>;
}

/// How many offline sessions these brokers have in each shard that the node leads. All replicas of a shard without a
/// leader report it.
#[derive(Clone, Serialize, Deserialize)]
pub struct OfflineSessions(pub Vec<BrokerId>);

impl Numbered for OfflineSessions {
    const NUMBER: u8 = 13;
    const DEADLINE: Duration = PROMPT;
    type Response = BTreeMap<(BrokerId, GroupId), u64>;
}

/// How many clients the node's workers have, in all cells.
#[derive(Clone, Serialize, Deserialize)]
pub struct ClientCount;

impl Numbered for ClientCount {
    const NUMBER: u8 = 19;
    const DEADLINE: Duration = PROMPT;
    type Response = usize;
}

/// Waits until the node has the metadata of this index. Its workers may have yet to act on it.
#[derive(Clone, Serialize, Deserialize)]
pub struct AwaitMetadata(pub LogIndex);

impl Numbered for AwaitMetadata {
    const NUMBER: u8 = 75;
    const DEADLINE: Duration = PROMPT;
    type Response = ();
}
