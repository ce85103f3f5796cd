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
        let room = self.windows.get(&broker).map_or(PUBLISH_FLOOR, |it| it.size().saturating_sub(it.in_flight()));
        // A page for a stalled shard gives up its room in the window, but still takes memory.
        let own = self.uncommitted.values().filter(|(of, _)| *of == broker);
        room.min(MOST_BYTES.saturating_sub(own.map(|(_, ticket)| ticket.amount()).sum()))
    }

    /// A connection's page is sent to its shard.
    pub fn begin(&mut self, key: ConnKey, broker: BrokerId, ticket: Ticket, is_shard_stalled: bool) {
        self.uncommitted.insert(key, (broker, ticket));
        if !is_shard_stalled {
            self.window(broker).begin(ticket);
        }
    }

    fn window(&mut self, broker: BrokerId) -> &mut Window {
        self.windows.entry(broker).or_insert_with(|| Window::new(PUBLISH_FLOOR))
    }

    /// The connection's page is committed. Returns whether it was a large one.
    pub fn finish(&mut self, now: Moment, target: Duration, key: ConnKey) -> bool {
        let Some((broker, ticket)) = self.uncommitted.remove(&key) else { return false };
        let window = self.window(broker);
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
