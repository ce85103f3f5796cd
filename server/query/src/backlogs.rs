//! Queries about queued messages. For one queue, only the leader of its shard replies: see [`Queries::ask_leader`].

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, GroupId, QueueId};
use rookery_base::limits::PROGRAM_PUBLISH_TIMEOUT;
use rookery_broker::mqtt::codec::{MessageProperties, Publish};
use rookery_broker::mqtt::session::{Dequeued, stamp};
use rookery_cluster::feeds::{BacklogEntry, BacklogHead, LastDrop, Retried, SharedBacklog};
use rookery_net::Purpose;
use rookery_shard::{Backlog, ClaimKey, Delivery, QueuedMessage, Removal, Removed};
use serde::{Deserialize, Serialize};

use crate::{Numbered, PROMPT, Queries, Query};

/// The deadline of a query that reads from a disk.
const READING: Duration = Duration::from_secs(10);

/// The queue of a backlog, if there is one.
#[derive(Clone, Serialize, Deserialize)]
pub struct FindBacklog(pub Backlog);

impl Numbered for FindBacklog {
    const NUMBER: u8 = 20;
    const DEADLINE: Duration = PROMPT;
    type Response = Option<BacklogHead>;
}

/// The first messages of a backlog within some positions.
#[derive(Clone, Serialize, Deserialize)]
pub struct ReadBacklog {
    /// The backlog.
    pub backlog: Backlog,
    /// The reply is empty unless the backlog has this queue.
    pub queue: QueueId,
    /// The positions.
    pub positions: Range<u64>,
    /// Maximum number of messages.
    pub messages: usize,
    /// The leader stops once the messages that it has read have so many bytes.
    pub bytes: usize,
    /// Each payload is cut to so many bytes.
    pub payload_bytes: usize,
}

impl Numbered for ReadBacklog {
    const NUMBER: u8 = 21;
    const DEADLINE: Duration = READING;
    type Response = Vec<SeenEntry>;
}

/// Removes messages. Repeating it is safe.
#[derive(Clone, Serialize, Deserialize)]
pub struct RemoveFromBacklog(pub Removal);

impl Numbered for RemoveFromBacklog {
    const NUMBER: u8 = 22;
    const DEADLINE: Duration = READING;
    type Response = Removed;
}

/// Sends dead letters of a partition back to its consumers. Repeating it is safe.
#[derive(Clone, Serialize, Deserialize)]
pub struct RetryDeadLetters {
    /// The partition.
    pub partition: ClaimKey,
    /// Nothing moves unless its dead letters are in this queue.
    pub queue: QueueId,
    /// Their positions.
    pub positions: Vec<Range<u64>>,
}

impl Numbered for RetryDeadLetters {
    const NUMBER: u8 = 23;
    const DEADLINE: Duration = READING;
    type Response = Retried;
}

/// The brokers whose queues have lately dropped messages at a limit, in the shards that the node leads. The reply has the
/// last drop of each, newest first, for at most so many brokers.
#[derive(Clone, Serialize, Deserialize)]
pub struct RecentDrops(pub usize);

impl Numbered for RecentDrops {
    const NUMBER: u8 = 24;
    const DEADLINE: Duration = PROMPT;
    const PURPOSE: Purpose = Purpose::Control;
    type Response = Vec<LastDrop>;
}

impl RecentDrops {
    /// Makes a reply from the drops of several shards or nodes.
    pub fn join(&self, drops: impl IntoIterator<Item = LastDrop>) -> Vec<LastDrop> {
        let mut drops = Vec::from_iter(drops);
        drops.sort_by_key(|it| Reverse(it.at));
        let mut brokers = BTreeSet::new();
        drops.into_iter().filter(|it| brokers.insert(it.broker)).take(self.0).collect()
    }
}

/// The largest queues of a broker's shared subscriptions, in the shards that the node leads.
#[derive(Clone, Serialize, Deserialize)]
pub struct LargestShared(pub BrokerId);

impl Numbered for LargestShared {
    const NUMBER: u8 = 39;
    const DEADLINE: Duration = PROMPT;
    type Response = Vec<SharedBacklog>;
}

impl LargestShared {
    const MAX_QUEUES: usize = 100;

