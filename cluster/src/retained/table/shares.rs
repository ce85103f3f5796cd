//! Shares a node's memory for retained messages between namespaces.

use std::collections::BTreeMap;

use crate::ids::BrokerId;
use crate::limits::RETAINED_NODE_BYTES;
use crate::quota::{Holder, Ledger, Limits};

#[derive(Debug)]
pub(super) struct Shares {
    ledger: Ledger,
    /// The namespace and the bytes of each broker. Until its namespace is known, a broker counts for the node only.
    brokers: BTreeMap<BrokerId, (Holder, u64)>,
}

impl Default for Shares {
    fn default() -> Self {
        Self::new(RETAINED_NODE_BYTES as u64)
    }
}

impl Shares {
    fn new(node: u64) -> Self {
        Self { ledger: Ledger::new(Limits { node, ..Limits::NONE }), brokers: BTreeMap::new() }
    }

    pub fn assign(&mut self, broker: BrokerId, namespace: Holder) {
        let (holder, bytes) = self.brokers.entry(broker).or_insert((namespace, 0));
        self.ledger.subtract(&std::mem::replace(holder, namespace), *bytes);
        self.ledger.add(holder, *bytes);
    }

    /// The messages of `broker` have `bytes` now.
    pub fn set(&mut self, broker: BrokerId, bytes: usize) {
        let (holder, held) = self.brokers.entry(broker).or_insert((Holder::NODE, 0));
        let before = std::mem::replace(held, bytes as u64);
        if *held < before {
            self.ledger.subtract(holder, before - *held);
        } else {
            self.ledger.add(holder, *held - before);
        }
    }

    pub fn remove(&mut self, broker: BrokerId) {
        if let Some((holder, bytes)) = self.brokers.remove(&broker) {
            self.ledger.subtract(&holder, bytes);
        }
    }

    pub fn has_room(&self, broker: BrokerId, more: usize) -> bool {
        let holder = || self.brokers.get(&broker).map_or(&Holder::NODE, |(holder, _)| holder);
        more == 0 || self.ledger.check(holder(), more as u64).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Moment;
    use crate::ids::{AccountId, NamespaceId};
    use crate::retained::tests::{put, stamp};
    use crate::retained::{Bounds, Source, Table};

    #[test]
    fn the_brokers_of_one_namespace_leave_room_for_another() {
        let (mut table, bounds) = (Table { shares: Shares::new(800), ..Table::default() }, Bounds::of(0, 100));
        // Each message takes 10 bytes.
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
}
