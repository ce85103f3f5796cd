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
}

impl Progress {
    pub fn after(earlier: MoveProgress) -> Self {
        Self { obstacle: earlier.obstacle.clone(), earlier, staged: BTreeMap::new() }
    }

    pub fn set_staged(&mut self, route: (GroupId, GroupId), size: StagedSize) {
        if self.staged.insert(route, size).is_some_and(|earlier| earlier != size) {
            self.obstacle.clear();
        }
    }

    /// Returns whether it is another than before.
    pub fn set_obstacle(&mut self, obstacle: &str) -> bool {
        let earlier = std::mem::replace(&mut self.obstacle, prefix(obstacle, MAX_OBSTACLE_BYTES).to_owned());
        earlier != self.obstacle
    }

    /// The counts do not fall while a new coordinator finds out what the shards have.
    pub fn report(&self, retained: u64) -> MoveProgress {
        MoveProgress {
            sessions: self.earlier.sessions.max(self.staged.values().map(|size| size.sessions).sum()),
            messages: self.earlier.messages.max(self.staged.values().map(|size| size.messages).sum()),
            retained: self.earlier.retained.max(retained),
            obstacle: self.obstacle.clone(),
        }
    }
}
