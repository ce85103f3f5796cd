//! PURE. A queue of work in which tenants take turns by the time that their work has used (start-time fair queueing).
//!
//! Each tier of a [`Holder`] is shared equally, so an account gains nothing from having more brokers.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::Holder;

/// Charged when an item is taken, so that holders also alternate before their work is measured.
const TURN_COST: Duration = Duration::from_nanos(1);

/// The waiting items of all holders. The caller bounds their number.
#[derive(Debug)]
pub struct FairQueue<T>(Share<T>);

/// One holder at one tier.
#[derive(Debug)]
struct Share<T> {
    /// Only at the holder's lowest tier.
    items: VecDeque<T>,
    parts: BTreeMap<u128, Self>,
    /// The number of items here and in all parts.
    waiting: usize,
    used: Duration,
    /// The time used by the part that was served last. An idle part restarts from this value, so idling earns no credit.
    virtual_time: Duration,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self(Share::new())
    }
}

impl<T> FairQueue<T> {
    /// How many items wait.
    pub fn len(&self) -> usize {
        self.0.waiting
    }

    /// Whether no item waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many items of `holder`, and of the holders below it, wait.
    pub fn len_of(&self, holder: &Holder) -> usize {
        path(holder).try_fold(&self.0, |share, id| share.parts.get(&id)).map_or(0, |share| share.waiting)
    }

    /// An item of the holder with the most items, tier by tier.
    pub fn item_of_longest(&self) -> Option<&T> {
        let mut share = &self.0;
        while let Some(part) = share.parts.values().filter(|part| part.waiting > 0).max_by_key(|part| part.waiting) {
            share = part;
        }
        share.items.front()
    }

    /// Adds an item behind the others of its holder.
    pub fn push(&mut self, holder: &Holder, item: T) {
        let mut share = &mut self.0;
        share.waiting += 1;
        for id in path(holder) {
            share = share.part(id);
            share.waiting += 1;
        }
        share.items.push_back(item);
    }

    /// Takes the oldest item of the holder that has used least time. Abandoned items are dropped. If the oldest was
    /// abandoned, the next ones are about to be, so the newest is taken instead.
    ///
    /// When no item is left to take, all used time is forgotten.
    pub fn pop(&mut self, is_abandoned: impl Fn(&T) -> bool) -> Option<T> {
        while self.0.waiting > 0 {
            if let Some(item) = self.0.pop(&is_abandoned) {
                return Some(item);
            }
        }
        self.0 = Share::new();
        None
    }

    /// Work for `holder` has taken this long.
    pub fn charge(&mut self, holder: &Holder, time: Duration) {
        let mut share = &mut self.0;
        for id in path(holder) {
            share = share.part(id);
            share.used += time;
        }
    }
}

/// The holder's IDs below the node.
fn path(holder: &Holder) -> impl Iterator<Item = u128> {
    holder.keys().skip(1).map(|(_, id)| id)
}

impl<T> Share<T> {
    fn new() -> Self {
        Self {
            items: VecDeque::new(),
            parts: BTreeMap::new(),
            waiting: 0,
            used: Duration::ZERO,
            virtual_time: Duration::ZERO,
        }
    }

    fn part(&mut self, id: u128) -> &mut Self {
        let part = self.parts.entry(id).or_insert_with(Self::new);
        part.used = part.used.max(self.virtual_time);
        part
    }

    /// `None` if the holder whose turn it was had only abandoned items.
    fn pop(&mut self, is_abandoned: &impl Fn(&T) -> bool) -> Option<T> {
        let Some(part) = self.parts.values_mut().filter(|part| part.waiting > 0).min_by_key(|part| part.used) else {
            return self.pop_own(is_abandoned);
        };
        self.virtual_time = part.used;
        part.used += TURN_COST;
        let before = part.waiting;
        let item = part.pop(is_abandoned);
        self.waiting -= before - part.waiting;
        item
    }

    fn pop_own(&mut self, is_abandoned: &impl Fn(&T) -> bool) -> Option<T> {
        let abandoned = self.items.iter().take_while(|item| is_abandoned(item)).count();
        self.items.drain(..abandoned);
        let item = match abandoned {
            0 => self.items.pop_front(),
            _ => std::iter::from_fn(|| self.items.pop_back()).find(|item| !is_abandoned(item)),
        };
        self.waiting = self.items.len();
        if self.items.is_empty() {
            self.items.shrink_to_fit();
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{AccountId, BrokerId};

    type Queue = FairQueue<(Holder, u64)>;

    fn holder(account: u128, broker: u128) -> Holder {
        Holder::account(AccountId(account)).broker(BrokerId(broker))
    }

    fn fill(queue: &mut Queue, holder: Holder, millis: u64) {
        (0..1000).for_each(|_| queue.push(&holder, (holder, millis)));
    }

    /// Runs `count` items, and returns how many of them belong to `of`.
    fn run(queue: &mut Queue, count: usize, of: Holder) -> usize {
        let mut own = 0;
        for _ in 0..count {
            let (holder, millis) = queue.pop(|_| false).unwrap();
            queue.charge(&holder, Duration::from_millis(millis));
            own += usize::from(holder == of);
        }
        own
    }

    #[test]
    fn accounts_get_equal_time_whatever_their_items_cost_and_however_many_brokers_they_have() {
        let mut queue = Queue::default();
        (1..=5).for_each(|broker| fill(&mut queue, holder(1, broker), 500));
        fill(&mut queue, holder(2, 6), 5);
        assert_eq!(run(&mut queue, 303, holder(2, 6)), 300);
        assert_eq!(queue.len_of(&Holder::account(AccountId(1))), 4997);
    }

    #[test]
    fn a_newcomer_is_next_but_has_saved_no_time() {
        let mut queue = Queue::default();
        fill(&mut queue, holder(1, 1), 10);
        run(&mut queue, 500, holder(1, 1));
        fill(&mut queue, holder(1, 2), 10);
        assert_eq!(run(&mut queue, 1, holder(1, 2)), 1);
        assert_eq!(run(&mut queue, 100, holder(1, 2)), 50);
    }

    #[test]
    fn used_time_still_counts_for_a_holder_that_sends_one_item_at_a_time() {
        let mut queue = Queue::default();
        let slow = holder(1, 1);
        fill(&mut queue, holder(1, 2), 5);
        queue.push(&slow, (slow, 500));
        assert_eq!(run(&mut queue, 2, slow), 1);
        queue.push(&slow, (slow, 500));
        assert_eq!(run(&mut queue, 99, slow), 0);
    }

    #[test]
    fn abandoned_items_are_dropped_and_the_newest_is_taken_in_their_place() {
        let mut queue = FairQueue::default();
        queue.push(&holder(1, 1), 0);
        (1..=7).for_each(|item| queue.push(&holder(2, 2), item));
        let taken: Vec<_> = std::iter::from_fn(|| queue.pop(|item| [0, 2, 3, 7].contains(item))).collect();
        assert_eq!(taken, [1, 6, 4, 5]);
        assert!(queue.0.parts.is_empty());
    }
}
