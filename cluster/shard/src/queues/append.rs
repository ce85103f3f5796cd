//! `Append`: what one worker sends to a shard for the queues of its sessions. `enqueue` applies it.
//!
//! Each worker of each incarnation numbers its items for a shard from 0, and the shard takes only the next one. So a
//! command may be repeated, in whole or in part, and none overtakes another.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use rookery_base::binary;
use rookery_base::clock::UnixMillis;
use rookery_base::consensus::UnknownCommand;
use rookery_base::ids::{BrokerId, Epoch, GroupId, Incarnation, QueueId, SessionId, SessionName, WorkerId};
use rookery_base::topics::name_hash;
use serde::{Deserialize, Serialize, Serializer};

use super::ceiling::ShardCeiling;
use super::identities::ShortOwner;
use super::queue_limits::{BrokerFill, QueueLimits};
use crate::command::{decode, encode};
use crate::worker_api::Run;

/// The first byte. That of a [`Command`](crate::Command) is 1.
const VERSION: u8 = 2;
/// The first byte of a command that begins with [`AppendHead::totals`]. They exist only from level 14 on.
const WITH_TOTALS: u8 = 3;

/// The command. It can be large, so it borrows its topics and contents from the encoded bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append<'a> {
    /// What holds for all its items.
    pub head: AppendHead,
    /// The items, in order.
    #[serde(borrow)]
    pub runs: Vec<AppendRun<'a>>,
}

/// Who sends an [`Append`], and when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendHead {
    /// The node and its incarnation.
    pub incarnation: Incarnation,
    /// Its worker.
    pub worker: WorkerId,
    /// The number of the first item.
    pub first: u64,
    /// The cluster time.
    pub at: UnixMillis,
    /// Incarnations that have ended. Their clients may publish here now, so their late commands must not count.
    pub ended: Vec<Incarnation>,
    /// Only for those brokers in the command whose total is not the default.
    #[serde(skip)]
    pub totals: BTreeMap<BrokerId, Total>,
}

/// What else the proposer knows about a broker's queues in all shards, besides [`AppendRun::fill`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Total {
    /// The operator's ceiling on them.
    pub ceiling: Option<ShardCeiling>,
    /// The identity that has filled them. The queues of the others still have room.
    pub filled_by: Option<ShortOwner>,
    /// The ceiling for those other queues. It leaves out what that identity has taken beyond the broker's limit.
    pub ceiling_of_others: Option<ShardCeiling>,
    /// How the queues of anonymous sessions compare with their own limit, which follows the free disk space.
    pub anonymous: BrokerFill,
}

/// Items of one broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendRun<'a> {
    /// The broker.
    pub broker: BrokerId,
    /// Its limits, as the proposer knows them.
    pub limits: QueueLimits,
    /// How full its queues in all shards are, as the proposer knows it.
    pub fill: BrokerFill,
    /// The items.
    #[serde(borrow)]
    pub items: Vec<Item<'a>>,
}

/// One step of a worker's stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Item<'a> {
    /// A message for queues.
    Publish(#[serde(borrow)] Publish<'a>),
    /// A QoS 2 handshake is over. The next publish with its packet identifier is a new message.
    Release(Handshake),
    /// All retained messages for a subscription are in the session's queue.
    RetainedQueued {
        /// The client.
        client: &'a str,
        /// The epoch of its connection.
        epoch: Epoch,
        /// The subscription.
        filter: &'a str,
    },
}

/// A message. Only named queues take one of QoS 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish<'a> {
    /// Its topic name.
    pub topic: &'a str,
    /// Its QoS.
    pub qos: u8,
    /// Its Message Expiry Interval, seconds.
    pub expiry: Option<u32>,
    /// Who gets it.
    #[serde(borrow)]
    pub to: Receivers<'a>,
    /// The rest of the message, encoded by the broker.
    #[serde(serialize_with = "at_once")]
    pub content: &'a [u8],
}

