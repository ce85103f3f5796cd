//! PURE. Frees the capacity that a collection has kept from a burst.
//!
//! Budgets count what a queue holds, not its capacity. A thousand messages leave tens of kilobytes in each queue that they pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A collection that does not free memory when items are removed.
pub trait Shrink {
    /// Keeps room for at most four times its items, so an empty collection has no allocation. The amortized cost is constant,
    /// even if it is called after each removal.
    fn shrink(&mut self);
}

impl<T> Shrink for Vec<T> {
    fn shrink(&mut self) {
        if self.capacity() > 4 * self.len() {
            self.shrink_to(2 * self.len());
        }
    }
}

impl<T> Shrink for VecDeque<T> {
    fn shrink(&mut self) {
        if self.capacity() > 4 * self.len() {
            self.shrink_to(2 * self.len());
        }
    }
}

// A B-tree frees its nodes by itself, except for the last one.
impl<K, V> Shrink for BTreeMap<K, V> {
    fn shrink(&mut self) {
        if self.is_empty() {
            self.clear();
        }
    }
}

impl<T> Shrink for BTreeSet<T> {
    fn shrink(&mut self) {
        if self.is_empty() {
            self.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_that_drains_is_reallocated_only_a_few_times() {
        let mut queue = VecDeque::from_iter(0..1024);
        let mut capacities = BTreeSet::new();
        while queue.pop_front().is_some() {
            queue.shrink();
            assert!(queue.capacity() <= 4 * queue.len());
            capacities.insert(queue.capacity());
        }
        assert!(capacities.len() <= 11, "{capacities:?}");
    }
}
