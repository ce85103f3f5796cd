//! The retained messages for a new subscription, on their way through the session's queue. A newer message of the same topic
//! may reach the client first. The stored copy is then left out, so the client ends with the newest one.

use std::collections::BTreeMap;

use rookery_cluster::topics::name_hash;

/// Most topics that are remembered.
const TOPICS: usize = 4096;
/// Stands for the time of a message that did not pass the queue. This node's store has it before its clients do.
const DIRECT: u64 = u64::MAX;

/// The stored copies of one connection.
#[derive(Debug, Default)]
pub struct StoredCopies {
    /// Whether the shard has yet to commit the last page.
    pub awaits_commit: bool,
    /// How many were sent to the shard, and have not come back.
    under_way: usize,
    /// The hybrid times of the newest retained publishes that the client has got meanwhile, by the hashes of their topics.
    newest: BTreeMap<u64, u64>,
}

impl StoredCopies {
    /// A copy was read from the store, and goes to the shard.
    pub fn send(&mut self, topic: &str) {
        self.under_way += 1;
        if self.newest.get(&name_hash(topic)) == Some(&DIRECT) {
            self.newest.remove(&name_hash(topic));
        }
    }

    /// The client gets a retained publish. `time` is `None` if it did not pass the queue. `is_reading`: further copies may
    /// be read from the store.
    pub fn note_publish(&mut self, topic: &str, time: Option<u64>, is_reading: bool) {
        if self.under_way == 0 && !is_reading {
            self.newest.clear();
        } else if self.newest.len() < TOPICS {
            let newest = self.newest.entry(name_hash(topic)).or_default();
            *newest = time.unwrap_or(DIRECT).max(*newest);
        }
    }

    /// A copy has come back. Returns whether the client has a newer message of its topic.
    pub(super) fn is_outdated(&mut self, topic: &str, time: Option<u64>) -> bool {
        self.under_way = self.under_way.saturating_sub(1);
        self.newest.get(&name_hash(topic)).is_some_and(|newest| Some(*newest) > time)
    }
}
