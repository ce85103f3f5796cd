//! The order in which one broker's clients pass a gate.
//!
//! A commit costs about the same for one client as for twenty, but only clients of one shard can share it. So waiters
//! pass in *runs* of one shard. The more of them wait, the less each costs.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;

use super::Waiting;

/// With [`Order::NewestFirst`], a run takes only clients that have come at most so long before the newest one. Older ones
/// might give up before they are served.
const RECENT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Each run begins with the oldest waiter.
    OldestFirst,
    /// The shards take turns, and each run begins with the newest waiter of its shard.
    NewestFirst,
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// In order of arrival. Publishers have no shard, because their messages go to many.
    by_shard: BTreeMap<Option<GroupId>, VecDeque<Waiter>>,
    len: usize,
    run: Run,
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    who: Waiting,
    since: Moment,
}

#[derive(Clone, Copy, Debug, Default)]
struct Run {
    shard: Option<GroupId>,
    /// How many more may pass.
    left: usize,
    /// Those who have come earlier do not belong to it.
    earliest: Moment,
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
    pub fn pop(&mut self, order: Order, run_length: usize) -> Option<Waiting> {
        if let Some(who) = self.continue_run(order) {
            return Some(who);
        }
        self.run = match order {
            Order::OldestFirst => self.run_of_oldest(run_length)?,
            Order::NewestFirst => self.run_of_next_shard(run_length)?,
        };
        self.continue_run(order)
    }

    fn continue_run(&mut self, order: Order) -> Option<Waiting> {
        self.run.left = self.run.left.checked_sub(1)?;
        let queue = self.by_shard.get_mut(&self.run.shard)?;
        let waiter = match order {
            Order::OldestFirst => queue.pop_front()?,
            Order::NewestFirst if queue.back()?.since < self.run.earliest => return None,
            Order::NewestFirst => queue.pop_back()?,
        };
        self.len -= 1;
        Some(waiter.who)
    }

    fn run_of_oldest(&self, left: usize) -> Option<Run> {
        let oldest = self.by_shard.iter().filter_map(|(shard, queue)| Some((queue.front()?.since, *shard)));
        oldest.min().map(|(earliest, shard)| Run { shard, left, earliest })
    }

    fn run_of_next_shard(&self, left: usize) -> Option<Run> {
        let newest = self.by_shard.iter().filter_map(|(shard, queue)| Some((queue.back()?.since, *shard)));
        let (latest, _) = newest.clone().max()?;
        let earliest = Moment(latest.0.saturating_sub(RECENT));
        let mut shards = newest.filter(|(since, _)| *since >= earliest).map(|(_, shard)| shard);
        let shard = shards.clone().find(|shard| *shard > self.run.shard).or_else(|| shards.next())?;
        Some(Run { shard, left, earliest })
    }

    /// Removes those who have left, and frees the queues that are empty.
    pub fn retain(&mut self, still_waits: impl Fn(Waiting) -> bool) {
        self.by_shard.retain(|_, queue| {
            queue.retain(|waiter| still_waits(waiter.who));
            !queue.is_empty()
        });
        self.len = self.by_shard.values().map(VecDeque::len).sum();
    }
}

#[cfg(test)]
mod tests {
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

    fn next(waiters: &mut Waiters, order: Order) -> Option<u32> {
        let Waiting::Connection(key) = waiters.pop(order, 3)? else { panic!("only connections wait") };
        Some(key.index)
    }

    fn all(mut waiters: Waiters, order: Order) -> Vec<u32> {
        std::iter::from_fn(|| next(&mut waiters, order)).collect()
    }

    #[test]
    fn the_oldest_takes_along_others_of_its_shard() {
        let waiters = waiting((1..=9).map(|millis| (millis, millis % 2)));
        assert_eq!(all(waiters, Order::OldestFirst), [1, 3, 5, 2, 4, 6, 7, 9, 8]);
    }

    #[test]
    fn a_run_of_the_newest_leaves_those_who_may_soon_give_up_to_the_end() {
        let waiters = waiting([(1, 1), (2, 2), (4001, 1), (4002, 3), (4003, 1), (4004, 3)]);
        assert_eq!(all(waiters, Order::NewestFirst), [4003, 4001, 4004, 4002, 1, 2]);
    }

    #[test]
    fn a_crowded_shard_holds_up_another_for_one_run() {
        for order in [Order::OldestFirst, Order::NewestFirst] {
            let mut waiters = waiting([(0, 1), (1, 2)]);
            let ahead = (2..100).position(|millis| {
                arrive(&mut waiters, millis, 1);
                next(&mut waiters, order) == Some(1)
            });
            assert_eq!(ahead, Some(3), "{order:?}");
        }
    }
}
