//! The memory that connections may hold outside of their payers' shares, so that small packets and requests take no lock
//! of the node. Half of it is a reserve that lets them pass when a share is used up.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The largest allowance of a connection, bytes.
pub const FREE_BYTES: usize = 8 << 10;
/// The allowance that a connection always has, bytes. It is part of what an idle connection counts for.
pub const OWN_BYTES: usize = 512;
/// The least that all connections of a node get beyond [`OWN_BYTES`].
const LEAST_POOL_BYTES: usize = 4 << 20;

/// What all connections of a node have beyond [`OWN_BYTES`].
#[derive(Debug)]
pub(super) struct Allowances {
    most: usize,
    bytes: AtomicUsize,
}

impl Allowances {
    pub fn new(most: usize) -> Self {
        Self { most: most.max(LEAST_POOL_BYTES), bytes: AtomicUsize::new(0) }
    }

    /// The new allowance of a connection that had `before`, and now holds `held` bytes.
    pub fn resize(&self, before: usize, held: usize) -> usize {
        self.resize_within(self.most / 2, before, held)
    }

    /// The same for a connection whose payer has no room.
    pub fn resize_with_reserve(&self, before: usize, held: usize) -> usize {
        self.resize_within(self.most, before, held)
    }

    fn resize_within(&self, most: usize, before: usize, held: usize) -> usize {
        let wanted = held.min(FREE_BYTES);
        let [had, wants] = [before, wanted].map(|bytes| bytes.saturating_sub(OWN_BYTES));
        let change = |all: usize| Some(all + wants - had).filter(|all| wants < had || *all <= most);
        if wants == had || self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, change).is_ok() {
            wanted
        } else {
            before.max(OWN_BYTES)
        }
    }
}
