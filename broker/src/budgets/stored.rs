//! Shares the memory of a node's replicas between brokers, and each broker's share between its identities.

use rookery_base::ids::BrokerId;
use rookery_base::quota::reserve;
use rookery_shard::footprint::Stored;
use rookery_shard::worker_api::Owner;

use super::shares::{Holders, Shares};
use super::{Fill, Payer};
use crate::identities::ByIdentity;

#[derive(Debug)]
pub(super) struct StoredShares {
    brokers: Shares,
    /// All bytes of a broker in a replica count for its largest identity there.
    identities: ByIdentity,
}

impl StoredShares {
    pub fn new(most: usize, holders: Holders) -> Self {
        Self { brokers: Shares::new(most, holders), identities: ByIdentity::default() }
    }

    pub fn book(&mut self, broker: BrokerId, before: Stored, now: Stored) {
        self.brokers.book(Payer::Broker(broker), before.bytes, now.bytes);
        now.largest.into_iter().for_each(|owner| self.identities.book(broker, owner, 0, now.bytes));
        before.largest.into_iter().for_each(|owner| self.identities.book(broker, owner, before.bytes, 0));
    }

    /// Whether a session of `owner` may store `more` bytes.
    pub fn has_room(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> bool {
        let payer = Payer::Broker(broker);
        let is_largest = owner.is_some() && owner == self.identities.largest(broker);
        self.brokers.has_room_to_store(payer, more + if is_largest { reserve(self.brokers.held(payer)) } else { 0 })
    }

    /// The budget is exhausted as soon as one identity is refused.
    pub fn fill(&self) -> Fill {
        self.brokers.fill("session", |_, payer, more| match payer {
            Payer::Broker(broker) => self.has_room(broker, self.identities.largest(broker), more),
            Payer::Account(_) | Payer::Cluster => true,
        })
    }
}
