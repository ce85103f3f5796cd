//! The record of a topic.

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::NodeId;
use serde::{Deserialize, Serialize};

/// Hybrid time: milliseconds of the cluster's time in the upper bits, and a counter of 16 bits below. It advances with
/// the cluster's time, and is always later than every hybrid time that the node has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Time(pub u64);

impl Time {
    /// The first hybrid time of a millisecond. Milliseconds fit into 48 bits until the year 10889.
    pub const fn at(wall: UnixMillis) -> Self {
        Self(wall.0 << 16)
    }

    /// The next hybrid time after this one, but not before `now`.
    pub fn next(self, now: UnixMillis) -> Self {
        Self(self.0.saturating_add(1)).max(Self::at(now))
    }

    /// Its milliseconds.
    pub const fn wall(self) -> UnixMillis {
        UnixMillis(self.0 >> 16)
    }
}

/// Time and node of a write. No two writes have the same stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// The hybrid time.
    pub time: Time,
    /// The publisher's node. It decides between equal times.
    pub node: NodeId,
}

/// The record of a topic: a message or a tombstone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// When and where it was written.
    pub stamp: Stamp,
    /// When it expires, after which it counts as deleted.
    pub expires: Option<UnixMillis>,
    /// The message, encoded by the broker. `None`: a tombstone.
    pub message: Option<Bytes>,
}

impl Record {
    /// Bytes of its message.
    pub fn bytes(&self) -> usize {
        self.message.as_ref().map_or(0, Bytes::len)
    }

    /// Whether it is deleted or has expired.
    pub fn gone(&self, now: UnixMillis) -> bool {
        self.message.is_none() || self.expires.is_some_and(|at| at <= now)
    }
}
