//! Notices a disk that hangs. The node still serves clients then, because the other replicas of each shard make a
//! majority. But the cluster bears one failure less.

use rookery_storage::log::SegmentLogStats;

/// A disk hangs if so many looks in a row find it busy with the same batch. Looks count and not seconds, because the
/// whole process may have been paused.
const LOOKS: u32 = 4;

/// Follows the progress of the shards' log.
#[derive(Default)]
pub struct DiskWatch {
    batches: u64,
    /// Looks in a row that have found the log busy after this number of batches.
    busy: u32,
}

impl DiskWatch {
    /// Takes the present counters. Returns whether [`DiskWatch::hangs`] has changed.
    pub fn look(&mut self, log: &SegmentLogStats) -> bool {
        let (hung, before) = (self.hangs(), if log.batches == self.batches { self.busy } else { 0 });
        *self = Self { batches: log.batches, busy: if log.is_busy { before.saturating_add(1) } else { 0 } };
        hung != self.hangs()
    }

    pub fn hangs(&self) -> bool {
        self.busy >= LOOKS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_hangs_only_while_it_has_work_and_finishes_none() {
        let mut watch = DiskWatch::default();
        let mut changes = |batches, is_busy, looks| {
            let log = SegmentLogStats { batches, is_busy, ..SegmentLogStats::default() };
            ((0..looks).filter(|_| watch.look(&log)).count(), watch.hangs())
        };
        assert_eq!(changes(1, false, 10), (0, false));
        assert_eq!([1, 2, 3].map(|batches| changes(batches, true, LOOKS - 1)), [(0, false); 3]);
        assert_eq!(changes(3, true, 10), (1, true));
        assert_eq!(changes(4, true, 1), (1, false));
    }
}
