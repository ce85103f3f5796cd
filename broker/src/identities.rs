//! What the connected clients of each identity keep in a node's memory.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::Owner;

/// Only identities that keep anything.
#[derive(Debug, Default)]
pub(super) struct KeptByIdentities(BTreeMap<(BrokerId, Owner), usize>);

impl KeptByIdentities {
    pub fn book(&mut self, broker: BrokerId, owner: Owner, before: usize, now: usize) {
        let bytes = self.0.entry((broker, owner)).or_default();
        *bytes = (*bytes + now).saturating_sub(before);
        if *bytes == 0 {
            self.0.remove(&(broker, owner));
        }
    }

    pub fn of(&self, broker: BrokerId, owner: Owner) -> usize {
        self.0.get(&(broker, owner)).copied().unwrap_or(0)
    }

    /// The most that one identity of the broker keeps.
    pub fn most(&self, broker: BrokerId) -> usize {
        self.0.range((broker, Owner::MIN)..=(broker, Owner::MAX)).map(|(_, bytes)| *bytes).max().unwrap_or(0)
    }

    pub fn iter(&self) -> impl Iterator<Item = (BrokerId, Owner, usize)> {
        self.0.iter().map(|(&(broker, owner), &bytes)| (broker, owner, bytes))
    }
}
