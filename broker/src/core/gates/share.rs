//! One broker's window at a gate, and its queue of waiting clients.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;
use rookery_base::quota::Window;

use super::patience::Patience;
use super::waiters::{Order, Waiter, Waiters};
use super::{GateId, Waiting};
use crate::core::stats::Work;

/// A broker is overloaded if its clients have had to wait for so long, without a break of [`BREAK`].
const OVERLOADED_AFTER: Duration = Duration::from_secs(3);
const BREAK: Duration = Duration::from_secs(1);
/// A broker has a backlog if its waiters exceed its window, and this number. Fewer would hardly share commits.
pub(super) const LEAST_BACKLOG: usize = 32;
/// A run of one shard may fill the window so often.
const RUN_WINDOWS: usize = 4;
/// How long an unused share is kept. It saves allocations for brokers with little traffic.
const KEPT: Duration = Duration::from_secs(5);

/// How much work a broker has at a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Idle,
    /// Some is in flight, or has just finished.
    Busy,
    Backlogged,
}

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
        // Each burst of publishes waits briefly, so only those count that are still waiting at a tick.
        if self.gate.work() != Work::Publishes {
            self.note_waiting(now);
        }
    }

    pub fn take_waiters(&mut self) -> impl Iterator<Item = Waiting> + use<> {
        self.queue.take_gone(|_| false).into_iter().map(|waiter| waiter.who)
    }

    fn note_waiting(&mut self, now: Moment) {
        self.waited = Some((self.waited.map_or(now, |(first, _)| first), now));
    }

    /// Takes the next waiter, if there is room. Once the window was full, a part of it must be free first: work that
    /// begins together shares commits and frames.
    ///
    /// `lost`: for CONNECTs, the broker's load of lost connections.
    pub fn pop(&mut self, now: Moment, lost: Load, still_waits: impl Fn(Waiting) -> bool) -> Option<Waiting> {
        // Ending lost connections in batches takes fewer commits than letting each returning client take over its old one.
        if lost == Load::Backlogged && self.window.in_flight() > 0 {
            return None;
        }
        let free = self.window.size().saturating_sub(self.window.in_flight());
        let has_drained = free * self.gate.refill_parts() >= self.window.size();
        self.is_filling = self.window.has_room() && (self.is_filling || has_drained);
        while self.is_filling {
            let waiter = self.take_next(now, lost)?;
            if still_waits(waiter.who) {
                self.patience.iter_mut().for_each(Patience::note_turn);
                return Some(waiter.who);
            }
            self.note_given_up(now, Some(now.since(waiter.since)));
        }
        None
    }

    fn take_next(&mut self, now: Moment, lost: Load) -> Option<Waiter> {
        let run_length = RUN_WINDOWS * self.window.size();
        let Some(patience) = &self.patience else { return self.queue.pop(&Order::OldestFirst, run_length) };
        let first_choice = self.queue.pop(&patience.order(now, lost != Load::Idle), run_length);
        match first_choice.or_else(|| self.queue.pop(&patience.order_for_spare_room(now)?, run_length)) {
            // A skipped client may have a longer timeout than estimated. With nothing in flight, admit one anyway.
            None if self.window.in_flight() == 0 => self.queue.pop(&Order::newest_first(), 1),
            next => next,
        }
    }

    /// See [`Waiters::align`]. Patient clients keep the order of their arrival.
    pub fn align(&mut self, beat: u64) {
        if self.patience.is_some() {
            self.queue.align(beat);
        }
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

    pub fn load(&self) -> Load {
        if self.waiters() > LEAST_BACKLOG.max(self.window.size()) {
            Load::Backlogged
        } else if self.window.is_unused() {
            Load::Idle
        } else {
            Load::Busy
        }
    }

    /// Whether a client has just given up.
    pub fn is_impatient(&self, now: Moment) -> bool {
        self.patience.as_ref().is_some_and(|patience| patience.has_just_given_up(now))
    }

    pub fn is_overloaded(&self, now: Moment) -> bool {
        self.waited.is_some_and(|(first, last)| last.since(first) >= OVERLOADED_AFTER && now.since(last) < BREAK)
    }

    pub fn is_unused(&self, now: Moment) -> bool {
        self.waiters() == 0 && self.window.is_unused() && now.since(self.used) >= KEPT
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::quota::Ticket;

    use super::*;
    use crate::core::keys::ConnKey;

    const NOW: Moment = Moment(Duration::from_secs(100));

    /// Clients give up after 5 s. `waiters` are pairs of milliseconds waited and shard. The wait is also the client's key.
    fn impatient(waiters: impl IntoIterator<Item = (u32, u32)>) -> Share {
        let mut share = Share::new(GateId::Connects);
        for (waited, shard) in waiters {
            let who = Waiting::Connection(ConnKey { index: waited, generation: 0 });
            share.push(Moment(NOW.0 - Duration::from_millis(waited.into())), who, Some(GroupId(shard)));
        }
        share.note_given_up(NOW, Some(Duration::from_secs(5)));
        share.tick(NOW, Duration::from_millis(250), |_| true);
        share
    }

    fn turns(share: &mut Share, lost: Load) -> Vec<u32> {
        let name = |who| if let Waiting::Connection(key) = who { key.index } else { panic!("only connections wait") };
        std::iter::from_fn(|| share.pop(NOW, lost, |_| true)).map(name).collect()
    }

    fn twenty_of_one_shard() -> Share {
        impatient((1..=20).rev().map(|waited| (waited, 1)))
    }

    #[test]
    fn runs_leave_out_clients_that_have_just_returned_only_while_connections_are_lost() {
        let waiters = [(4000, 1), (3500, 2), (800, 1), (600, 1)];
        assert_eq!(turns(&mut impatient(waiters), Load::Idle), [4000, 800, 600, 3500]);
        assert_eq!(turns(&mut impatient(waiters), Load::Busy), [4000, 800, 3500, 600]);
    }

    #[test]
    fn only_impatient_clients_follow_the_beat() {
        let waiters = [(3000, 1), (2000, 2), (1000, 3)];
        let (mut hurried, mut patient) = (impatient(waiters), impatient(waiters));
        patient.patience = None;
        for (share, expected) in [(&mut hurried, [1000, 3000, 2000]), (&mut patient, [3000, 2000, 1000])] {
            share.align(1);
            assert_eq!(turns(share, Load::Idle), expected);
        }
    }

    #[test]
    fn a_broker_is_impatient_only_just_after_a_client_has_given_up() {
        assert!(!Share::new(GateId::Connects).is_impatient(NOW));
        let after = |millis| twenty_of_one_shard().is_impatient(Moment(NOW.0 + Duration::from_millis(millis)));
        assert_eq!([0, 900, 1100].map(after), [true, true, false]);
    }

    #[test]
    fn the_newest_client_gets_a_turn_now_and_then() {
        assert_eq!(turns(&mut twenty_of_one_shard(), Load::Idle)[14..], [6, 5, 1, 4, 3, 2]);
    }

    #[test]
    fn after_a_wasted_turn_the_next_ones_go_to_the_newest() {
        let mut share = twenty_of_one_shard();
        share.note_given_up(NOW, None);
        assert_eq!(turns(&mut share, Load::Idle)[..10], [1, 2, 3, 4, 5, 6, 7, 8, 20, 19]);
    }

    #[test]
    fn the_newest_go_first_if_connecting_takes_most_of_the_timeout() {
        let mut share = twenty_of_one_shard();
        share.note_delay(Duration::from_secs(4));
        assert_eq!(turns(&mut share, Load::Idle), Vec::from_iter(1..=20));
    }

    #[test]
    fn one_slow_connect_leaves_no_room_unused() {
        let mut share = impatient([(4800, 1), (4400, 1), (4200, 2), (4000, 1), (1000, 3)]);
        share.window.begin(Ticket::new(NOW, 1));
        share.note_delay(Duration::from_secs(2));
        assert_eq!(turns(&mut share, Load::Idle), [1000, 4000, 4400, 4200]);
    }

    #[test]
    fn clients_at_risk_wait_while_all_connects_are_slow() {
        let mut share = impatient([(4000, 1), (2900, 1)]);
        share.window.begin(Ticket::new(NOW, 1));
        (0..50).for_each(|_| share.note_delay(Duration::from_secs(2)));
        assert_eq!(turns(&mut share, Load::Idle), [2900]);
    }

    #[test]
    fn a_client_that_may_give_up_is_tried_only_with_nothing_in_flight() {
        let (mut share, other) = (impatient([(4800, 1)]), Ticket::new(NOW, 1));
        share.note_delay(Duration::from_secs(2));
        share.window.begin(other);
        assert!(turns(&mut share, Load::Idle).is_empty());
        share.window.cancel(other);
        assert_eq!(turns(&mut share, Load::Idle), [4800]);
    }
}
