//! Shares the memory and the disk space of a node's replicas between brokers, and each broker's share between its identities.

use rookery_base::disk::DiskRoom;
use rookery_base::ids::BrokerId;
use rookery_base::quota::reserve;
use rookery_shard::footprint::Stored;
use rookery_shard::worker_api::{ANONYMOUS, Owner};

use super::shares::{Holders, Shares};
use super::{Fill, Payer};
use crate::core::{Lacking, Opener};
use crate::identities::ByIdentity;

/// Open QoS 2 handshakes can always take one of so many parts of the memory.
const HANDSHAKE_PARTS: usize = 8;

#[derive(Debug)]
pub(super) struct StoredShares {
    brokers: Shares,
    /// A part of `brokers`. It has an allowance of its own, so that a broker at its limit of sessions can still publish.
    handshakes: Shares,
    /// All bytes of a broker in a replica count for its largest identity there.
    identities: ByIdentity,
    pub disk: DiskRoom,
}

impl StoredShares {
    pub fn new(most: usize, holders: Holders) -> Self {
        Self {
            handshakes: Shares::new(most / HANDSHAKE_PARTS, holders.clone()),
            brokers: Shares::new(most, holders),
            identities: ByIdentity::default(),
            disk: DiskRoom::UNKNOWN,
        }
    }

    pub fn book(&mut self, broker: BrokerId, before: Stored, now: Stored) {
        self.brokers.book(Payer::Broker(broker), before.bytes, now.bytes);
        if before.handshakes != now.handshakes {
            self.handshakes.book(Payer::Broker(broker), before.handshakes, now.handshakes);
        }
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

    /// Checks that a session of `owner` may store `more` bytes.
    pub fn check(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> Result<(), Lacking> {
        let (payer, more) = (Payer::Broker(broker), more + self.left_to_others(broker, owner));
        if !self.brokers.has_room_to_store(payer, more) {
            return Err(Lacking::Memory);
        }
        let fits = self.disk.holds(self.total() + more as u64, (self.held(broker) + more) as u64);
        if fits { Ok(()) } else { Err(Lacking::Disk) }
    }

    /// Whether a publisher may open another handshake. Handshakes leave room for new sessions, even for those of the largest
    /// identity. New ones also leave room for repeated publishes, which a client must send before it can release them.
    pub fn has_room_for_handshake(&self, broker: BrokerId, owner: Option<Owner>, opener: Opener) -> bool {
        let payer = Payer::Broker(broker);
        let (open, reserve) = (self.handshakes.held(payer), reserve(self.held(broker)));
        let (mut left_of_allowance, mut left_of_share) = match opener {
            Opener::Heavy => (open, reserve * 3),
            Opener::Light => (open / 3, reserve * 2),
            Opener::Repeating => (0, reserve * 3 / 2),
        };
        // Anybody can open many anonymous sessions, each with few handshakes. So they are refused before all other clients.
        if owner == Some(ANONYMOUS) {
            left_of_allowance += open * 2;
            left_of_share += reserve * 2;
        }
        self.handshakes.has_room(payer, 1 + left_of_allowance) || self.brokers.has_room_to_store(payer, left_of_share)
    }

    /// What `owner` must leave to the broker's other identities.
    fn left_to_others(&self, broker: BrokerId, owner: Option<Owner>) -> usize {
        let is_largest = owner.is_some() && owner == self.identities.largest(broker);
        if is_largest { reserve(self.held(broker)) } else { 0 }
    }

    /// The budget is exhausted as soon as one identity, or a handshake, is refused.
    pub fn fill(&self) -> Fill {
        self.brokers.fill("session", |_, payer, more| match payer {
            Payer::Broker(broker) => {
                let largest = self.identities.largest(broker);
                self.check(broker, largest, more) != Err(Lacking::Memory)
                    && self.has_room_for_handshake(broker, largest, Opener::Heavy)
            }
            Payer::Account(_) | Payer::Cluster => true,
        })
    }
}
