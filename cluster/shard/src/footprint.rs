//! Estimates the memory that a replica needs for what outlives connections, in bytes. Nodes refuse new state by these
//! figures. No replica decides anything by them, so releases may differ.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use rookery_base::ids::BrokerId;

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

/// A will of this size whose connection has ended.
pub fn of_will(bytes: usize) -> usize {
    WILL_BYTES + COPIES * bytes
}

/// Follows the memory of each broker in one replica.
#[derive(Debug, Default)]
pub struct Footprint(OrdMap<BrokerId, Tally>);

impl Footprint {
    /// Calls `changed` for each broker whose memory differs from the last view, with its bytes before and now.
    pub fn update(&mut self, view: &ShardView, mut changed: impl FnMut(BrokerId, usize, usize)) {
        if self.0.ptr_eq(&view.tallies) {
            return;
        }
        for difference in self.0.diff(&view.tallies) {
            match difference {
                DiffItem::Add(broker, now) => changed(*broker, 0, now.memory),
                DiffItem::Update { old: (broker, before), new: (_, now) } => {
                    changed(*broker, before.memory, now.memory)
                }
                DiffItem::Remove(broker, before) => changed(*broker, before.memory, 0),
            }
        }
        self.0.clone_from(&view.tallies);
    }
}
