//! Notices a disk that hangs. The node still serves clients then, because the other replicas of each shard make a
//! majority. But the cluster bears one failure less.

use std::time::Duration;

use rookery_cluster::clock::Moment;
use rookery_cluster::log::SegmentLogStats;

/// A disk hangs if it has work and finishes none of it for this long.
const HANGS_AFTER: Duration = Duration::from_secs(5);

/// Follows the progress of the shards' log.
#[derive(Default)]
pub(super) struct DiskWatch {
    /// While the log is busy: its number of batches, and since when it has had that.
    busy: Option<(u64, Moment)>,
    hangs: bool,
}

impl DiskWatch {
    /// Takes the present counters. Returns whether [`DiskWatch::hangs`] has changed.
    pub fn update(&mut self, now: Moment, log: &SegmentLogStats) -> bool {
        let same = self.busy.filter(|(batches, _)| *batches == log.batches);
        self.busy = log.is_busy.then(|| same.unwrap_or((log.batches, now)));
        let hangs = self.busy.is_some_and(|(_, since)| now.since(since) >= HANGS_AFTER);
        hangs != std::mem::replace(&mut self.hangs, hangs)
    }

    pub fn hangs(&self) -> bool {
        self.hangs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_hangs_only_while_it_has_work_and_finishes_none() {
        let (mut watch, mut now) = (DiskWatch::default(), Moment::default());
        let looks = [(1, false), (1, false), (1, true), (2, true), (2, true), (2, true), (3, true)];
        let seen = looks.map(|(batches, is_busy)| {
            now = now + HANGS_AFTER;
            let changed = watch.update(now, &SegmentLogStats { batches, is_busy, ..SegmentLogStats::default() });
            changed.then_some(watch.hangs())
        });
        assert_eq!(seen, [None, None, None, None, Some(true), None, Some(false)]);
    }
}
