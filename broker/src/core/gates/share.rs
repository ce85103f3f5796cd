//! One broker's window at a gate, and its queue of waiting clients.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;
use rookery_base::quota::Window;

use super::patience::Patience;
use super::waiters::{Order, Waiters};
use super::{GateId, Waiting};

/// A broker is overloaded if its clients have had to wait for so long, without a break of [`BREAK`].
const OVERLOADED_AFTER: Duration = Duration::from_secs(3);
const BREAK: Duration = Duration::from_secs(1);
/// A broker has a backlog if its waiters exceed its window, and this number. Fewer would hardly share commits.
pub(super) const LEAST_BACKLOG: usize = 32;
/// A run of one shard may fill the window so often.
const RUN_WINDOWS: usize = 2;
/// How long an unused share is kept. It saves allocations for brokers with little traffic.
const KEPT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Share {
    pub window: Window,
    /// When work last began or had to wait.
    pub used: Moment,
    gate: GateId,
    /// Connections that have ended are removed at the next tick.
    queue: Waiters,
    /// Whether waiters are let in until the window is full.
    is_filling: bool,
    /// Only while connecting clients give up. Connected clients do not try again, so they keep their order.
    patience: Option<Patience>,
    /// The first and the last moment of the current period with waiters.
    waited: Option<(Moment, Moment)>,
}

impl Share {
    pub fn new(gate: GateId) -> Self {
        Self {
            window: Window::new(gate.floor()),
            used: Moment::default(),
            gate,
            queue: Waiters::default(),
            is_filling: false,
            patience: None,
            waited: None,
        }
    }

    pub fn waiters(&self) -> usize {
        self.queue.len()
    }

    pub fn push(&mut self, now: Moment, who: Waiting, shard: Option<GroupId>) {
        self.queue.push(now, who, shard);
        self.note_waiting(now);
    }

    fn note_waiting(&mut self, now: Moment) {
        self.waited = Some((self.waited.map_or(now, |(first, _)| first), now));
    }

    /// Takes the next waiter, if there is room. Once the window was full, a part of it must be free first: work that
    /// begins together shares commits and frames.
    pub fn pop(&mut self, now: Moment, still_waits: impl Fn(Waiting) -> bool) -> Option<Waiting> {
        let free = self.window.size().saturating_sub(self.window.in_flight());
        let has_drained = free * self.gate.refill_parts() >= self.window.size();
        self.is_filling = self.window.has_room() && (self.is_filling || has_drained);
        while self.is_filling {
            let order = match &self.patience {
                Some(patience) => Order::NewestFirst { at_risk: patience.at_risk(now) },
                None => Order::OldestFirst,
            };
            let waiter = self.queue.pop(&order, RUN_WINDOWS * self.window.size())?;
            if still_waits(waiter.who) {
                return Some(waiter.who);
            }
            self.note_given_up(now, Some(now.since(waiter.since)));
        }
        None
    }

    /// See [`Patience::note_given_up`].
    pub fn note_given_up(&mut self, now: Moment, waited: Option<Duration>) {
        if self.gate == GateId::Connects {
            self.patience.get_or_insert_default().note_given_up(now, waited);
        }
    }

    /// See [`Patience::note_delay`].
    pub fn note_delay(&mut self, delay: Duration) {
        if let Some(patience) = &mut self.patience {
            patience.note_delay(delay);
        }
    }

    pub fn tick(&mut self, now: Moment, target: Duration, still_waits: impl Fn(Waiting) -> bool) {
        self.window.expire(now, target);
        for waiter in self.queue.take_gone(still_waits) {
            self.note_given_up(now, Some(now.since(waiter.since)));
        }
        self.patience.take_if(|patience| !patience.tick(now));
        if self.waiters() > 0 {
            return self.note_waiting(now);
        }
        self.waited.take_if(|(_, last)| now.since(*last) >= BREAK);
    }

    pub fn is_backlogged(&self) -> bool {
        self.waiters() > LEAST_BACKLOG.max(self.window.size())
    }

    pub fn is_overloaded(&self, now: Moment) -> bool {
        self.waited.is_some_and(|(first, last)| last.since(first) >= OVERLOADED_AFTER && now.since(last) < BREAK)
    }

    pub fn is_unused(&self, now: Moment) -> bool {
        self.waiters() == 0 && self.window.is_unused() && now.since(self.used) >= KEPT
    }
}
