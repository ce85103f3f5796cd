//! Estimates the memory that a replica needs for sessions and wills, in bytes. Nodes refuse new state by these figures.
//! No replica decides anything by them, so releases may differ.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use rookery_base::ids::BrokerId;

use crate::worker_api::Owner;
use crate::{ShardView, Tally};

/// A text is in the state, and in a snapshot while that is written or loaded.
const COPIES: usize = 2;
/// A session with its queue, its timer and its entries in indexes.
const SESSION_BYTES: usize = 512;
/// The entries of a filter in its session, in the index of subscribers and in the announced filters.
const FILTER_BYTES: usize = 224;
/// What the index takes for each `+` before the last level.
const WILDCARD_BYTES: usize = 32;
/// The membership in a shared subscription, which may have a queue for this member alone.
const MEMBER_BYTES: usize = 1 << 10;
/// The entry and the timer of a will.
const WILL_BYTES: usize = 256;
/// A will up to this size is covered by the limit of connections, unless it can outlast its connection.
pub const SMALL_WILL_BYTES: usize = 1 << 10;

/// A session without filters.
pub fn of_session(client: &str) -> usize {
    SESSION_BYTES + COPIES * client.len()
}

/// One filter of a session.
pub fn of_filter(filter: &str) -> usize {
    let member = if filter.starts_with("$share/") { MEMBER_BYTES + COPIES * filter.len() } else { 0 };
    FILTER_BYTES + COPIES * filter.len() + WILDCARD_BYTES * filter.matches("+/").count() + member
}

/// The stored read rights of a session, which count `bytes` against the limit of filters. 0 without any.
pub(crate) fn of_rights(bytes: u64) -> usize {
    if bytes == 0 { 0 } else { FILTER_BYTES + COPIES * bytes as usize }
}

/// A note, which counts `bytes` against the limits of notes.
pub fn of_note(bytes: u64) -> usize {
    COPIES * bytes as usize
}

/// A will of this size whose connection has ended.
pub fn of_will(bytes: usize) -> usize {
    WILL_BYTES + COPIES * bytes
}

/// A will of this size whose client is connected. A delayed one counts already, because nothing can refuse it later.
pub fn of_connected_will(bytes: usize, is_delayed: bool) -> usize {
    if is_delayed || bytes > SMALL_WILL_BYTES { of_will(bytes) } else { 0 }
}

/// What one replica holds for a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// See [`Tally::memory`].
    pub bytes: usize,
    /// See [`Tally::largest`].
    pub largest: Option<Owner>,
}

impl From<&Tally> for Stored {
    fn from(tally: &Tally) -> Self {
        Self { bytes: tally.memory, largest: tally.largest }
    }
}

/// Follows the memory of each broker in one replica.
#[derive(Debug, Default)]
pub struct Footprint(OrdMap<BrokerId, Tally>);

impl Footprint {
    /// Calls `changed` for each broker whose memory differs from the last view, with what it held before and now.
    pub fn update(&mut self, view: &ShardView, mut changed: impl FnMut(BrokerId, Stored, Stored)) {
        if self.0.ptr_eq(&view.tallies) {
            return;
        }
        for difference in self.0.diff(&view.tallies) {
            match difference {
                DiffItem::Add(broker, now) => changed(*broker, Stored::default(), now.into()),
                DiffItem::Update { old: (broker, before), new: (_, now) } => {
                    changed(*broker, before.into(), now.into())
                }
                DiffItem::Remove(broker, before) => changed(*broker, before.into(), Stored::default()),
            }
        }
        self.0.clone_from(&view.tallies);
    }
}
