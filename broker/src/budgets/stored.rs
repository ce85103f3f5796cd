//! Shares the memory and the disk space of a node's replicas between brokers, and each broker's share between its identities.

use rookery_base::disk::DiskRoom;
use rookery_base::ids::BrokerId;
use rookery_base::quota::reserve;
use rookery_shard::footprint::Stored;
use rookery_shard::worker_api::Owner;

use super::shares::{Holders, Shares};
use super::{Fill, Payer};
use crate::core::{Addition, Lacking};
use crate::identities::ByIdentity;

#[derive(Debug)]
pub(super) struct StoredShares {
    brokers: Shares,
    /// All bytes of a broker in a replica count for its largest identity there.
    identities: ByIdentity,
    pub disk: DiskRoom,
}

impl StoredShares {
    pub fn new(most: usize, holders: Holders) -> Self {
        Self { brokers: Shares::new(most, holders), identities: ByIdentity::default(), disk: DiskRoom::UNKNOWN }
    }

    pub fn book(&mut self, broker: BrokerId, before: Stored, now: Stored) {
        self.brokers.book(Payer::Broker(broker), before.bytes, now.bytes);
        now.largest.into_iter().for_each(|owner| self.identities.book(broker, owner, 0, now.bytes));
        before.largest.into_iter().for_each(|owner| self.identities.book(broker, owner, before.bytes, 0));
    }

    pub fn total(&self) -> u64 {
        self.brokers.total() as u64
    }

    pub fn held(&self, broker: BrokerId) -> usize {
        self.brokers.held(Payer::Broker(broker))
    }

    pub fn large(&self) -> Vec<(BrokerId, usize)> {
        self.brokers.large()
    }

    /// Checks that a session of `owner` may store this.
    pub fn check(&self, broker: BrokerId, owner: Option<Owner>, addition: Addition) -> Result<(), Lacking> {
        let (payer, held, left) = (Payer::Broker(broker), self.held(broker), self.left_to_others(broker, owner));
        let (has_memory, has_disk) = match addition {
            Addition::Bytes(more) => (
                self.brokers.has_room_to_store(payer, more + left, 0),
                self.disk.holds(self.total() + (more + left) as u64, (held + more + left) as u64),
            ),
            // Wills get half of the memory that sessions must leave free. Otherwise new sessions would take the room that
            // offline clients need to return.
            Addition::SmallWill(more) => (
                self.brokers.has_room_to_store(payer, more + left, reserve(held) / 2),
                self.disk.holds_small_will(self.total() + more as u64, (held + more) as u64),
            ),
        };
        match (has_memory, has_disk) {
            (false, _) => Err(Lacking::Memory),
            (true, false) => Err(Lacking::Disk),
            (true, true) => Ok(()),
        }
    }

    /// What `owner` must leave to the broker's other identities.
    fn left_to_others(&self, broker: BrokerId, owner: Option<Owner>) -> usize {
        let is_largest = owner.is_some() && owner == self.identities.largest(broker);
        if is_largest { reserve(self.held(broker)) } else { 0 }
    }

    /// The budget is exhausted as soon as one identity is refused.
    pub fn fill(&self) -> Fill {
        self.brokers.fill("session", |_, payer, more| match payer {
            Payer::Broker(broker) => {
                self.check(broker, self.identities.largest(broker), Addition::Bytes(more)) != Err(Lacking::Memory)
            }
            Payer::Account(_) | Payer::Cluster => true,
        })
    }
}
