//! PURE. Frees the capacity that a collection has kept from a burst.
//!
//! Budgets count what a queue holds, not its capacity. A thousand messages leave tens of kilobytes in each queue that they pass.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A collection that does not free memory when items are removed.
pub trait Shrink {
    /// Keeps room for at most twice its items. An empty collection then has no allocation.
    fn shrink(&mut self);
}

impl<T> Shrink for Vec<T> {
    fn shrink(&mut self) {
        self.shrink_to(2 * self.len());
    }
}

impl<T> Shrink for VecDeque<T> {
    fn shrink(&mut self) {
        self.shrink_to(2 * self.len());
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