    /// Makes a reply from the queues of several shards or nodes. After an election, two nodes may report the same queue.
    pub fn join(queues: impl IntoIterator<Item = SharedBacklog>) -> Vec<SharedBacklog> {
        let mut queues = Vec::from_iter(queues);
        queues.sort_by_key(|it| Reverse(it.size.bytes));
        let mut names = BTreeSet::new();
        queues.into_iter().filter(|it| names.insert(it.name.clone())).take(Self::MAX_QUEUES).collect()
    }
}

/// At most so many subscribers for which links wait, among the node's clients and in the shards that it leads.
#[derive(Clone, Serialize, Deserialize)]
pub struct SlowSubscribers(pub usize);

impl Numbered for SlowSubscribers {
    const NUMBER: u8 = 25;
    const DEADLINE: Duration = PROMPT;
    const PURPOSE: Purpose = Purpose::Control;
    type Response = Vec<ClaimKey>;
}

/// Gives dead letters back to the push subscription or link that has made them. The reply says for each one that it has
/// arrived, or why not. Repeating it doubles them.
#[derive(Clone, Serialize, Deserialize)]
pub struct SendBack {
    /// The session of the push subscription or link.
    pub session: ClaimKey,
    /// The letters.
    pub letters: Vec<SeenMessage>,
}

impl Numbered for SendBack {
    const NUMBER: u8 = 26;
    const DEADLINE: Duration = PROGRAM_PUBLISH_TIMEOUT.saturating_add(READING);
    type Response = Vec<Result<(), String>>;
}

/// A position of a backlog that has a message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SeenEntry {
    /// The position.
    pub position: u64,
    /// What it counts towards [`ReadBacklog::bytes`].
    pub stored_bytes: usize,
    /// See [`BacklogEntry::deliveries`].
    pub deliveries: u32,
    /// `None` if the message cannot be read now.
    pub message: Option<SeenMessage>,
}

/// A queued message.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SeenMessage {
    /// Its topic.
    pub topic: String,
    /// The QoS with which it is queued.
    pub qos: u8,
    /// RETAIN as it was published.
    pub retain: bool,
    /// When it was queued.
    pub queued_at: UnixMillis,
    /// When it expires.
    pub expires_at: Option<UnixMillis>,
    /// Its properties, as `MessageProperties::from_forwardable` reads them.
    pub properties: Bytes,
    /// The beginning of its payload.
    pub payload: Bytes,
    /// The size of the whole payload.
    pub payload_bytes: u64,
}

impl SeenEntry {
    /// Decodes an entry, and cuts its payload to `payload_bytes`.
    pub fn of(entry: &BacklogEntry, payload_bytes: usize) -> Self {
        let stored = entry.message.as_ref();
        Self {
            position: entry.position,
            deliveries: entry.deliveries,
            stored_bytes: stored.map_or(0, |it| it.body.len()),
            message: stored.and_then(|it| SeenMessage::of(it.tag, &it.body, payload_bytes)),
        }
    }
}

impl SeenMessage {
    /// The message as a packet of QoS 0.
    pub fn into_packet(self) -> Publish {
        let properties = MessageProperties::from_forwardable(&self.properties).unwrap_or_default();
        Publish { topic: self.topic, retain: self.retain, payload: self.payload, properties, ..Publish::default() }
    }

    fn of(tag: u64, body: &Bytes, payload_bytes: usize) -> Option<Self> {
        let queued = QueuedMessage::decode(body)?;
        let message = Dequeued::of(&queued, None)?.message;
        let mut properties = BytesMut::new();
        stamp::removed(message.properties).copy_to(&mut properties);
        Some(Self {
            topic: queued.topic.to_owned(),
            qos: Delivery::of_tag(tag).qos.min(message.qos as u8),
            retain: message.retain,
            queued_at: queued.queued_at,
            expires_at: queued.expires(),
            properties: properties.freeze(),
            payload: body.slice_ref(&message.payload[..message.payload.len().min(payload_bytes)]),
            payload_bytes: message.payload.len() as u64,
        })
    }
}

impl Queries {
    /// The reply of a shard's leader. All live nodes of the shard's cell are asked, and the others stay silent.
    pub async fn ask_leader<Q: Query>(&self, shard: GroupId, query: Q) -> Option<Q::Reply> {
        let nodes = self.view().live_in(shard.cell()).collect();
        self.in_home(shard.cell()).ask_until(nodes, query, |_| true).await.by_node.into_values().next()
    }
}
