//! PURE. How much of one resource the identities of each broker hold on a node.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_base::quota::Holdings;
use rookery_shard::worker_api::Owner;

/// Only brokers and identities that hold anything.
#[derive(Debug, Default)]
pub(crate) struct ByIdentity(BTreeMap<BrokerId, Holdings<Owner>>);

impl ByIdentity {
    /// Something of `owner` has changed its size from `before` to `now`.
    pub fn book(&mut self, broker: BrokerId, owner: Owner, before: usize, now: usize) {
        let held = self.0.entry(broker).or_default();
        held.resize(owner, before as u64, now as u64);
        if held.is_empty() {
            self.0.remove(&broker);
        }
    }

    pub fn of(&self, broker: BrokerId, owner: Owner) -> usize {
        self.0.get(&broker).map_or(0, |held| held.amount(owner) as usize)
    }

    /// See [`Holdings::largest`].
    pub fn largest(&self, broker: BrokerId) -> Option<Owner> {
        self.0.get(&broker)?.largest()
    }

    /// See [`Holdings::limit_for`].
    pub fn limit_for(&self, broker: BrokerId, owner: Option<Owner>, limit: u64) -> u64 {
        self.0.get(&broker).map_or(limit, |held| held.limit_for(owner, limit))
    }

    pub fn iter(&self) -> impl Iterator<Item = (BrokerId, Owner, usize)> {
        self.0.iter().flat_map(|(&broker, held)| held.amounts().map(move |(owner, it)| (broker, owner, it as usize)))
    }
}
