//! PURE. A queue in which tenants take turns, one item each. It is for items of about the same cost.

use std::collections::{BTreeMap, VecDeque};

/// The waiting items of all tenants `K`. The caller bounds their number.
#[derive(Debug)]
pub struct RoundRobin<K, T> {
    /// Only for tenants that have items.
    queues: BTreeMap<K, VecDeque<T>>,
    /// The same tenants, in the order of their turns.
    ring: VecDeque<K>,
    len: usize,
}

impl<K, T> Default for RoundRobin<K, T> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), ring: VecDeque::new(), len: 0 }
    }
}

impl<K: Copy + Ord, T> RoundRobin<K, T> {
    /// How many items wait.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether no item waits.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether an item of the tenant waits.
    pub fn has_items(&self, tenant: K) -> bool {
        self.queues.contains_key(&tenant)
    }

    /// The tenants that have items, and how many.
    pub fn lengths(&self) -> impl Iterator<Item = (K, usize)> {
        self.queues.iter().map(|(tenant, queue)| (*tenant, queue.len()))
    }

    /// Adds an item behind the others of its tenant.
    pub fn push(&mut self, tenant: K, item: T) {
        let queue = self.queues.entry(tenant).or_default();
        if queue.is_empty() {
            self.ring.push_back(tenant);
        }
        queue.push_back(item);
        self.len += 1;
    }

    /// Removes the items that `keep` refuses. The tenants keep their places.
    pub fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.queues.retain(|_, queue| {
            queue.retain(&keep);
            !queue.is_empty()
        });
        self.ring.retain(|tenant| self.queues.contains_key(tenant));
        self.len = self.queues.values().map(VecDeque::len).sum();
    }

    /// Takes the oldest item of the next tenant.
    pub fn pop(&mut self) -> Option<T> {
        let tenant = self.ring.pop_front()?;
        let queue = self.queues.get_mut(&tenant)?;
        let item = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&tenant);
        } else {
            self.ring.push_back(tenant);
        }
        self.len -= 1;
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latecomer_waits_for_one_item_of_each_other_tenant() {
        let mut queue = RoundRobin::default();
        (1..=4).for_each(|item| queue.push('a', item));
        assert_eq!(queue.pop(), Some(1));
        [10, 11].into_iter().for_each(|item| queue.push('b', item));
        assert_eq!(queue.len(), 5);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop())), [2, 10, 3, 11, 4]);
        assert!(queue.is_empty() && queue.queues.is_empty());
    }
}
