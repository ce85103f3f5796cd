//! The retained messages for a new subscription, on their way through the session's queue. A newer message of the same topic
//! may reach the client first. The stored copy is then left out, so the client ends with the newest one.

use std::collections::BTreeMap;

use rookery_base::topics::name_hash;

/// At least so many of the latest topics are remembered, and at most twice as many. A read may take minutes, but only
/// recent publishes can be newer than a copy.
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
    /// When the first map is full, it replaces the second.
    newest: [BTreeMap<u64, u64>; 2],
}

impl StoredCopies {
    /// A copy was read from the store, and goes to the shard.
    pub fn send(&mut self, topic: &str) {
        self.under_way += 1;
        let hash = name_hash(topic);
        for newest in self.newest.iter_mut().filter(|newest| newest.get(&hash) == Some(&DIRECT)) {
            newest.remove(&hash);
        }
    }

    /// The client gets a retained publish. `time` is `None` if it did not pass the queue. `is_reading`: further copies may
    /// be read from the store.
    pub fn note_publish(&mut self, topic: &str, time: Option<u64>, is_reading: bool) {
        if self.under_way == 0 && !is_reading {
            return self.forget_publishes();
        }
        if self.newest[0].len() >= TOPICS {
            self.newest[1] = std::mem::take(&mut self.newest[0]);
        }
        let newest = self.newest[0].entry(name_hash(topic)).or_default();
        *newest = time.unwrap_or(DIRECT).max(*newest);
    }

    /// About the memory of the publishes that it remembers.
    pub(super) fn bytes(&self) -> usize {
        (self.newest[0].len() + self.newest[1].len()) * 2 * size_of::<(u64, u64)>()
    }

    /// No further copies are read from the store. Once all have come back, no publish can outdate one.
    pub fn forget_publishes(&mut self) {
        if self.under_way == 0 {
            self.newest = Default::default();
        }
    }

    /// A copy has come back. Returns whether the client has a newer message of its topic.
    pub(super) fn is_outdated(&mut self, topic: &str, time: Option<u64>) -> bool {
        self.under_way = self.under_way.saturating_sub(1);
        self.newest.iter().filter_map(|newest| newest.get(&name_hash(topic))).any(|newest| Some(*newest) > time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_publish_outdates_its_copy_however_long_the_read_has_taken() {
        let mut copies = StoredCopies::default();
        for topic in (0..3 * TOPICS).map(|number| number.to_string()) {
            copies.send(&topic);
            for published in [topic.as_str(), "other"] {
                copies.note_publish(published, Some(2), true);
            }
            assert!(copies.is_outdated(&topic, Some(1)), "{topic}");
        }
        assert!(copies.newest.iter().all(|newest| newest.len() <= TOPICS));
    }
}
