//! Adds up the bytes that all workers of a node buffer for each broker, and decides which brokers have reached a limit
//! (R19).
//!
//! A worker reports a change of `limits::ACCOUNT_STEP_BYTES` or more after the turn that caused it, and all changes at
//! each tick. So a message takes no lock. In between, the sum may lack up to one step for each worker and broker, and
//! the bytes of the current turn.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_base::ids::{BrokerId, WorkerId};
use rookery_base::limits::ACCOUNT_STEP_BYTES;

use super::bodies::Bodies;
use super::budgets::Fill;
use super::core::{MemoryLimit, Usage};

/// The sums, shared by the workers of one incarnation.
#[derive(Debug)]
pub struct Accountant {
    /// Bytes that the node may buffer for all brokers together.
    most: usize,
    /// The total of this accountant and its siblings.
    of_node: Arc<AtomicUsize>,
    books: Mutex<Books>,
    /// Shared with its siblings.
    pub(crate) bodies: Bodies,
}

#[derive(Debug, Default)]
struct Books {
    total: usize,
    brokers: BTreeMap<BrokerId, Book>,
}

#[derive(Debug, Default)]
struct Book {
    bytes: usize,
    /// Bytes by worker, without zeros.
    workers: BTreeMap<WorkerId, usize>,
    /// The broker's own limit, as last reported.
    budget: usize,
}

impl Accountant {
    /// For a node that may buffer `most` bytes.
    pub fn new(most: usize) -> Self {
        Self { most, of_node: Arc::default(), books: Mutex::default(), bodies: Bodies::new(most) }
    }

    /// The bytes that its workers together may take for their caches of matches, beside the buffers.
    pub fn cache_bytes(&self) -> usize {
        self.most / 4
    }

    /// An empty accountant for other workers of the same node. Both count towards one limit.
    #[must_use]
    pub fn sibling(&self) -> Self {
        Self { most: self.most, of_node: self.of_node.clone(), books: Mutex::default(), bodies: self.bodies.clone() }
    }

    /// Takes a worker's report. Returns the limit that the broker has reached, if any. On the node's bytes, a broker
    /// reaches its limit when it uses more than are left for all others. It may always use one step.
    pub fn report(&self, worker: WorkerId, usage: Usage) -> Option<MemoryLimit> {
        let mut books = self.books.lock();
        let book = books.brokers.entry(usage.broker).or_default();
        let before = match usage.bytes {
            0 => book.workers.remove(&worker),
            bytes => book.workers.insert(worker, bytes),
        };
        let before = before.unwrap_or_default();
        book.bytes = book.bytes + usage.bytes - before;
        book.budget = usage.budget;
        let bytes = book.bytes;
        if bytes == 0 {
            books.brokers.remove(&usage.broker);
        }
        books.total = books.total + usage.bytes - before;
        let of_node =
            self.of_node.fetch_add(usage.bytes.wrapping_sub(before), Ordering::Relaxed) + usage.bytes - before;
        let left = self.most.saturating_sub(of_node).max(ACCOUNT_STEP_BYTES);
        if bytes > usage.budget {
            return Some(MemoryLimit::Broker);
        }
        (bytes > left).then_some(MemoryLimit::Node)
    }

    /// Bytes of all brokers.
    pub fn total(&self) -> usize {
        self.books.lock().total
    }

    /// Bytes of the large bodies on the node. [`Accountant::total`] counts a body for each client, and this counts it once.
    pub fn body_bytes(&self) -> usize {
        self.bodies.total()
    }

    /// How full the budget for waiting messages is.
    pub fn fill(&self) -> Fill {
        let used = self.of_node.load(Ordering::Relaxed);
        let books = self.books.lock();
        let large = books.brokers.iter().filter(|(_, book)| book.bytes >= ACCOUNT_STEP_BYTES);
        let largest = large.max_by_key(|(_, book)| book.bytes);
        let is_exhausted =
            largest.is_some_and(|(_, book)| book.bytes > book.budget.min(self.most.saturating_sub(used)));
        let largest = largest.map(|(broker, book)| (*broker, book.bytes));
        Fill { part: "buffer", used, most: self.most, largest, is_exhausted }
    }

    /// The brokers that buffer `ACCOUNT_STEP_BYTES` or more, with their bytes. The node's limit bounds how many there
    /// can be.
    pub fn large(&self) -> Vec<(BrokerId, usize)> {
        let books = self.books.lock();
        let large = books.brokers.iter().filter(|(_, book)| book.bytes >= ACCOUNT_STEP_BYTES);
        large.map(|(broker, book)| (*broker, book.bytes)).collect()
    }
}

impl Drop for Accountant {
    fn drop(&mut self) {
        self.of_node.fetch_sub(self.books.get_mut().total, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn usage(broker: u128, mib: usize) -> Usage {
        Usage { broker: BrokerId(broker), bytes: mib * MIB, budget: 40 * MIB }
    }

    #[test]
    fn a_brokers_budget_holds_over_all_workers() {
        let accountant = Accountant::new(1000 * MIB);
        assert_eq!(accountant.report(WorkerId(0), usage(1, 30)), None);
        assert_eq!(accountant.report(WorkerId(1), usage(1, 11)), Some(MemoryLimit::Broker));
        assert_eq!(accountant.report(WorkerId(0), usage(1, 20)), None);
        assert_eq!((accountant.total(), accountant.large()), (31 * MIB, vec![(BrokerId(1), 31 * MIB)]));
    }

    #[test]
    fn siblings_share_the_limit_of_the_node_until_one_ends() {
        let one = Accountant::new(50 * MIB);
        let other = one.sibling();
        assert_eq!(other.report(WorkerId(0), usage(1, 25)), None);
        assert_eq!(one.report(WorkerId(0), usage(2, 20)), Some(MemoryLimit::Node));
        drop(other);
        assert_eq!(one.report(WorkerId(0), usage(2, 20)), None);
    }

    #[test]
    fn a_full_node_refuses_whoever_fills_it_and_not_the_others() {
        let accountant = Accountant::new(50 * MIB);
        assert_eq!(accountant.report(WorkerId(0), usage(1, 25)), None);
        assert!(!accountant.fill().is_exhausted);
        assert_eq!(accountant.report(WorkerId(0), usage(1, 26)), Some(MemoryLimit::Node));
        assert_eq!((accountant.fill().is_exhausted, accountant.fill().largest), (true, Some((BrokerId(1), 26 * MIB))));
        assert_eq!(accountant.report(WorkerId(1), usage(2, 10)), None);
        assert_eq!(accountant.report(WorkerId(0), usage(3, 14)), Some(MemoryLimit::Node));
        assert_eq!(accountant.report(WorkerId(1), usage(4, 1)), None, "a step is everybody's");
        for (worker, broker) in [(0, 1), (1, 2), (0, 3), (1, 4)] {
            accountant.report(WorkerId(worker), usage(broker, 0));
        }
        assert_eq!((accountant.total(), accountant.large()), (0, vec![]));
    }
}
