//! One gate. Each broker has a window of its own, so slow work of one broker does not stop the others. A second window
//! bounds all brokers together.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId};
use rookery_base::quota::{Ticket, Window};

use super::share::{Load, Share};
use super::{GateId, Targets, Waiting};
use crate::core::stats::Overload;

/// A broker without work in flight passes until the common window is full so many times over.
const RESERVE: usize = 2;

#[derive(Debug)]
pub(super) struct Gate {
    id: GateId,
    window: Window,
    /// The brokers that have used the gate in the last seconds.
    shares: BTreeMap<BrokerId, Share>,
    /// The brokers with waiters, in the order of their turns.
    ring: VecDeque<BrokerId>,
    /// The sum of the shares' waiters.
    waiters: usize,
    /// When broadcasts last took more than half the target.
    pub late_at: Option<Moment>,
}

impl Gate {
    pub fn new(id: GateId, targets: Targets) -> Self {
        let mut window = Window::new(id.common_floor());
        window.set_ceiling(targets.ceiling_of(id));
        Self { id, window, shares: BTreeMap::new(), ring: VecDeque::new(), waiters: 0, late_at: None }
    }

    /// See [`super::Gates::closed`]. `has_turn`: the work need not queue behind the broker's waiters.
    #[inline]
    pub fn closed(&self, broker: BrokerId, has_turn: bool) -> Option<usize> {
        let excess = |window: &Window| window.in_flight().checked_sub(window.size());
        let own = self.shares.get(&broker);
        let is_behind_others = !has_turn && own.is_some_and(|own| own.waiters() > 0);
        // When commits stall, the windows shrink below what busy brokers have in flight. That must not stop a quiet one.
        let is_quiet = || own.is_none_or(|own| own.window.in_flight() == 0) && self.has_reserve();
        let of_all = excess(&self.window).filter(|_| !is_quiet());
        own.and_then(|own| excess(&own.window)).max(of_all).or(is_behind_others.then_some(0))
    }

    fn has_reserve(&self) -> bool {
        self.window.in_flight() < RESERVE * self.window.size()
    }

    fn share(&mut self, now: Moment, broker: BrokerId) -> &mut Share {
        let share = self.shares.entry(broker).or_insert_with(|| Share::new(self.id));
        share.used = now;
        share
    }

    pub fn wait(&mut self, now: Moment, broker: BrokerId, who: Waiting, shard: Option<GroupId>) {
        let share = self.share(now, broker);
        share.push(now, who, shard);
        if share.waiters() == 1 {
            self.ring.push_back(broker);
        }
        self.waiters += 1;
    }

    #[inline]
    pub fn begin(&mut self, now: Moment, broker: BrokerId, ticket: Ticket) {
        self.window.begin(ticket);
        self.share(now, broker).window.begin(ticket);
    }

    pub fn finish(&mut self, now: Moment, target: Duration, broker: BrokerId, ticket: Ticket) {
        let own = self.shares.get_mut(&broker).map(|own| &mut own.window);
        for window in own.into_iter().chain([&mut self.window]) {
            window.finish(now, ticket);
            window.expire(now, target);
        }
    }

    pub fn cancel(&mut self, broker: BrokerId, ticket: Ticket) {
        self.window.cancel(ticket);
        if let Some(own) = self.shares.get_mut(&broker) {
            own.window.cancel(ticket);
        }
    }

    /// A client has left at or after its turn, and before the answer.
    pub fn note_given_up(&mut self, now: Moment, broker: BrokerId, waited: Option<Duration>) {
        if let Some(own) = self.shares.get_mut(&broker).filter(|own| own.waiters() > 0) {
            own.note_given_up(now, waited);
        }
    }

    /// A CONNECT was in flight for so long.
    pub fn note_delay(&mut self, broker: BrokerId, delay: Duration) {
        if let Some(own) = self.shares.get_mut(&broker) {
            own.note_delay(delay);
        }
    }

    /// Takes a waiter of the next broker that has room. See [`Share::pop`] for `lost`.
    pub fn next(
        &mut self,
        now: Moment,
        lost: impl Fn(BrokerId) -> Load,
        still_waits: impl Fn(Waiting) -> bool,
    ) -> Option<(BrokerId, Waiting)> {
        if !self.window.has_room() {
            return None;
        }
        for _ in 0..self.ring.len() {
            let broker = self.ring.pop_front()?;
            let Some(share) = self.shares.get_mut(&broker) else { continue };
            let before = share.waiters();
            let next = share.pop(now, lost(broker), &still_waits);
            self.waiters -= before - share.waiters();
            if share.waiters() > 0 {
                self.ring.push_back(broker);
            }
            if let Some(who) = next {
                return Some((broker, who));
            }
        }
        None
    }

    pub fn take_waiters(&mut self) -> Vec<(BrokerId, Waiting)> {
        self.ring.clear();
        self.waiters = 0;
        self.shares.iter_mut().flat_map(|(broker, share)| share.take_waiters().map(move |who| (*broker, who))).collect()
    }

    /// See [`Share::align`].
    pub fn align(&mut self, beat: u64) {
        self.shares.values_mut().for_each(|share| share.align(beat));
    }

    pub fn waiters(&self) -> usize {
        self.waiters
    }

    /// How much work was recently finished in one target delay.
    pub fn finished_per_target(&self) -> usize {
        self.window.finished_per_target()
    }

    /// The work of all brokers that is in flight.
    pub fn in_flight(&self) -> usize {
        self.window.in_flight()
    }

    pub fn has_waiters(&self) -> bool {
        self.waiters > 0
    }

    pub fn load(&self, broker: BrokerId) -> Load {
        self.shares.get(&broker).map_or(Load::Idle, Share::load)
    }

    /// The brokers whose shares meet `condition`.
    pub fn brokers(&self, condition: impl Fn(&Share) -> bool) -> BTreeSet<BrokerId> {
        self.shares.iter().filter(|(_, share)| condition(share)).map(|(broker, _)| *broker).collect()
    }

    pub fn is_unused(&self) -> bool {
        self.shares.is_empty()
    }

    pub fn tick(&mut self, now: Moment, targets: Targets, still_waits: impl Fn(Waiting) -> bool) {
        let target = targets.of(self.id);
        self.window.set_ceiling(targets.ceiling_of(self.id));
        self.window.expire(now, target);
        self.shares.retain(|_, share| {
            share.tick(now, target, &still_waits);
            !share.is_unused(now)
        });
        self.ring.retain(|broker| self.shares.get(broker).is_some_and(|share| share.waiters() > 0));
        self.waiters = self.shares.values().map(Share::waiters).sum();
    }

    /// Of the brokers whose clients have to wait all the time, the one that has most of the gate.
    pub fn overload(&self, now: Moment) -> Option<Overload> {
        let overloaded = self.shares.iter().filter(|(_, share)| share.is_overloaded(now));
        let of = |(broker, share): (&BrokerId, &Share)| Overload {
            floors: (share.window.size() + share.window.in_flight()) / self.id.floor(),
            waiters: share.waiters(),
            broker: *broker,
            work: self.id.work(),
        };
        overloaded.map(of).max()
    }
}