/// Who gets a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Receivers<'a> {
    /// The sessions and shared queues with a matching filter.
    Subscribers(#[serde(borrow)] Matching<'a>),
    /// One session, whatever it is subscribed to.
    Session {
        /// Its client.
        client: &'a str,
        /// The options of a subscription, by which the message is delivered.
        options: u64,
        /// Why the session gets it.
        reason: Addressed,
    },
    /// These sessions, whatever they are subscribed to: the ID of each in 8 bytes, big-endian.
    Sessions(#[serde(serialize_with = "at_once")] &'a [u8]),
    /// As `Subscribers`, from a link. It waits for full queues whose clients are reading, see
    /// [`Demand::Pace`](crate::Demand::Pace). Since level 14.
    SubscribersOfMoved(#[serde(borrow)] Matching<'a>),
    /// As `Subscribers`, for a birth message (level 14). It is queued with the QoS of its client's will, but was published
    /// with QoS 0, so it cannot be refused.
    OfBirth(#[serde(borrow)] Matching<'a>),
}

/// What decides about the subscribers of a message, besides its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Matching<'a> {
    /// The publisher's session, if it is in this shard. Its subscriptions with No Local do not count.
    pub publisher: Option<SessionId>,
    /// Set if the message may be published again, and must be queued only once.
    pub once: Option<Once>,
    /// Messages with the same key go to the same member of a shared subscription. 0: to any member. See also
    /// [`is_will_key`].
    pub share_key: u32,
    /// The shared subscriptions whose members got the message directly: the `topics::name_hash` of each, big-endian.
    #[serde(serialize_with = "at_once")]
    pub served: &'a [u8],
}

/// The [`Matching::share_key`] of a client's wills and birth messages, unless its broker chooses members by a hash. Since
/// level 14.
pub fn will_key(client: &str) -> u32 {
    (name_hash(client) as u32 & !1).max(2)
}

/// Whether a share key is a [`will_key`]; the others are odd. Jobs with such a key stay in order. The key stays with
/// a consumer only until it has acknowledged these jobs. So a hung consumer does not block other clients' wills.
pub fn is_will_key(key: u32) -> bool {
    key > 0 && key.is_multiple_of(2)
}

/// Identifies a message that may be published again, by any worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Once {
    /// A QoS 2 publish of a client with a session.
    Handshake(Handshake),
    /// A will, by its shard and the epoch of the connection that left it.
    Will(GroupId, Epoch),
    /// A client event, by its shard and its number there.
    Event(GroupId, u64),
}

/// The QoS 2 handshake of a publisher with a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Handshake {
    /// The publisher.
    pub session: SessionName,
    /// The packet identifier.
    pub packet_id: u16,
}

/// Why a message goes to one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Addressed {
    /// It is for the client, whichever session that has.
    Private,
    /// It is a retained message for a subscription of the connection with this epoch.
    Retained(Epoch),
    /// A shared queue has assigned it to this session. Its assignments have rising numbers.
    Assigned {
        /// The session.
        session: SessionId,
        /// The shared queue, and its shard.
        from: (GroupId, QueueId),
        /// The number of the assignment.
        number: u64,
    },
}

/// serde would write a slice byte by byte.
fn at_once<S: Serializer>(bytes: &&[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(bytes)
}

impl<'a> Receivers<'a> {
    /// Set if subscriptions decide who gets the message.
    pub(crate) fn matching(self) -> Option<Matching<'a>> {
        match self {
            Self::Subscribers(matching) | Self::SubscribersOfMoved(matching) | Self::OfBirth(matching) => {
                Some(matching)
            }
            Self::Session { .. } | Self::Sessions(_) => None,
        }
    }
}

impl Item<'_> {
    /// Encodes it for [`Append::join`].
    pub fn encode(&self, to: &mut BytesMut) {
        binary::append(to, self);
    }

    /// The same for a publish, without its content. The caller adds `content_bytes` bytes in its place.
    pub fn encode_head(publish: &Publish<'_>, content_bytes: usize, to: &mut BytesMut) {
        const PUBLISH: u8 = 0;
        let head = (PUBLISH, publish.topic, publish.qos, publish.expiry, publish.to, content_bytes);
        binary::append(to, &head);
    }
}

impl<'a> Append<'a> {
    /// Encodes it for the log.
    pub fn encode(&self) -> Bytes {
        if self.head.totals.is_empty() {
            encode(VERSION, self)
        } else {
            encode(WITH_TOTALS, &(&self.head.totals, self))
        }
    }

    /// The same bytes, from runs whose bodies are encoded items.
    pub fn join(head: &AppendHead, runs: &[&Run], terms: impl Fn(BrokerId) -> (QueueLimits, BrokerFill)) -> Bytes {
        let mut command = Vec::with_capacity(runs.iter().map(|run| run.body.len() + 64).sum::<usize>() + 64);
        if head.totals.is_empty() {
            command.push(VERSION);
        } else {
            command.extend_from_slice(&encode(WITH_TOTALS, &head.totals));
        }
        binary::append(&mut command, &(head, runs.len()));
        for run in runs {
            binary::append(&mut command, &(run.broker, terms(run.broker), run.count));
            command.extend_from_slice(&run.body);
        }
        command.into()
    }

    /// Decodes a command of the log; `None` if it is of another kind.
    pub fn decode(bytes: &'a [u8]) -> Option<Result<Self, UnknownCommand>> {
        match *bytes.first()? {
            VERSION => Some(decode(VERSION, bytes, "shard append")),
            WITH_TOTALS => Some(decode(WITH_TOTALS, bytes, "shard append").map(|(totals, mut append): (_, Self)| {
                append.head.totals = totals;
                append
            })),
            _ => None,
        }
    }
}
