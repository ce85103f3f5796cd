//! Shares the memory of a node's replicas between brokers, and each broker's share between its identities.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_base::quota::{Holdings, reserve};
use rookery_shard::footprint::Stored;
use rookery_shard::worker_api::Owner;

use super::shares::{Holders, Shares};
use super::{Fill, Payer};

#[derive(Debug)]
pub(super) struct StoredShares {
    brokers: Shares,
    /// All bytes of a broker in a replica count for its largest identity there.
    identities: BTreeMap<BrokerId, Holdings<Owner>>,
}

impl StoredShares {
    pub fn new(most: usize, holders: Holders) -> Self {
        Self { brokers: Shares::new(most, holders), identities: BTreeMap::new() }
    }

    pub fn book(&mut self, broker: BrokerId, before: Stored, now: Stored) {
        self.brokers.book(Payer::Broker(broker), before.bytes, now.bytes);
        if before.largest.or(now.largest).is_none() {
            return;
        }
        let held = self.identities.entry(broker).or_default();
        now.largest.into_iter().for_each(|owner| held.resize(owner, 0, now.bytes as u64));
        before.largest.into_iter().for_each(|owner| held.resize(owner, before.bytes as u64, 0));
        if held.is_empty() {
            self.identities.remove(&broker);
        }
    }

    /// Whether a session of `owner` may store `more` bytes.
    pub fn has_room(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> bool {
        let payer = Payer::Broker(broker);
        let is_largest = owner.is_some() && owner == self.identities.get(&broker).and_then(Holdings::largest);
        self.brokers.has_room_to_store(payer, more + if is_largest { reserve(self.brokers.held(payer)) } else { 0 })
    }

    /// The budget is exhausted as soon as one identity is refused.
    pub fn fill(&self) -> Fill {
        self.brokers.fill("session", |_, payer, more| match payer {
            Payer::Broker(broker) => {
                self.has_room(broker, self.identities.get(&broker).and_then(Holdings::largest), more)
            }
            Payer::Account(_) | Payer::Cluster => true,
        })
    }
}
