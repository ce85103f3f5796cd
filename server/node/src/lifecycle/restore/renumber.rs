//! Gives new IDs to the sessions, queues and wills of brokers with a home. An ID is unique only within a shard, and
//! such a broker may get other shards in a new cluster.

use std::collections::BTreeMap;

use rookery_base::ids::{BrokerId, ClientId};
use rookery_metadata::Broker;
use rookery_shard::BackupEntry;

pub(super) struct Renumbering {
    /// The highest ID in the backup, or the last new one.
    last: u64,
    /// For each broker with a home, the new IDs by owner and old ID.
    brokers: BTreeMap<BrokerId, Option<NewIds>>,
}

type NewIds = BTreeMap<(ClientId, u64), u64>;

impl Renumbering {
    pub fn after(highest: u64) -> Self {
        Self { last: highest, brokers: BTreeMap::new() }
    }

    pub fn add_broker(&mut self, broker: &Broker) {
        self.brokers.insert(broker.id, broker.settings.home.is_some().then(NewIds::new));
    }

    /// `None` if the backup lacks the entry's broker, whose IDs could then displace those of others.
    pub fn apply(&mut self, mut entry: BackupEntry) -> Option<BackupEntry> {
        if let Some(ids) = self.brokers.get_mut(&entry.key().broker)? {
            entry.visit_ids(|owner, id| {
                *id = *ids.entry((owner.clone(), *id)).or_insert_with(|| {
                    self.last = self.last.saturating_add(1);
                    self.last
                });
            });
        }
        Some(entry)
    }
}
