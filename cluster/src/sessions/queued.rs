//! A message as it is in a queue: its tag and its body in the [message store](crate::queues).
//!
//! The tag is the receiver's [`Delivery`], in the bits that the options of a subscription have. The body is the same
//! for all receivers: shard time and topic as postcard, then the content.

use std::ops::Range;

use super::append::Publish;
use crate::ids::QueueId;
use crate::queues::Key;

/// Messages that one Raft entry may add to queues, but for the receivers of its last publish. That bounds the memory
/// and the time of an entry, however many sessions its publishes match.
const PER_ENTRY: usize = 1 << 18;

// The bits of a subscription's options, as the broker encodes them.
const QOS: u64 = 0b11;
pub(super) const NO_LOCAL: u64 = 1 << 2;
const RETAIN_AS_PUBLISHED: u64 = 1 << 3;
const ID_SHIFT: u32 = 8;
/// Only in a tag.
const MORE_IDS: u64 = 1 << 4;

/// How one session gets a message, by all its subscriptions that match (MQTT 5 §3.3.4).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The QoS.
    pub qos: u8,
    /// Whether RETAIN stays as it was published.
    pub retain_as_published: bool,
    /// The highest Subscription Identifier; 0 if there is none.
    pub id: u32,
    /// Whether there were more identifiers. The client's worker finds them in its subscriptions, so that a message
    /// takes a few bytes for each receiver however many there are.
    pub has_more_ids: bool,
}

impl Delivery {
    /// By one subscription with these options.
    pub(super) fn by(options: u64) -> Self {
        let (qos, id) = ((options & QOS).min(2) as u8, u32::try_from(options >> ID_SHIFT).unwrap_or(0));
        Self { qos, retain_as_published: options & RETAIN_AS_PUBLISHED != 0, id, has_more_ids: false }
    }

    /// Adds further subscriptions.
    pub(super) fn merge(&mut self, other: Self) {
        self.qos = self.qos.max(other.qos);
        self.retain_as_published |= other.retain_as_published;
        self.has_more_ids |= other.has_more_ids || self.id > 0 && other.id > 0;
        self.id = self.id.max(other.id);
    }

    fn tag(self) -> u64 {
        let bit = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
        let flags = bit(self.retain_as_published, RETAIN_AS_PUBLISHED) | bit(self.has_more_ids, MORE_IDS);
        u64::from(self.qos) | flags | u64::from(self.id) << ID_SHIFT
    }
}

/// A message that was read from a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueuedMessage<'a> {
    /// How its receiver gets it.
    pub delivery: Delivery,
    /// Shard time at which it was queued, milliseconds.
    pub queued_at: u64,
    /// See [`Publish::topic`].
    pub topic: &'a str,
    /// See [`Publish::content`].
    pub content: &'a [u8],
}

impl<'a> QueuedMessage<'a> {
    /// `None` if no shard has made this message.
    pub fn decode(tag: u64, body: &'a [u8]) -> Option<Self> {
        let delivery = Delivery { has_more_ids: tag & MORE_IDS != 0, ..Delivery::by(tag) };
        let ((queued_at, topic), content) = postcard::take_from_bytes(body).ok()?;
        Some(Self { delivery, queued_at, topic, content })
    }

    /// What it counts in its queue.
    pub fn bytes(&self) -> u64 {
        (self.topic.len() + self.content.len()) as u64
    }
}

/// The messages that commands have added to queues, on their way to the store.
#[derive(Debug, Default)]
pub struct Queued {
    bodies: Vec<u8>,
    /// The keys and tags of the messages.
    messages: Vec<(Key, u64)>,
    /// For each publish that a queue has taken: its place in `bodies`, and in `messages`.
    publishes: Vec<(Range<usize>, Range<usize>)>,
}

impl Queued {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.messages.len() >= PER_ENTRY
    }

    /// Adds the messages of a publish that was queued at the shard time `now`. Returns how many there are.
    pub(super) fn add(&mut self, now: u64, publish: &Publish<'_>, to: impl Iterator<Item = (Key, Delivery)>) -> usize {
        let (body, first) = (self.bodies.len(), self.messages.len());
        self.messages.extend(to.map(|(key, delivery)| (key, delivery.tag())));
        if self.messages.len() > first {
            // Writing to a vector cannot fail.
            self.bodies =
                postcard::to_extend(&(now, publish.topic), std::mem::take(&mut self.bodies)).unwrap_or_default();
            self.bodies.extend_from_slice(publish.content);
            self.publishes.push((body..self.bodies.len(), first..self.messages.len()));
        }
        self.messages.len() - first
    }

    /// The queues that got them. One may come several times.
    pub fn queues(&self) -> impl Iterator<Item = QueueId> {
        self.messages.chunk_by(|(one, _), (next, _)| one.queue == next.queue).map(|same| same[0].0.queue)
    }

    /// Each body, with the keys and tags of its messages, in the order of the publishes.
    pub fn by_body(&self) -> impl Iterator<Item = (&[u8], &[(Key, u64)])> {
        self.publishes.iter().map(|(body, messages)| (&self.bodies[body.clone()], &self.messages[messages.clone()]))
    }
}
