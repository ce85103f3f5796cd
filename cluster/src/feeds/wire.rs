//! PURE. What travels on a link, and the position of a reader, which both ends track.

use serde::{Deserialize, Serialize};

use crate::handle::{FeedOrder, Reader, Stretch};
use crate::ids::Incarnation;
use crate::queues::Positions;
use crate::sessions::FilterChange;

/// A message on a link is closed once it has so many bytes.
pub(super) const FRAME_BYTES: usize = 256 << 10;

/// From a node to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    Feed(Reader, FeedOrder),
    /// All its workers have this version of the filters.
    Seen(u64),
    /// Whether it wants [`Reply::Seen`].
    Await(bool),
}

/// From the leader to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// A part of the changes that lead to a version. Only the last part names it. A link's first version has all filters.
    Filters {
        changes: Vec<FilterChange>,
        version: Option<u64>,
    },
    /// The version of the filters that each node has.
    Seen(Vec<(Incarnation, u64)>),
    Messages(Vec<(Reader, Stretch)>),
}

impl Request {
    /// Its encoded size, at most.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Feed(_, FeedOrder::Open { wants, .. }) => 40 + 20 * wants.ranges().len(),
            _ => 40,
        }
    }
}

/// What a reader has yet to get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) wants: Positions,
    pub(super) credit: i64,
}

impl Cursor {
    /// The positions that come next, up to the first gap.
    pub(super) fn next(&self) -> Option<std::ops::Range<u64>> {
        self.wants.ranges().first().cloned()
    }

    /// Moves past `stretch`. False if that is not what comes next.
    pub(super) fn advance(&mut self, stretch: &Stretch) -> bool {
        let end = stretch.first.saturating_add(stretch.messages.len() as u64);
        if self.next().is_none_or(|next| next.start != stretch.first || next.end < end) {
            return false;
        }
        self.wants.remove_before(end);
        self.credit = self.credit.saturating_sub_unsigned(stretch.cost());
        true
    }
}
