//! The timeouts of a group.

use std::time::Duration;

use rookery_base::limits::{META_NODE_HEARTBEAT, SHARD_NODE_HEARTBEAT};

/// The times of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// A follower that trusts no leader stands for election after this and a random time, at most the difference to
    /// `election_max`.
    pub(crate) election_min: Duration,
    /// How long a follower trusts a leader that it does not hear.
    pub(crate) election_max: Duration,
}

impl Times {
    /// A leader that no majority has answered for this long gives up.
    pub(super) fn alone(&self) -> Duration {
        self.election_min + self.election_max
    }

    /// A leader that has handed its group over waits this long for a successor. That is enough for the followers to
    /// hear of it and to hold an election, if the longest round trip is `far`.
    pub(super) fn succession(&self, far: Duration) -> Duration {
        2 * self.election_max + 3 * far
    }

    /// Between two node heartbeats of the leader. Followers trust it for longer than three of them take.
    pub(super) fn node_heartbeat(&self) -> Duration {
        if 3 * SHARD_NODE_HEARTBEAT < self.election_max { SHARD_NODE_HEARTBEAT } else { META_NODE_HEARTBEAT }
    }
}
