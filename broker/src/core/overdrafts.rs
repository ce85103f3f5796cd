//! Bounds the small queued messages that a broker gets beyond its memory limit (P12).
//!
//! At the limit, live messages are dropped. Queued ones must go on, or one slow client would stop all others. But each
//! client gets its own copy of a small message. If thousands of clients stop reading, those copies can exhaust the memory.

use std::collections::BTreeMap;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::quota::{Holder, Permit, Quota};

use super::keys::ConnKey;
use super::room::{BLOCKS_AT_MOST, BodyPool, WaitList};

/// The bytes beyond the limit that a worker's clients have not taken yet. Without a pool, there is no bound.
#[derive(Debug, Default)]
pub(super) struct Overdrafts {
    /// The node's quota, and its size.
    shared: Option<(Quota, u64)>,
    by_client: BTreeMap<ConnKey, Overdraft>,
    waiting: WaitList,
}

#[derive(Debug)]
struct Overdraft {
    broker: BrokerId,
    bytes: Permit,
    /// When it began, or last fell.
    since: Moment,
}

impl Overdrafts {
    pub fn new(pool: &dyn BodyPool) -> Self {
        Self { shared: Some(pool.overdrafts()), ..Self::default() }
    }

    /// Whether the client may get so many bytes now. If not, it waits until [`Overdrafts::take_waiting`] names it.
    pub fn admit(&mut self, now: Moment, broker: BrokerId, key: ConnKey, bytes: usize) -> bool {
        let Some(shared) = self.shared.as_ref().filter(|_| bytes > 0) else { return true };
        if left(shared, broker) == 0 {
            self.waiting.push(broker, key, bytes);
            return false;
        }
        let new = || Overdraft { broker, bytes: shared.0.permit(Holder::NODE.broker(broker)), since: now };
        let permit = &mut self.by_client.entry(key).or_insert_with(new).bytes;
        permit.set(permit.amount() + bytes as u64);
        true
    }

    /// So many bytes wait for the client now.
    #[inline]
    pub fn note_untaken(&mut self, now: Moment, key: ConnKey, untaken: usize) {
        let Some(overdraft) = self.by_client.get_mut(&key) else { return };
        if untaken == 0 {
            self.by_client.remove(&key);
        } else if overdraft.bytes.amount() > untaken as u64 {
            overdraft.bytes.set(untaken as u64);
            overdraft.since = now;
        }
    }

    /// Removes closed connections, and returns the waiting ones whose messages now fit.
    pub fn take_waiting(&mut self, is_open: impl Fn(ConnKey) -> bool) -> Vec<ConnKey> {
        let Some(shared) = &self.shared else { return Vec::new() };
        self.by_client.retain(|key, _| is_open(*key));
        self.waiting.retain(is_open);
        self.waiting.take(|broker| left(shared, broker))
    }

    /// The connections that have taken nothing for [`BLOCKS_AT_MOST`], and for whose memory others wait.
    pub fn blockers(&self, now: Moment) -> impl Iterator<Item = ConnKey> {
        let blocks = move |it: &Overdraft| now.since(it.since) >= BLOCKS_AT_MOST && self.waiting.has(it.broker);
        self.by_client.iter().filter(move |(_, it)| blocks(it)).map(|(key, _)| *key)
    }
}

/// Bytes that the broker may add while leaving as much of the quota free as it uses. At least 1 if it uses none.
fn left((quota, size): &(Quota, u64), broker: BrokerId) -> usize {
    let held = quota.held(&Holder::NODE.broker(broker));
    let left = size.saturating_sub(quota.held(&Holder::NODE) + held) / 2;
    if held == 0 { left.max(1) as usize } else { left as usize }
}
