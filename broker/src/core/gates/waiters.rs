//! The order in which one broker's clients pass a gate.
//!
//! A commit costs about the same for one client as for twenty, but only clients of one shard can share it. So waiters
//! pass in *runs* of one shard. The more of them wait, the less each costs.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use rookery_base::clock::Moment;
use rookery_base::ids::GroupId;

use super::Waiting;

/// [`Waiters::align`] goes around all shards in at most so many beats. Otherwise the last of many would wait for minutes.
const BEATS_PER_LAP: u64 = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// Each run begins with the oldest waiter.
    OldestFirst,
    /// The shards take turns, with the waiters who arrived after the period `at_risk`. Those who arrived in it do not pass.
    /// Earlier ones pass when no later one waits, the oldest first.
    InTime { at_risk: Range<Moment>, pick: Pick },
}

/// Which of a shard's waiters goes next, of those that can be served in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pick {
    Newest,
    Oldest,
    /// The oldest that arrived by this moment. If the shard had no such waiter when the run began, simply the oldest.
    OldestUntil(Moment),
}

impl Order {
    /// Passes nobody over.
    pub fn newest_first() -> Self {
        Self::InTime { at_risk: Range::default(), pick: Pick::Newest }
    }

    /// The positions of the waiters that may pass when it is their shard's turn.
    fn in_time(&self, queue: &VecDeque<Waiter>) -> Range<usize> {
        match self {
            Self::OldestFirst => 0..0,
            Self::InTime { at_risk, .. } => queue.partition_point(|waiter| waiter.since < at_risk.end)..queue.len(),
        }
    }

    /// The position of the next one of them. `first`: see [`Run::first`].
    fn pick(&self, queue: &VecDeque<Waiter>, first: Moment) -> Option<usize> {
        let Self::InTime { pick, .. } = self else { return None };
        let mut positions = self.in_time(queue);
        match *pick {
            Pick::Newest => positions.next_back(),
            Pick::Oldest => positions.next(),
            Pick::OldestUntil(last) => positions.next().filter(|at| queue[*at].since <= last || first > last),
        }
    }

