//! PURE. Whether a shard's queues have changed enough to be worth a snapshot, which writes all its sessions.

/// Each period in which finished messages take up space counts as so many finished bytes. So their space is freed in
/// the end, and a quiet shard writes no more than this in a period, however large it is.
const PERIOD_BYTES: u64 = 256 << 10;
/// New messages are worth a snapshot when they have taken so many times its size in memory. With less, a large shard spends
/// much of its CPU time on snapshots. With more, a start has more entries to apply.
const ADDED_FACTOR: u64 = 3;

/// What has happened to a shard's messages since its last snapshot, in bytes.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// The size of that snapshot.
    snapshot: u64,
    /// Memory that was freed by writing files.
    flushed: u64,
    finished: u64,
    /// Finished before that snapshot was saved. It may have begun earlier, and then still needs these messages.
    finished_before: u64,
    /// See [`PERIOD_BYTES`].
    waited: u64,
}

impl Changes {
    pub(super) fn snapshot_saved(&mut self, bytes: usize) {
        *self = Self { snapshot: bytes as u64, finished_before: self.finished, ..Self::default() };
    }

    pub(super) fn flushed(&mut self, bytes: usize) {
        self.flushed += bytes as u64;
    }

    pub(super) fn finished(&mut self, bytes: u64) {
        self.finished = self.finished.saturating_add(bytes);
    }

    /// Whether the new messages, of which `in_memory` bytes are in no file yet, are worth a snapshot.
    pub(super) fn has_added_enough(&self, in_memory: usize) -> bool {
        self.flushed + in_memory as u64 >= ADDED_FACTOR * self.snapshot
    }

    /// Whether a snapshot may free disk space.
    pub(super) fn has_finished(&self) -> bool {
        self.finished > 0 || self.finished_before > 0
    }

    /// Counts a period in which finished messages took up space. Returns whether they are worth a snapshot now.
    pub(super) fn count_period(&mut self) -> bool {
        self.waited += PERIOD_BYTES;
        self.finished.saturating_add(self.finished_before).saturating_add(self.waited) >= self.snapshot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: usize = 20 * PERIOD_BYTES as usize;

    fn after_snapshot(bytes: usize) -> Changes {
        let mut changes = Changes::default();
        changes.snapshot_saved(bytes);
        changes
    }

    #[test]
    fn new_messages_count_in_memory_and_in_files() {
        let mut changes = after_snapshot(1000);
        changes.flushed(2600);
        assert_eq!([399, 400].map(|bytes| changes.has_added_enough(bytes)), [false, true]);
        changes.snapshot_saved(1000);
        assert!(!changes.has_added_enough(2999));
    }

    #[test]
    fn a_larger_shard_waits_longer_to_free_a_little_space() {
        let periods = |snapshot, finished| {
            let mut changes = after_snapshot(snapshot);
            changes.finished(finished);
            (1..100).find(|_| changes.count_period())
        };
        assert_eq!([periods(1000, 1), periods(LARGE, 1), periods(LARGE, LARGE as u64)], [1, 20, 1].map(Some));
    }

    #[test]
    fn messages_that_finish_while_a_snapshot_is_written_count_for_the_next_one() {
        let mut changes = after_snapshot(LARGE);
        changes.finished(LARGE as u64);
        changes.snapshot_saved(LARGE);
        assert!(changes.has_finished() && changes.count_period());
        changes.snapshot_saved(LARGE);
        assert!(!changes.has_finished());
    }
}
