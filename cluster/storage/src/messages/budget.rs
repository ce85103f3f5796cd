//! The memory that the recent messages of all shards of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The recent messages of one shard never take much more than this. That bounds a file, which is made in memory.
const SHARD_BYTES: usize = 32 << 20;

/// Bytes for recent messages. Beyond them, shards write files; beyond twice as many, they wait for the disk.
#[derive(Debug)]
pub struct Budget {
    bytes: usize,
    used: AtomicUsize,
    /// Shards that use some.
    users: AtomicUsize,
    /// Shards that have asked for a file, and wait for it.
    freeing: AtomicUsize,
}

impl Budget {
    /// A budget of so many bytes.
    pub fn new(bytes: usize) -> Arc<Self> {
        let (used, users, freeing) = Default::default();
        Arc::new(Self { bytes, used, users, freeing })
    }

    /// Bytes in use.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Below this memory use, only one shard at a time writes a file.
    fn with_slack(&self) -> usize {
        self.bytes + self.bytes / 2
    }
}

/// What one shard uses of a [`Budget`].
#[derive(Debug)]
pub(super) struct Share {
    budget: Arc<Budget>,
    used: usize,
    /// Whether it counts in `Budget::freeing`.
    is_freeing: bool,
}

impl Share {
    pub(super) fn new(budget: Arc<Budget>) -> Self {
        Self { budget, used: 0, is_freeing: false }
    }

    pub(super) fn set(&mut self, used: usize) {
        let before = std::mem::replace(&mut self.used, used);
        // Additions wrap, so they also subtract.
        self.budget.used.fetch_add(used.wrapping_sub(before), Ordering::Relaxed);
        self.budget.users.fetch_add(usize::from(used > 0).wrapping_sub(usize::from(before > 0)), Ordering::Relaxed);
    }

    /// Whether the shard should write a file soon.
    ///
    /// Shards fill up at the same rate. If all wrote their files at once, commits would lack CPU time and disk for seconds.
    /// So only one shard writes at a time, unless memory use exceeds 150% of the budget.
    pub(super) fn is_large(&self) -> bool {
        let is_behind_another = !self.is_freeing && self.budget.freeing.load(Ordering::Relaxed) > 0;
        self.exceeds(SHARD_BYTES / 2, if is_behind_another { self.budget.with_slack() } else { self.budget.bytes })
    }

    /// Notes whether the shard waits for a snapshot or a flush to free its memory. Returns whether it did before.
    pub(super) fn set_freeing(&mut self, is_freeing: bool) -> bool {
        let before = std::mem::replace(&mut self.is_freeing, is_freeing);
        self.budget.freeing.fetch_add(usize::from(is_freeing).wrapping_sub(before.into()), Ordering::Relaxed);
        before
    }

    /// Whether the shard alone frees its memory, and no shard is about to wait for that.
    pub(super) fn has_time(&self) -> bool {
        let is_alone = self.is_freeing && self.budget.freeing.load(Ordering::Relaxed) == 1;
        is_alone && self.used <= SHARD_BYTES / 4 * 3 && self.budget.used() <= self.budget.with_slack()
    }

    /// Bytes that all shards use.
    pub(super) fn used_by_all(&self) -> usize {
        self.budget.used()
    }

    /// Whether the shard must write a file before it applies more.
    pub(super) fn is_full(&self) -> bool {
        self.exceeds(SHARD_BYTES, 2 * self.budget.bytes)
    }

    /// Whether it uses more than `alone`, or all use more than `together` and it uses more than an even share of that.
    fn exceeds(&self, alone: usize, together: usize) -> bool {
        let (all, users) = (self.budget.used(), self.budget.users.load(Ordering::Relaxed));
        self.used > alone || all > together && self.used * users > together
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set(0);
        self.set_freeing(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_larger_users_pay_for_an_exceeded_budget() {
        let budget = Budget::new(100);
        let [mut large, mut small, _idle] = [(); 3].map(|()| Share::new(budget.clone()));
        large.set(90);
        assert!(!large.is_large());
        small.set(20);
        assert_eq!((large.is_large(), large.is_full(), small.is_large()), (true, false, false));
        large.set(181);
        assert_eq!((large.is_full(), small.is_full()), (true, false));
        drop(large);
        assert_eq!(budget.used(), 20);
    }

    #[test]
    fn shards_that_fill_up_together_write_their_files_one_by_one() {
        let budget = Budget::new(100);
        let [mut first, mut second, mut third] = [(); 3].map(|()| Share::new(budget.clone()));
        [&mut first, &mut second, &mut third].into_iter().for_each(|share| share.set(40));
        assert!(second.is_large() && !first.set_freeing(true));
        assert_eq!((first.is_large(), second.is_large()), (true, false));
        second.set(71);
        assert!(second.is_large(), "the first one takes too long");
        second.set(70);
        drop(first);
        assert!(second.is_large(), "the first one has left");
    }

    #[test]
    fn a_shard_hurries_if_another_one_waits_or_it_is_nearly_full() {
        let budget = Budget::new(1 << 30);
        let [mut first, mut second] = [(); 2].map(|()| Share::new(budget.clone()));
        first.set(SHARD_BYTES / 2 + 1);
        first.set_freeing(true);
        assert!(first.has_time());
        second.set_freeing(true);
        assert!(!first.has_time());
        drop(second);
        first.set(SHARD_BYTES - 1);
        assert!(!first.has_time());
    }
}
