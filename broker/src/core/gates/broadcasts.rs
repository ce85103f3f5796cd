//! The gates for broadcasts. Each route to a worker or node has one, and so do this worker's own clients.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits::FORWARD_WINDOW_BYTES;
use rookery_base::quota::Ticket;

use super::{GateId, Gates};
use crate::core::keys::RouteIndex;

/// The weight that a broker may always have in flight on a route. It is small, because all routes to a worker add up.
pub(super) const FLOOR: usize = 16 << 10;
/// The most weight in flight on one route. Other messages get the rest of its credit.
pub(super) const CEILING: usize = FORWARD_WINDOW_BYTES / 2;
/// The weight that a route takes at once, unless its destination is slow. A window would need several round trips to grow
/// that large.
const BURST: usize = CEILING / 2;
/// A destination counts as slow for this long after it has taken more than half the target.
const SLOW_FOR: Duration = Duration::from_secs(5);

/// Broadcasts of one broker that are finished together.
#[derive(Clone, Copy, Debug)]
pub struct Broadcasts {
    pub broker: BrokerId,
    /// When the first one passed the gate.
    pub since: Moment,
    pub weight: usize,
}

impl Broadcasts {
    pub fn ticket(self) -> Ticket {
        Ticket::new(self.since, self.weight)
    }
}

impl Gates {
    /// Whether the route takes a broadcast whatever its windows are.
    pub fn takes_burst(&self, now: Moment, route: RouteIndex) -> bool {
        let Some(gate) = self.all.get(&GateId::Broadcasts(route)) else { return true };
        gate.in_flight() < BURST && gate.late_at.is_none_or(|late| now.since(late) >= SLOW_FOR)
    }

    /// The route's destination has accepted these.
    pub fn finish_broadcasts(&mut self, now: Moment, route: RouteIndex, broadcasts: Broadcasts) {
        let gate = GateId::Broadcasts(route);
        self.finish(now, gate, broadcasts.broker, broadcasts.ticket());
        if now.since(broadcasts.since) > self.targets.of(gate) / 2 {
            self.gate(gate).late_at = Some(now);
        }
    }

    /// A broadcast of this weight was delivered to this worker's clients.
    pub fn begin_deliveries(&mut self, now: Moment, broker: BrokerId, weight: usize) {
        let earlier = self.deliveries.pop_if(|it| it.broker == broker);
        let earlier = earlier.unwrap_or(Broadcasts { broker, since: now, weight: 0 });
        self.deliveries.push(Broadcasts { weight: earlier.weight + weight, ..earlier });
        self.begin(now, GateId::Deliveries, broker, Ticket::new(earlier.since, weight));
    }

    /// Whether [`Gates::end_deliveries`] has something to do.
    #[inline]
    pub fn has_deliveries(&self) -> bool {
        !self.deliveries.is_empty()
    }

    /// Other work has had its turn, so more broadcasts may be delivered. The windows do not grow.
    pub fn end_deliveries(&mut self) {
        while let Some(broadcasts) = self.deliveries.pop() {
            self.cancel(GateId::Deliveries, broadcasts.broker, broadcasts.ticket());
        }
    }
}
