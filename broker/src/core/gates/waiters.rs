//! The order in which one broker's clients pass a gate.
//!
//! A commit costs about the same for one client as for twenty, but only clients of one shard can share it. So waiters
//! pass in *runs* of one shard. The more of them wait, the less each costs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;

use super::Waiting;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Each run begins with the oldest waiter.
    OldestFirst,
    /// The shards take turns, and each run begins with the newest waiter of its shard. Those who arrived in the period
    /// `at_risk` do not pass. Earlier ones pass when no later one waits, the oldest first.
    NewestFirst { at_risk: Range<Moment> },
}

impl Order {
    fn takes_as_new(&self, waiter: &Waiter) -> bool {
        matches!(self, Self::NewestFirst { at_risk } if waiter.since >= at_risk.end)
    }

    fn takes_as_old(&self, waiter: &Waiter) -> bool {
        match self {
            Self::OldestFirst => true,
            Self::NewestFirst { at_risk } => waiter.since < at_risk.start,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// In order of arrival. Publishers have no shard, because their messages go to many.
    by_shard: BTreeMap<Option<GroupId>, VecDeque<Waiter>>,
    len: usize,
    run: Run,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    pub who: Waiting,
    pub since: Moment,
}

#[derive(Clone, Copy, Debug, Default)]
struct Run {
    shard: Option<GroupId>,
    /// How many more may pass.
    left: usize,
    is_newest_first: bool,
}

impl Waiters {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn push(&mut self, now: Moment, who: Waiting, shard: Option<GroupId>) {
        self.by_shard.entry(shard).or_default().push_back(Waiter { who, since: now });
        self.len += 1;
    }

    /// Takes the next waiter. If that begins a run, the run has up to `run_length` of them.
    pub fn pop(&mut self, order: &Order, run_length: usize) -> Option<Waiter> {
        if let Some(waiter) = self.continue_run(order) {
            return Some(waiter);
        }
        self.run = self.run_of_newest(order, run_length).or_else(|| self.run_of_oldest(order, run_length))?;
        self.continue_run(order)
    }

    fn continue_run(&mut self, order: &Order) -> Option<Waiter> {
        self.run.left = self.run.left.checked_sub(1)?;
        let queue = self.by_shard.get_mut(&self.run.shard)?;
        let waiter = match self.run.is_newest_first {
            true if order.takes_as_new(queue.back()?) => queue.pop_back()?,
            false if order.takes_as_old(queue.front()?) => queue.pop_front()?,
            _ => return None,
        };
        self.len -= 1;
        Some(waiter)
    }

    fn run_of_oldest(&self, order: &Order, left: usize) -> Option<Run> {
        let oldest = self.by_shard.iter().filter_map(|(shard, queue)| Some((queue.front()?, *shard)));
        let (_, shard) = oldest.filter(|(it, _)| order.takes_as_old(it)).min_by_key(|(it, _)| it.since)?;
        Some(Run { shard, left, is_newest_first: false })
    }

    fn run_of_newest(&self, order: &Order, left: usize) -> Option<Run> {
        let with_new = self.by_shard.iter().filter(|(_, queue)| queue.back().is_some_and(|it| order.takes_as_new(it)));
        let mut shards = with_new.map(|(shard, _)| *shard);
        let shard = shards.clone().find(|shard| *shard > self.run.shard).or_else(|| shards.next())?;
        Some(Run { shard, left, is_newest_first: true })
    }

    /// Removes those who have left, and frees the queues that are empty.
    pub fn take_gone(&mut self, still_waits: impl Fn(Waiting) -> bool) -> Vec<Waiter> {
        let mut gone = Vec::new();
        self.by_shard.retain(|_, queue| {
            queue.retain(|waiter| {
                let waits = still_waits(waiter.who);
                gone.extend((!waits).then_some(*waiter));
                waits
            });
            !queue.is_empty()
        });
        self.len -= gone.len();
        gone
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::core::keys::ConnKey;

    /// A client that is named by the millisecond of its arrival.
    fn arrive(waiters: &mut Waiters, millis: u32, shard: u32) {
        let who = Waiting::Connection(ConnKey { index: millis, generation: 0 });
        waiters.push(Moment(Duration::from_millis(millis.into())), who, Some(GroupId(shard)));
    }

    fn waiting(clients: impl IntoIterator<Item = (u32, u32)>) -> Waiters {
        let mut waiters = Waiters::default();
        clients.into_iter().for_each(|(millis, shard)| arrive(&mut waiters, millis, shard));
        waiters
    }

    fn next(waiters: &mut Waiters, order: &Order) -> Option<u32> {
        let Waiting::Connection(key) = waiters.pop(order, 3)?.who else { panic!("only connections wait") };
        Some(key.index)
    }

    fn newest_first(at_risk: Range<u64>) -> Order {
        let at = |millis| Moment(Duration::from_millis(millis));
        Order::NewestFirst { at_risk: at(at_risk.start)..at(at_risk.end) }
    }

    fn all(mut waiters: Waiters, order: &Order) -> Vec<u32> {
        std::iter::from_fn(|| next(&mut waiters, order)).collect()
    }

    #[test]
    fn the_oldest_takes_along_others_of_its_shard() {
        let waiters = waiting((1..=9).map(|millis| (millis, millis % 2)));
        assert_eq!(all(waiters, &Order::OldestFirst), [1, 3, 5, 2, 4, 6, 7, 9, 8]);
    }

    #[test]
    fn those_who_would_give_up_are_passed_over_and_those_who_have_outlasted_them_come_last() {
        let waiters = waiting([(1, 2), (2, 1), (2000, 1), (2001, 4), (4001, 1), (4002, 3), (4003, 1), (4004, 3)]);
        assert_eq!(all(waiters, &newest_first(1000..3000)), [4003, 4001, 4004, 4002, 1, 2]);
    }

    #[test]
    fn a_crowded_shard_holds_up_another_for_one_run() {
        for order in &[Order::OldestFirst, newest_first(0..0)] {
            let mut waiters = waiting([(0, 1), (1, 2)]);
            let ahead = (2..100).position(|millis| {
                arrive(&mut waiters, millis, 1);
                next(&mut waiters, order) == Some(1)
            });
            assert_eq!(ahead, Some(3), "{order:?}");
        }
    }
}
