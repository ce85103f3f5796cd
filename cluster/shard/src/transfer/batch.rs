//! What the two shards of a pass send each other.

use bytes::Bytes;
use rookery_base::ids::{Epoch, QueueId};
use serde::{Deserialize, Serialize};

use crate::queues::once::QueueIds;
use crate::{BrokerTerms, Handshake};

/// Where a pass continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum CopyCursor {
    /// At a queue.
    Queues {
        /// Its ID in the source.
        from: QueueId,
        /// The pass copies the queue only up to this position, because publishers may be faster than the copy.
        until: Option<u64>,
    },
    /// After this open handshake. Only a frozen shard sends handshakes.
    Handshakes(Handshake),
}

impl CopyCursor {
    pub(super) const START: Self = Self::at(QueueId(0));

    pub(super) const fn at(from: QueueId) -> Self {
        Self::Queues { from, until: None }
    }
}

/// A page of what the target has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The number of batches that the target has applied.
    pub(super) revision: u64,
    /// Where the page begins.
    pub(super) cursor: CopyCursor,
    /// Sorted by their IDs in the source.
    pub(super) queues: Vec<(QueueId, Version)>,
    /// The first queue of the next page.
    pub(super) end: Option<QueueId>,
}

/// How much the target has of one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Version {
    /// The hash of its record. Only the source computes it, so it may differ between releases.
    pub hash: [u8; 8],
    /// The position after its last copied message.
    pub copied_to: u64,
}

/// The differences to an [`Inventory`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The revision and the cursor of that inventory.
    pub(super) revision: u64,
    pub(super) cursor: CopyCursor,
    /// `None` at the end of the pass.
    pub(super) next: Option<CopyCursor>,
    pub(super) source: SourceState,
    /// The queues that have ended.
    pub(super) removed: Vec<QueueId>,
    pub(super) changed: Vec<Changed>,
    /// The distinct bodies of the messages.
    pub(super) bodies: Vec<Bytes>,
    /// Open handshakes, each with the queues that have its message.
    pub(super) handshakes: Vec<(Handshake, QueueIds)>,
}

/// What the target takes over from the source shard as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SourceState {
    /// Its shard time, to which the deadlines in the records refer.
    pub time: u64,
    /// The epochs of a client and the numbers of its events keep rising in the target.
    pub last_epoch: Epoch,
    pub last_event: u64,
    pub terms: BrokerTerms,
}

/// A queue that is new, or differs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Changed {
    /// Its ID in the source.
    pub origin: QueueId,
    /// Its hash and its encoded record, unless the target has them.
    pub record: Option<([u8; 8], Bytes)>,
    pub messages: Vec<CopiedMessage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CopiedMessage {
    pub position: u64,
    pub tag: u64,
    /// An index of [`Batch::bodies`].
    pub body: usize,
}
