//! PURE. Where a group's log may be purged, by the bytes of its entries.

use std::collections::VecDeque;

/// A follower may keep the leader from purging the log of this many snapshots. Then it gets a snapshot instead.
const PINNED_SNAPSHOTS: u64 = 8;
/// The number of marks between two snapshots.
const MARKS: u64 = 64;

/// What to do with the log once a snapshot is saved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Purge {
    /// The entries up to this one may go.
    pub(crate) upto: Option<u64>,
    /// The log is too long while it has this entry. Never later than `upto`.
    pub(crate) overdue: Option<u64>,
}

impl Purge {
    /// Whether a follower that needs the entry `first` gets a snapshot instead. openraft purges all or nothing, so one
    /// that stays just behind `upto` would let the log grow for ever. `purged` is how far the log really is purged.
    pub(crate) fn cuts_off(self, first: u64, purged: impl FnOnce() -> Option<u64>) -> bool {
        Some(first) <= self.upto && purged() < self.overdue
    }
}

/// The sizes of the applied entries, roughly.
#[derive(Debug)]
pub(crate) struct LogSizes {
    snapshot_bytes: u64,
    /// See [`LogSizes::set_state_bytes`].
    state_bytes: u64,
    kept_bytes: u64,
    /// Bytes of all entries so far, and at the last snapshot.
    total: u64,
    at_snapshot: u64,
    last: Option<u64>,
    /// Some indexes, each with `total` after its entry.
    marks: VecDeque<(u64, u64)>,
    /// The entry at which the state was restored. The sizes up to it are not known.
    restored: Option<u64>,
}

impl LogSizes {
    /// A snapshot is due after `snapshot_bytes`, and `kept_bytes` stay behind it.
    pub(crate) fn new(snapshot_bytes: u64, kept_bytes: u64) -> Self {
        Self {
            snapshot_bytes,
            kept_bytes,
            state_bytes: 0,
            total: 0,
            at_snapshot: 0,
            last: None,
            marks: VecDeque::new(),
            restored: None,
        }
    }

    /// The last snapshot has this size. The next one is due only when as much log follows it, so that the snapshots of a
    /// large state cost no more than its log.
    pub(crate) fn set_state_bytes(&mut self, bytes: usize) {
        self.state_bytes = bytes as u64;
    }

    /// Bytes of log between two snapshots.
    fn interval(&self) -> u64 {
        self.snapshot_bytes.max(self.state_bytes)
    }

    /// Counts an applied entry.
    pub(crate) fn add(&mut self, index: u64, bytes: u64) {
        (self.total, self.last) = (self.total + bytes, Some(index));
        if self.total - self.marks.back().map_or(0, |(_, total)| *total) >= self.interval() / MARKS {
            self.marks.push_back((index, self.total));
        }
        if self.marks.len() as u64 > 2 * PINNED_SNAPSHOTS * MARKS {
            self.marks.pop_front();
        }
    }

    /// The state is now that of a snapshot up to `index`.
    pub(crate) fn restored(&mut self, index: Option<u64>) {
        *self = Self { restored: index, last: index, ..Self::new(self.snapshot_bytes, self.kept_bytes) };
    }

    /// Whether a snapshot is due.
    pub(crate) fn is_due(&self) -> bool {
        self.total - self.at_snapshot >= self.interval()
    }

    /// A snapshot of all entries so far begins.
    pub(crate) fn snapshot(&mut self) -> Purge {
        self.at_snapshot = self.total;
        let pinned = self.kept_bytes.saturating_add(self.interval().saturating_mul(PINNED_SNAPSHOTS));
        Purge { upto: self.followed_by(self.kept_bytes).or(self.restored), overdue: self.followed_by(pinned) }
    }

    /// The last known entry that at least `bytes` follow.
    fn followed_by(&self, bytes: u64) -> Option<u64> {
        let mut known = self.last.map(|last| (last, self.total)).into_iter().chain(self.marks.iter().rev().copied());
        known.find(|(_, total)| self.total - total >= bytes).map(|(index, _)| index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(entries: std::ops::RangeInclusive<u64>, bytes: u64, sizes: &mut LogSizes) -> (Option<u64>, Option<u64>) {
        entries.for_each(|index| sizes.add(index, bytes));
        let Purge { upto, overdue } = sizes.snapshot();
        (upto, overdue)
    }

    #[test]
    fn bytes_decide_what_stays_behind_a_snapshot() {
        let sizes = &mut LogSizes::new(6400, 1000);
        assert_eq!(after(1..=9, 100, sizes), (None, None));
        assert_eq!(after(10..=64, 100, sizes), (Some(54), None));
        assert_eq!(after(65..=66, 3200, sizes), (Some(65), None));
        assert_eq!(after(67..=10_066, 10, sizes), (Some(9966), Some(4846)));
        assert!(sizes.marks.len() as u64 <= 2 * PINNED_SNAPSHOTS * MARKS);
        assert_eq!(after(1..=3, 1, &mut LogSizes::new(6400, 0)), (Some(3), None));
    }

    #[test]
    fn a_follower_is_cut_off_by_the_length_of_the_log_and_not_by_its_lag() {
        let purge = Purge { upto: Some(100), overdue: Some(20) };
        assert!(!purge.cuts_off(21, || Some(20)) && !purge.cuts_off(101, || None));
        assert!(purge.cuts_off(100, || Some(19)));
    }

    /// Otherwise a node that restarts often would never purge.
    #[test]
    fn what_lies_before_a_restart_goes_with_the_next_snapshot() {
        let sizes = &mut LogSizes::new(6400, 1000);
        sizes.restored(Some(70));
        assert_eq!(after(71..=72, 100, sizes), (Some(70), None));
    }

    #[test]
    fn a_large_state_has_more_log_between_snapshots_and_for_slow_followers() {
        let sizes = &mut LogSizes::new(100, 0);
        sizes.set_state_bytes(6400);
        sizes.add(1, 6399);
        assert!(!sizes.is_due());
        sizes.add(2, 1);
        assert!(sizes.is_due());
        assert_eq!(after(3..=1000, 100, sizes), (Some(1000), Some(1000 - 64 * PINNED_SNAPSHOTS)));
    }

    #[test]
    fn a_snapshot_is_due_until_one_begins() {
        let mut sizes = LogSizes::new(100, 0);
        sizes.add(1, 99);
        assert!(!sizes.is_due());
        sizes.add(2, 1);
        assert!(sizes.is_due());
        sizes.snapshot();
        assert!(!sizes.is_due());
    }
}
