//! Changes a table for records from another cell or from a backup.

use rookery_base::ids::BrokerId;

use super::{CHANGES_AT_ONCE, Table, Totals};
use crate::retained::scan::{key, topic};
use crate::retained::slot::Slot;
use crate::retained::{Range, Record, Stamp};

impl Table {
    /// Stores a message in place of the topic's record, even a later one, and queues it for the disk.
    pub(in crate::retained) fn replace(&mut self, broker: BrokerId, name: &str, record: Record) {
        self.latest = self.latest.max(record.stamp.time);
        let slot = Slot::of(name, &record, 0, 0);
        if self.update(broker, name, |old| old.filter(|old| old.rank() == slot.rank()).or(Some(slot))) {
            self.unwritten.add_replacement(broker, name, slot, record.message);
        }
    }

    /// Erases some of the records in `range` that have no message in the sorted `kept`. Gives their number.
    pub(in crate::retained) fn erase_others(
        &mut self,
        broker: BrokerId,
        range: &Range,
        kept: &[(String, Record)],
    ) -> usize {
        let Some(tree) = self.tree(broker) else { return 0 };
        let is_kept = |ours: &str| {
            let found = kept.binary_search_by(|(name, _)| key(name).as_str().cmp(ours));
            found.is_ok_and(|at| kept[at].1.message.is_some())
        };
        let keys = tree.from(&range.from).map(|(key, _)| key).take_while(|key| range.ends_after(key));
        let others = Vec::from_iter(keys.filter(|key| !is_kept(key)).take(CHANGES_AT_ONCE).map(topic));
        // On disk, an erased record is a tombstone that loses against every write.
        let oldest = Record { stamp: Stamp::default(), expires: None, message: None };
        for name in &others {
            self.update(broker, name, |_| None);
            self.unwritten.add_replacement(broker, name, Slot::of(name, &oldest, 0, 0), None);
        }
        others.len()
    }

    /// Whether the messages among `records` fit into the share of the broker's namespace.
    pub(in crate::retained) fn has_share_for(&self, broker: BrokerId, records: &[(String, Record)]) -> bool {
        let none = Totals::default();
        let mut old = none;
        let mut new = none;
        for (name, record) in records.iter().filter(|(_, record)| record.message.is_some()) {
            old.replace(none, Totals::of_slot(name, self.slot(broker, name)));
            new.replace(none, Totals::of(name, Some(record.bytes())));
        }
        self.check_share(broker, old, new, none).is_ok()
    }
}