    fn takes_as_oldest(&self, waiter: &Waiter) -> bool {
        match self {
            Self::OldestFirst => true,
            Self::InTime { at_risk, .. } => waiter.since < at_risk.start,
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// In order of arrival. Publishers have no shard, because their messages go to many.
    by_shard: BTreeMap<Option<GroupId>, VecDeque<Waiter>>,
    len: usize,
    run: Run,
    /// See [`Waiters::align`].
    beat: u64,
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
    /// In a shard's turn, the arrival of its oldest waiter that could be served in time. `None` in a run of the oldest.
    first: Option<Moment>,
}

/// The position among so many `shards` for a beat. If a lap has to skip shards, the next one begins a shard later.
///
/// A fast cluster serves several shards in one beat. So the next beat is about a third of the way around. Otherwise it
/// would return to those shards, which have few waiters yet.
fn position_at(beat: u64, shards: u64) -> usize {
    let steps = shards.min(BEATS_PER_LAP);
    let reaches_all = |stride: &u64| (1..steps).all(|step| !(step * stride).is_multiple_of(steps));
    let stride = ((steps / 3).max(1)..steps).find(reaches_all).unwrap_or(1);
    let offset = beat / steps % shards.div_ceil(steps);
    ((beat * stride % steps * shards / steps + offset) % shards) as usize
}

impl Waiters {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn push(&mut self, now: Moment, who: Waiting, shard: Option<GroupId>) {
        self.by_shard.entry(shard).or_default().push_back(Waiter { who, since: now });
        self.len += 1;
    }

    /// When `beat` changes, ends the current run and moves on to a shard that is computed from `beat`. Under overload,
    /// every worker has waiters for every shard, so all workers pick the same shard. Their clients can then share commits.
    pub fn align(&mut self, beat: u64) {
        if std::mem::replace(&mut self.beat, beat) == beat || self.by_shard.is_empty() {
            return;
        }
        if let Some(&shard) = self.by_shard.keys().nth(position_at(beat, self.by_shard.len() as u64)) {
            self.run = Run { shard, left: 0, first: None };
        }
    }

    /// Takes the next waiter. If that begins a run, the run has up to `run_length` of them.
    pub fn pop(&mut self, order: &Order, run_length: usize) -> Option<Waiter> {
        if let Some(waiter) = self.continue_run(order) {
            return Some(waiter);
        }
        self.run = self.run_of_next_shard(order, run_length).or_else(|| self.run_of_oldest(order, run_length))?;
        self.continue_run(order)
    }

    fn continue_run(&mut self, order: &Order) -> Option<Waiter> {
        let left = self.run.left.checked_sub(1)?;
        let queue = self.by_shard.get_mut(&self.run.shard)?;
        let position = match self.run.first {
            Some(first) => order.pick(queue, first)?,
            None => order.takes_as_oldest(queue.front()?).then_some(0)?,
        };
        self.run.left = left;
        self.len -= 1;
        queue.remove(position)
    }

    fn run_of_oldest(&self, order: &Order, left: usize) -> Option<Run> {
        let oldest = self.by_shard.iter().filter_map(|(shard, queue)| Some((queue.front()?, *shard)));
        let (_, shard) = oldest.filter(|(it, _)| order.takes_as_oldest(it)).min_by_key(|(it, _)| it.since)?;
        Some(Run { shard, left, first: None })
    }

    fn run_of_next_shard(&self, order: &Order, left: usize) -> Option<Run> {
        let mut runs = self.by_shard.iter().filter_map(|(&shard, queue)| {
            order.in_time(queue).next().map(|at| Run { shard, left, first: Some(queue[at].since) })
        });
        runs.clone().find(|run| run.shard > self.run.shard).or_else(|| runs.next())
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
    use std::collections::BTreeSet;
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

    fn by_deadline(at_risk: Range<u64>) -> Order {
        let at = |millis| Moment(Duration::from_millis(millis));
        Order::InTime { at_risk: at(at_risk.start)..at(at_risk.end), pick: Pick::OldestUntil(at(1100)) }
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
        assert_eq!(all(waiters, &by_deadline(1000..3000)), [4001, 4003, 4002, 4004, 1, 2]);
    }

    #[test]
    fn a_run_leaves_recent_arrivals_for_the_next_turn_of_its_shard() {
        let waiters = waiting([(100, 1), (200, 2), (1100, 1), (1101, 1)]);
        assert_eq!(all(waiters, &by_deadline(0..0)), [100, 1100, 200, 1101]);
    }

    #[test]
    fn an_order_that_finds_nobody_does_not_shorten_the_run() {
        let (mut waiters, nobody) = (waiting([(1, 1), (2, 2), (3, 1), (4, 1)]), by_deadline(0..10));
        let mut take = || next(&mut waiters, &nobody).or_else(|| next(&mut waiters, &Order::OldestFirst));
        assert_eq!(Vec::from_iter(std::iter::from_fn(&mut take)), [1, 3, 4, 2]);
    }

    #[test]
    fn workers_that_are_at_different_shards_turn_to_the_same_one_at_a_new_beat() {
        let order = by_deadline(0..0);
        for passed_before in [1, 4, 7] {
            let mut waiters = waiting((1..=40).map(|millis| (millis, millis % 4)));
            (0..passed_before).for_each(|_| _ = next(&mut waiters, &order));
            let shards = [(); 5].map(|()| {
                waiters.align(6);
                next(&mut waiters, &order).unwrap() % 4
            });
            assert_eq!(shards, [3, 3, 3, 0, 0]);
        }
    }

    #[test]
    fn the_beats_go_around_any_number_of_shards_quickly_and_leave_none_out() {
        for shards in [1, 3, 16, 17, 64, 100, 1024] {
            let positions = |beats| BTreeSet::from_iter((0..beats).map(|beat| position_at(beat, shards) as u64));
            assert!(positions(BEATS_PER_LAP).last() >= Some(&(shards * 7 / 8)), "{shards}");
            assert_eq!(positions(shards.next_multiple_of(BEATS_PER_LAP)), (0..shards).collect());
        }
    }

    #[test]
    fn a_beat_does_not_return_to_the_shards_that_a_fast_cluster_has_just_served() {
        for shards in [16, 17, 64, 1024] {
            let quarter_from =
                |beat| (0..shards / 4).map(move |next| (position_at(beat, shards) as u64 + next) % shards);
            for beat in 0..100 {
                let served = BTreeSet::from_iter((beat..beat + 3).flat_map(quarter_from));
                assert_eq!(served.len() as u64, shards / 4 * 3, "{shards} shards, beat {beat}");
            }
        }
    }

    #[test]
    fn a_crowded_shard_holds_up_another_for_one_run() {
        for order in &[Order::OldestFirst, Order::newest_first(), by_deadline(0..0)] {
            let mut waiters = waiting([(0, 1), (1, 2)]);
            let ahead = (2..100).position(|millis| {
                arrive(&mut waiters, millis, 1);
                next(&mut waiters, order) == Some(1)
            });
            assert_eq!(ahead, Some(3), "{order:?}");
        }
    }
}
