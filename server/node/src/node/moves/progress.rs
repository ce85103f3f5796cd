//! Adds up how far a move has come.

use std::collections::BTreeMap;

use rookery_base::ids::GroupId;
use rookery_base::text::prefix;
use rookery_metadata::MoveProgress;
use rookery_shard::StagedSize;

/// Maximum size of an obstacle in the metadata.
const MAX_OBSTACLE_BYTES: usize = 1024;

pub(super) struct Progress {
    /// What earlier phases and coordinators have reported.
    earlier: MoveProgress,
    /// By source and target shard.
    staged: BTreeMap<(GroupId, GroupId), StagedSize>,
    obstacle: String,
    /// The sessions, queued messages and retained messages of the copy at the last report.
    counts: [u64; 3],
    /// Whether an attempt has failed since that report.
    has_failed: bool,
}

impl Progress {
    pub fn after(earlier: MoveProgress) -> Self {
        Self { obstacle: earlier.obstacle.clone(), earlier, staged: BTreeMap::new(), counts: [0; 3], has_failed: false }
    }

    pub fn set_staged(&mut self, route: (GroupId, GroupId), size: StagedSize) {
        self.staged.insert(route, size);
    }

    /// Returns whether it is another than before.
    pub fn set_obstacle(&mut self, obstacle: &str) -> bool {
        self.has_failed = true;
        let earlier = std::mem::replace(&mut self.obstacle, prefix(obstacle, MAX_OBSTACLE_BYTES).to_owned());
        earlier != self.obstacle
    }

    /// The obstacle is cleared if the copy has advanced without a failure since the last report. The counts do not fall
    /// while a new coordinator finds out what the shards have.
    pub fn report(&mut self, retained: u64) -> MoveProgress {
        let sessions: u64 = self.staged.values().map(|size| size.sessions).sum();
        let messages: u64 = self.staged.values().map(|size| size.messages).sum();
        let counts = [sessions, messages, retained];
        if counts != self.counts && !self.has_failed {
            self.obstacle.clear();
        }
        self.counts = counts;
        self.has_failed = false;
        MoveProgress {
            sessions: self.earlier.sessions.max(sessions),
            messages: self.earlier.messages.max(messages),
            retained: self.earlier.retained.max(retained),
            obstacle: self.obstacle.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_obstacle_lasts_until_the_copy_advances_without_a_failure() {
        let mut progress = Progress::after(MoveProgress::default());
        progress.set_obstacle("no leader");
        assert_eq!([1, 1, 2].map(|retained| progress.report(retained).obstacle), ["no leader", "no leader", ""]);
    }
}
