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
/// An open QoS 2 handshake, in each shard that has queued its message.
const HANDSHAKE_BYTES: usize = 8;
/// The entry of a publisher with such handshakes.
const PUBLISHER_BYTES: usize = 96;
/// Handshakes count in steps of so many bytes. The usual few then cause no bookkeeping.
const HANDSHAKE_STEP: usize = 4 << 10;
/// A will up to this size that is not delayed is covered by the limit of connections.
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

/// A will of this size that is being published.
pub fn of_will(bytes: usize) -> usize {
    WILL_BYTES + COPIES * bytes
}

/// What a session reserves for a delayed will of this size. The shard also keeps the will that it has replaced. 0 for none.
pub fn of_delayed_will(bytes: usize) -> usize {
    if bytes == 0 { 0 } else { of_will(bytes) + bytes }
}

/// A will of this size that is not delayed, while its client is connected.
pub fn of_connected_will(bytes: usize) -> usize {
    if bytes > SMALL_WILL_BYTES { of_will(bytes) } else { 0 }
}

/// So many open QoS 2 handshakes of one broker, which belong to so many publishers.
pub(crate) fn of_handshakes(count: usize, publishers: usize) -> usize {
    let bytes = HANDSHAKE_BYTES * count + PUBLISHER_BYTES * publishers;
    bytes - bytes % HANDSHAKE_STEP
}

/// What one replica holds for a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The sum of [`Tally::memory`] and `handshakes`.
    pub bytes: usize,
    /// See [`Tally::handshake_memory`].
    pub handshakes: usize,
    /// See [`Tally::largest`].
    pub largest: Option<Owner>,
}

impl From<&Tally> for Stored {
    fn from(tally: &Tally) -> Self {
        Self {
            bytes: tally.memory + tally.handshake_memory,
            handshakes: tally.handshake_memory,
            largest: tally.largest,
        }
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
