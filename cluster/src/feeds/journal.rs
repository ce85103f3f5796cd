//! PURE. The latest changes of a shard's filters. Every replica keeps them, so a new leader too can tell a node only what it
//! has missed.

use std::collections::VecDeque;

use rookery_shard::FilterChange;

/// Older changes are forgotten. A node that has missed them gets all filters.
const MOST_BYTES: usize = 512 << 10;

#[derive(Debug, Default)]
pub(super) struct Journal {
    /// The version before the first change. Each change makes the next version.
    start: u64,
    changes: VecDeque<FilterChange>,
    bytes: usize,
}

impl Journal {
    /// `change` has made this version.
    pub(super) fn push(&mut self, version: u64, change: FilterChange) {
        let before = version.wrapping_sub(1);
        if before != self.start.wrapping_add(self.changes.len() as u64) {
            // A snapshot has replaced the state.
            *self = Self { start: before, ..Self::default() };
        }
        self.bytes += bytes_of(&change);
        self.changes.push_back(change);
        while self.bytes > MOST_BYTES
            && let Some(oldest) = self.changes.pop_front()
        {
            (self.start, self.bytes) = (self.start.wrapping_add(1), self.bytes - bytes_of(&oldest));
        }
    }

    /// The changes from one version to another, if all are known.
    pub(super) fn between(&self, earlier: u64, later: u64) -> Option<Vec<FilterChange>> {
        if earlier == later {
            return Some(Vec::new());
        }
        let index = |version: u64| usize::try_from(version.checked_sub(self.start)?).ok();
        let (from, to) = (index(earlier)?, index(later)?);
        (from < to && to <= self.changes.len()).then(|| self.changes.range(from..to).cloned().collect())
    }
}

fn bytes_of(((_, filter, _), _): &FilterChange) -> usize {
    size_of::<FilterChange>() + filter.len()
}
