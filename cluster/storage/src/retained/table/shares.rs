//! Shares a node's memory or disk for retained messages between namespaces.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_base::quota::{Holder, Ledger, Limits};

#[derive(Debug)]
pub(super) struct Shares {
    ledger: Ledger,
    /// The namespace and the bytes of each broker. Until its namespace is known, a broker counts for the node only.
    brokers: BTreeMap<BrokerId, (Holder, u64)>,
}

impl Shares {
    pub fn new(node: u64) -> Self {
        Self { ledger: Ledger::new(Limits { node, ..Limits::NONE }), brokers: BTreeMap::new() }
    }

    pub fn assign(&mut self, broker: BrokerId, namespace: Holder) {
        let (holder, bytes) = self.brokers.entry(broker).or_insert((namespace, 0));
        self.ledger.subtract(&std::mem::replace(holder, namespace), *bytes);
        self.ledger.add(holder, *bytes);
    }

    /// The records of `broker` take `bytes` now.
    pub fn set(&mut self, broker: BrokerId, bytes: usize) {
        let (holder, held) = self.brokers.entry(broker).or_insert((Holder::NODE, 0));
        self.ledger.resize(holder, std::mem::replace(held, bytes as u64), bytes as u64);
    }

    pub fn remove(&mut self, broker: BrokerId) {
        if let Some((holder, bytes)) = self.brokers.remove(&broker) {
            self.ledger.subtract(&holder, bytes);
        }
    }

    pub fn holder(&self, broker: BrokerId) -> Holder {
        self.brokers.get(&broker).map_or(Holder::NODE, |(holder, _)| *holder)
    }

    pub fn has_room(&self, broker: BrokerId, more: usize) -> bool {
        self.ledger.check(&self.holder(broker), more as u64).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::{Moment, UnixMillis};
    use rookery_base::ids::{AccountId, NamespaceId};
    use rookery_base::limits::TOMBSTONE_MOST;

    use super::*;
    use crate::retained::table::{RECORD_BYTES, Space};
    use crate::retained::tests::{put, stamp};
    use crate::retained::{Bounds, Publisher, Record, Source, Table};

    #[test]
    fn the_brokers_of_one_namespace_leave_room_for_another() {
        let (mut table, bounds) =
            (Table::within(Space { memory: 1 << 30, disk: 80 * (10 + RECORD_BYTES), cache: 0 }), Bounds::of(0, 100));
        // Each message has 10 bytes.
        let fill = |table: &mut Table, broker, namespace| {
            let (broker, record) = (BrokerId(broker), put(stamp(0, 1), "12345678"));
            table.assign(broker, Holder::namespace(AccountId(1), NamespaceId(namespace)));
            let stores = |topic: &String| {
                table.room(broker, topic, 8, bounds).is_ok()
                    && table.merge(Moment::default(), broker, topic, record.clone(), Source::Published)
            };
            (10..99).map(|n| n.to_string()).take_while(stores).count()
        };
        let busy: usize = (0..10).map(|broker| fill(&mut table, broker, 1)).sum();
        assert_eq!((busy, fill(&mut table, 10, 2)), (40, 10));
        assert_eq!(table.room(BrokerId(0), "10", 8, bounds), Ok(()), "it replaces a message");
        (0..2).for_each(|broker| _ = table.remove(BrokerId(broker)));
        assert_eq!(fill(&mut table, 11, 1), 10);
    }

    #[test]
    fn a_broker_is_named_before_its_messages_are_refused() {
        let mut table = Table::within(Space { memory: 2 << 20, disk: 1 << 30, cache: 0 });
        let (broker, record) = (BrokerId(1), put(stamp(0, 1), "x"));
        table.assign(broker, Holder::namespace(AccountId(1), NamespaceId(1)));
        let mut named = Vec::new();
        for topic in (0..).map(|n| format!("{n:01000}")) {
            named.push(table.short_of_memory());
            if table.room(broker, &topic, 1, Bounds::default()).is_err() {
                break;
            }
            table.merge(Moment::default(), broker, &topic, record.clone(), Source::Published);
        }
        assert_eq!([named[named.len() * 3 / 4], named[named.len() - 1]], [None, Some(broker)]);
    }

    #[test]
    fn one_identity_leaves_an_eighth_of_the_share_to_the_others() {
        let mut table = Table::within(Space { memory: 160 * (1000 + RECORD_BYTES), disk: 1 << 30, cache: 0 });
        let broker = BrokerId(1);
        table.assign(broker, Holder::namespace(AccountId(1), NamespaceId(1)));
        let mut fill = |owner: u64| {
            let mut message = bytes::BytesMut::new();
            Publisher::of("c").owned_by(owner.try_into().ok()).encode(&mut message);
            let record = Record { message: Some(message.clone().freeze()), ..put(stamp(0, 1), "") };
            let stores = |topic: &String| {
                table.room(broker, topic, message.len(), table.bounds_for(broker, &message, Bounds::default())).is_ok()
                    && table.merge(Moment::default(), broker, topic, record.clone(), Source::Published)
            };
            (0..200).map(|n| format!("{owner}{n:0999}")).take_while(stores).count()
        };
        assert_eq!([fill(2), fill(7)], [70, 10]);
    }

    fn delete(table: &mut Table, topic: &str, time: u64) -> bool {
        let tombstone = Record { message: None, ..put(stamp(time, 1), "") };
        table.remembers(BrokerId(1), topic, Bounds::default())
            && table.merge(Moment::default(), BrokerId(1), topic, tombstone, Source::Published)
    }

    #[test]
    fn tombstones_count_until_they_are_forgotten() {
        let mut table = Table::within(Space { memory: 20 * (1000 + RECORD_BYTES), disk: 1 << 30, cache: 0 });
        table.assign(BrokerId(1), Holder::namespace(AccountId(1), NamespaceId(1)));
        let fill = |table: &mut Table| (0..100).take_while(|n| delete(table, &format!("{n:1000}"), 0)).count();
        assert_eq!(fill(&mut table), 10);
        assert!(table.room(BrokerId(1), "a", 1, Bounds::default()).is_err());
        assert_eq!(table.forget_tombstones(None, Moment(TOMBSTONE_MOST), UnixMillis(0)), 10);
        assert_eq!(fill(&mut table), 10);
    }

    #[test]
    fn a_topic_that_is_deleted_again_and_again_has_one_tombstone() {
        let mut table = Table::default();
        assert!((0..100).all(|time| delete(&mut table, "a", time)));
        assert_eq!(table.totals().records, 1);
    }
}
