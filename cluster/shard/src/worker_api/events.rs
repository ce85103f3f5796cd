//! Client events: what workers report to shards, and what shards have workers publish.

use bytes::Bytes;
use rookery_base::ids::{BrokerId, ClientId, Epoch, GroupId, NodeId};
use serde::{Deserialize, Serialize};

/// What a worker tells the shard about a watched connection. The bytes are details, encoded by the broker. Variants
/// are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Report {
    /// The client has got its CONNACK.
    Connected(Bytes),
    /// The connection has ended.
    Disconnected(Bytes),
}

/// The beginning or the end of a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientEvent {
    /// The client.
    pub client: ClientId,
    /// The epoch of the connection's claim.
    pub epoch: Epoch,
    /// The node that had the connection.
    pub node: NodeId,
    /// The description of the connection that came with its claim, encoded by the broker.
    pub connection: Bytes,
    /// What happened.
    pub happened: Happened,
}

/// What happened to a connection. Variants are only ever appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Happened {
    /// What its worker reported. If the shard had to assume that the client connected, there are no details.
    Reported(Report),
    /// The incarnation of its node ended.
    NodeLost,
    /// Its claim was released, and the report of its end never arrived.
    Released,
}

/// The oldest unpublished events of one broker in one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventBatch {
    /// The shard.
    pub shard: GroupId,
    /// The broker.
    pub broker: BrokerId,
    /// The events with their numbers, ascending.
    pub events: Vec<(u64, ClientEvent)>,
}

/// A worker's answer to an [`EventBatch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventsPublished {
    /// The shard.
    pub shard: GroupId,
    /// The broker.
    pub broker: BrokerId,
    /// Every worker and node with a subscriber has accepted the events up to this number. `None`: try again later.
    pub through: Option<u64>,
}
