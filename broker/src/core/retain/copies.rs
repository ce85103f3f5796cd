//! Bounds the large pages of retained messages that are on their way into queues, by the delay of their commits (R21).
//! Each session gets a copy, so a few bytes of SUBSCRIBE can cause megabytes of work. PURE.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::FORWARD_WINDOW_BYTES;
use rookery_base::quota::{Ticket, Window};

use super::ConnKey;
use crate::core::gates::PUBLISH_FLOOR;

/// The most bytes of one broker, however fast they are committed.
const MOST_BYTES: usize = FORWARD_WINDOW_BYTES;

#[derive(Debug, Default)]
pub(super) struct Copies {
    /// A connection has at most one page in flight.
    uncommitted: BTreeMap<ConnKey, (BrokerId, Ticket)>,
    /// Only for brokers that have had copies recently.
    windows: BTreeMap<BrokerId, Window>,
}

impl Copies {
    /// The bytes that the broker may add. Unless this is 0, its next page may exceed them.
    pub fn room(&self, broker: BrokerId) -> usize {
        // A window forgets stalled work, but a stalled page still takes memory.
        let own = self.uncommitted.values().filter(|(of, _)| *of == broker);
        let size = self.windows.get(&broker).map_or(PUBLISH_FLOOR, Window::size).min(MOST_BYTES);
        size.saturating_sub(own.map(|(_, ticket)| ticket.amount()).sum())
    }

    pub fn begin(&mut self, now: Moment, key: ConnKey, broker: BrokerId, bytes: usize) {
        self.uncommitted.insert(key, (broker, Ticket::new(now, bytes)));
    }

    /// The connection's page is committed. Returns whether it was a large one.
    pub fn finish(&mut self, now: Moment, target: Duration, key: ConnKey) -> bool {
        let Some((broker, ticket)) = self.uncommitted.remove(&key) else { return false };
        let window = self.windows.entry(broker).or_insert_with(|| Window::new(PUBLISH_FLOOR));
        window.finish(now, ticket);
        window.expire(now, target);
        true
    }

    pub fn tick(&mut self, now: Moment, target: Duration) {
        self.windows.retain(|_, window| {
            window.expire(now, target);
            !window.is_unused()
        });
    }
}
