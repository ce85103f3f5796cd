//! What queues may hold, and what happens to further messages.

use std::ops::{Add, Sub};

pub use rookery_base::limits::WhenFull;
use serde::{Deserialize, Serialize};

/// A number of messages, and the bytes of their topics and contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSize {
    /// Messages.
    pub messages: u64,
    /// Bytes.
    pub bytes: u64,
}

/// What holds for each queue of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueLimits {
    /// What a queue may hold.
    pub most: QueueSize,
    /// How long a message may wait, seconds. 0: for ever.
    pub age: u32,
    /// What happens when a queue is full.
    pub when_full: WhenFull,
}

/// Where a message for a queue comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// From a publisher that can be refused.
    Published,
    /// From one that cannot be told: it is a will, a client event, or has QoS 0.
    Unanswered,
    /// From a link, which keeps its copy and can wait.
    Moved,
    /// From a shared queue, which has counted it against the limits already.
    Assigned,
}

/// What decides whether a queue takes a message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admission {
    pub limits: QueueLimits,
    pub fill: BrokerFill,
    pub arrival: Arrival,
    /// Whether queues with a connection have a reserve in an overfull broker.
    pub has_reserve: bool,
    /// Whether the broker's [ceiling](super::ceiling) leaves no room for this queue.
    pub is_at_ceiling: bool,
}

/// Which limits a queue has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Bound {
    /// Those of its broker.
    Broker,
    /// It is a partition of a named queue: so many bytes, with the age and the policy of its broker.
    Bytes(u64),
    /// It is the log of a partition, and drops its oldest messages at this size or age.
    Log { bytes: u64, keep_s: u32 },
    /// It is the buffer of a link: any number of messages, and at least [`LINK_BYTES`].
    Link,
}

/// What the queue of a link may hold, unless its broker allows more for each queue.
const LINK_BYTES: u64 = 1 << 30;

impl Bound {
    /// The limits of a queue that holds `size`, in a broker with `limits`.
    pub(crate) fn apply(self, size: QueueSize, limits: QueueLimits, fill: BrokerFill) -> (QueueLimits, BrokerFill) {
        let most = |bytes| QueueSize { messages: u64::MAX, bytes };
        match self {
            Self::Broker => (limits, fill),
            Self::Bytes(bytes) => (QueueLimits { most: most(bytes), ..limits }, fill),
            Self::Link => (QueueLimits { most: most(limits.most.bytes.max(LINK_BYTES)), ..limits }, fill),
            Self::Log { bytes, .. } => {
                // In a full broker, it goes on with the room that it has.
                let most = most(if fill == BrokerFill::Room { bytes } else { bytes.min(size.bytes) });
                (QueueLimits { most, age: 0, when_full: WhenFull::DropOldest }, BrokerFill::Room)
            }
        }
    }
}

/// How the queues of a broker, in all shards together, compare with its limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BrokerFill {
    /// They have room.
    #[default]
    Room,
    /// They have reached it. Only queues that a connection serves take more, so that absent clients do not stop the
    /// others.
    Full,
    /// They exceed it by an eighth. Queues with a connection have only a small reserve.
    Overfull,
}

impl QueueSize {
    /// Whether the messages or the bytes are more than those of `limit`.
    pub fn exceeds(self, limit: Self) -> bool {
        self.messages > limit.messages || self.bytes > limit.bytes
    }

    /// Whether the messages or the bytes are at least those of `limit`.
    pub fn reaches(self, limit: Self) -> bool {
        self.messages >= limit.messages || self.bytes >= limit.bytes
    }
}

impl Add for QueueSize {
    type Output = Self;

    fn add(self, more: Self) -> Self {
        Self { messages: self.messages.saturating_add(more.messages), bytes: self.bytes.saturating_add(more.bytes) }
    }
}

impl Sub for QueueSize {
    type Output = Self;

    fn sub(self, less: Self) -> Self {
        Self { messages: self.messages.saturating_sub(less.messages), bytes: self.bytes.saturating_sub(less.bytes) }
    }
}

impl QueueLimits {
    /// How long a message with this Message Expiry Interval may wait, seconds. 0: for ever.
    pub(crate) fn lifetime(&self, expiry: Option<u32>) -> u32 {
        let age = Some(self.age).filter(|age| *age > 0);
        expiry.map(|seconds| seconds.max(1)).into_iter().chain(age).min().unwrap_or(0)
    }
}

impl BrokerFill {
    /// Compares what a broker's queues hold with its `limit`.
    pub fn of(held: QueueSize, limit: QueueSize) -> Self {
        if held.reaches(limit + QueueSize { messages: limit.messages.div_ceil(8), bytes: limit.bytes.div_ceil(8) }) {
            Self::Overfull
        } else if held.reaches(limit) {
            Self::Full
        } else {
            Self::Room
        }
    }
}
