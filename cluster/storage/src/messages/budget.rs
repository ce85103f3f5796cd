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
}

impl Budget {
    /// A budget of so many bytes.
    pub fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self { bytes, used: AtomicUsize::new(0), users: AtomicUsize::new(0) })
    }

    /// Bytes in use.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

/// What one shard uses of a [`Budget`].
#[derive(Debug)]
pub(super) struct Share {
    budget: Arc<Budget>,
    used: usize,
}

impl Share {
    pub(super) fn new(budget: Arc<Budget>) -> Self {
        Self { budget, used: 0 }
    }

    pub(super) fn set(&mut self, used: usize) {
        let before = std::mem::replace(&mut self.used, used);
        // Additions wrap, so they also subtract.
        self.budget.used.fetch_add(used.wrapping_sub(before), Ordering::Relaxed);
        self.budget.users.fetch_add(usize::from(used > 0).wrapping_sub(usize::from(before > 0)), Ordering::Relaxed);
    }

    /// Whether the shard should write a file soon.
    pub(super) fn is_large(&self) -> bool {
        self.exceeds(SHARD_BYTES / 2, self.budget.bytes)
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
}
