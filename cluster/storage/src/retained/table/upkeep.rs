//! Records that leave a table without a write: expired messages, old tombstones, and outdated copies.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::BrokerId;
use rookery_base::limits;

use super::{CHANGES_AT_ONCE, Table, Topics, Totals};
use crate::retained::scan::topic;
use crate::retained::slot::{Content, Slot};
use crate::retained::tree::Summary;

/// Times of arrival, in milliseconds. Unlike the monotonic clock, they go on rising after a snapshot is loaded.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Arrivals {
    /// The latest one so far.
    pub last: u64,
    /// The latest one of the snapshot. Its records count as having arrived at `loaded`.
    pub base: u64,
    pub loaded: Moment,
}

impl Arrivals {
    /// Rounds up, so that no tombstone seems older than it is.
    pub fn stamp(&mut self, now: Moment) -> u64 {
        let arrived = self.base + now.since(self.loaded).as_nanos().div_ceil(1_000_000) as u64;
        self.last = self.last.max(arrived);
        arrived
    }

    fn moment(self, arrived: u64) -> Moment {
        self.loaded + Duration::from_millis(arrived.saturating_sub(self.base))
    }
}

impl Table {
    fn find(&self, most: usize, wanted: impl Fn(Summary) -> bool) -> Vec<(BrokerId, String, Slot)> {
        let (mut all, mut found) = (Vec::new(), Vec::new());
        for (broker, topics) in &self.brokers {
            topics.tree.find(&wanted, most - all.len(), &mut found);
            all.extend(found.drain(..).map(|(key, slot)| (*broker, topic(&key), slot)));
        }
        all
    }

    /// Replaces some of the expired messages by tombstones. Gives their number.
    pub fn expire(&mut self, now: Moment, cluster: UnixMillis) -> usize {
        let expired = self.find(CHANGES_AT_ONCE, |records| records.expires <= cluster.0);
        let content = Content::Tombstone { arrived: self.arrivals.stamp(now) };
        for (broker, topic, slot) in &expired {
            self.update(*broker, topic, |_| Some(Slot { content, ..*slot }));
        }
        expired.len()
    }

    /// Removes some of the tombstones that arrived before `since`, when no other member had a message that they delete.
    /// Very old tombstones are removed in any case: a member that was away for so long copies everything again.
    /// `cluster` is the cluster's time. Gives their number.
    pub fn forget_tombstones(&mut self, since: Option<Moment>, now: Moment, cluster: UnixMillis) -> usize {
        let is_obsolete = |records: Summary| {
            let arrived = self.arrivals.moment(records.arrived);
            let (here, age) = (now.since(arrived), Duration::from_millis(cluster.0.saturating_sub(records.deleted)));
            here >= limits::TOMBSTONE_LEAST && since.is_some_and(|since| arrived < since)
                || here.max(age) >= limits::TOMBSTONE_MOST
        };
        let obsolete = self.find(CHANGES_AT_ONCE, |records| records.arrived != u64::MAX && is_obsolete(records));
        for (broker, topic, _) in &obsolete {
            self.update(*broker, topic, |_| None);
        }
        obsolete.len()
    }

    /// Deletes all records that did not arrive with their publishes, and gives them. Only the others cost time.
    pub(in crate::retained) fn forget_copied(&mut self) -> Vec<Arc<Topics>> {
        let published = self.find(usize::MAX, |records| records.epoch == self.epoch);
        let before = std::mem::take(&mut self.brokers);
        for (broker, topics) in &before {
            self.resize(*broker, topics.totals, Totals::default());
        }
        for (broker, topic, slot) in published {
            self.update(broker, &topic, |_| Some(slot));
        }
        self.unwritten.keep_published(self.epoch);
        before.into_values().collect()
    }

    /// Treats all records as if they had been read from the disk.
    pub fn mark_copied(&mut self) {
        self.epoch += 1;
    }
}
