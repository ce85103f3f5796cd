//! The memory that connections, subscriptions and sessions make a node hold (P12). Messages that wait have the
//! [`Accountant`](crate::Accountant).
//!
//! Each connection has a [`Charge`]. Until the connection shows a credential, the charge counts in one budget for all
//! such connections. From then on it counts in the share of its [`Payer`].

mod allowances;
mod charge;
mod shares;
mod stored;
#[cfg(test)]
mod tests;
mod unauthenticated;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rookery_base::disk::DiskRoom;
use rookery_base::ids::{AccountId, BrokerId};
use rookery_base::limits::SESSION_BYTES_ON_FULL_DISK;
use rookery_base::quota::{Holder, reserve};
use rookery_shard::footprint::Stored;
use rookery_shard::worker_api::Owner;

use self::allowances::Allowances;
pub use self::allowances::FREE_BYTES;
pub(crate) use self::allowances::OWN_BYTES;
pub use self::charge::{Charge, Hold, KEPT_BYTES, NoMemory};
pub use self::shares::Holders;
use self::shares::Shares;
use self::stored::StoredShares;
use self::unauthenticated::Unauthenticated;
pub(crate) use self::worker::WorkerBudget;
use crate::core::{Lacking, MemoryBudget, Opener};
use crate::identities::ByIdentity;
use crate::tls::UnsentRecords;

/// What a connection over TCP takes before anything is read, bytes.
pub const SOCKET_BYTES: usize = 2 << 10;
/// What TLS adds, bytes: a handshake, and one record.
pub const TLS_BYTES: usize = 24 << 10;
/// What HTTP or WebSocket adds, bytes.
pub const HTTP_BYTES: usize = 12 << 10;

/// Whose share the memory of a connection with a credential is taken from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Payer {
    /// A client of this broker, including the clients of the broker's hub and ingests.
    Broker(BrokerId),
    /// An administrator of this account.
    Account(AccountId),
    /// An administrator of the cluster, who is never refused.
    Cluster,
}

/// The budgets of a node.
#[derive(Debug)]
pub struct Budgets {
    unauthenticated: Mutex<Unauthenticated>,
    shares: Mutex<Shares>,
    allowances: Allowances,
    /// A part of `shares`. Each identity leaves a [`reserve`] of what it keeps to the broker's other clients.
    identities: Mutex<ByIdentity>,
    /// What the node's replicas of shards hold.
    stored: Mutex<StoredShares>,
    unsent_records: Arc<UnsentRecords>,
    evicted: AtomicU64,
    refused: AtomicU64,
}

/// How the budgets are used.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetStats {
    /// Bytes of connections without a credential.
    pub unauthenticated: usize,
    /// Bytes of all payers.
    pub clients: usize,
    /// The brokers that hold 1 MiB or more, with their bytes.
    pub large: Vec<(BrokerId, usize)>,
    /// Connections without a credential that were closed to make room.
    pub evicted: u64,
    /// How often a connection with a credential got no more memory.
    pub refused: u64,
}

/// How full one part of a node's memory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill {
    /// The name of the part. Its setting is `limits.{part}_mib`.
    pub part: &'static str,
    /// Bytes in use.
    pub used: usize,
    /// The size of the part, in bytes.
    pub most: usize,
    /// The broker that holds the most, with its bytes, if that is 1 MiB or more.
    pub largest: Option<(BrokerId, usize)>,
    /// Whether clients are refused or wait. A broker gets only a share, so this happens before `used` reaches `most`.
    pub is_exhausted: bool,
}

impl Budgets {
    /// `unauthenticated` bytes for connections without a credential, `clients` bytes for all payers together, and
    /// `sessions` bytes for the node's replicas of shards.
    pub fn shared_by(holders: Holders, unauthenticated: usize, clients: usize, sessions: usize) -> Arc<Self> {
        Arc::new(Self {
            unauthenticated: Unauthenticated::new(unauthenticated).into(),
            shares: Shares::new(clients, holders.clone()).into(),
            allowances: Allowances::new(clients / 8),
            identities: Mutex::default(),
            stored: StoredShares::new(sessions, holders).into(),
            unsent_records: UnsentRecords::new(clients / 8),
            evicted: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        })
    }

    /// As [`Budgets::shared_by`], for brokers that belong to no account, and without a limit for sessions.
    pub fn new(unauthenticated: usize, clients: usize) -> Arc<Self> {
        Self::shared_by(Arc::new(|broker| Holder::NODE.broker(broker)), unauthenticated, clients, usize::MAX)
    }

    /// What a replica holds for `broker` has changed from `before` to `now`. It is committed, so nothing is refused.
    pub fn book_stored(&self, broker: BrokerId, before: Stored, now: Stored) {
        self.stored.lock().book(broker, before, now);
    }

    /// Whether this node's replicas may store more for `broker`.
    pub fn has_room_for_sessions(&self, broker: BrokerId) -> bool {
        self.stored.lock().check(broker, None, 1).is_ok()
    }

    /// The node has measured its disk, which must hold what the replicas store.
    pub fn set_disk_room(&self, room: DiskRoom) {
        self.stored.lock().disk = room;
    }

    /// The last such measurement.
    pub fn disk_room(&self) -> DiskRoom {
        self.stored.lock().disk
    }

    /// Of so many `free` bytes on that disk, those that the shards will not need for what they already hold.
    pub fn free_beside_shards(&self, free: u64) -> u64 {
        let stored = self.stored.lock();
        DiskRoom { free, ..stored.disk }.free_beside(stored.total())
    }

    /// The brokers for which this node's replicas store 1 MiB or more, with their bytes.
    pub fn storing_most(&self) -> Vec<(BrokerId, usize)> {
        self.stored.lock().large()
    }

    /// How full the budgets for unauthenticated connections, for clients and for sessions are.
    pub fn fills(&self) -> [Fill; 3] {
        let unauthenticated = self.unauthenticated.lock().fill();
        let clients = self.shares.lock().fill("client", |shares, payer, more| {
            let most = if let Payer::Broker(broker) = payer { self.kept_by_largest(broker) } else { 0 };
            shares.has_room_to_keep(payer, more + reserve(most))
        });
        [unauthenticated, clients, self.stored.lock().fill()]
    }

    fn kept_by_largest(&self, broker: BrokerId) -> usize {
        let identities = self.identities.lock();
        identities.largest(broker).map_or(0, |owner| identities.of(broker, owner))
    }

    /// Budgets that refuse nothing.
    pub fn unlimited() -> Arc<Self> {
        Self::new(usize::MAX, usize::MAX)
    }

    /// The present values.
    pub fn stats(&self) -> BudgetStats {
        let unauthenticated = self.unauthenticated.lock().total();
        let (evicted, refused) = (self.evicted.load(Ordering::Relaxed), self.refused.load(Ordering::Relaxed));
        let shares = self.shares.lock();
        BudgetStats { unauthenticated, clients: shares.total(), large: shares.large(), evicted, refused }
    }
}

impl MemoryBudget for Budgets {
    fn book(&self, broker: BrokerId, before: usize, now: usize) {
        self.shares.lock().book(Payer::Broker(broker), before, now);
    }

    fn attribute(&self, broker: BrokerId, owner: Owner, before: usize, now: usize) {
        self.identities.lock().book(broker, owner, before, now);
    }

    fn has_room(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> bool {
        let own = owner.map_or(0, |owner| self.identities.lock().of(broker, owner));
        self.shares.lock().has_room_to_keep(Payer::Broker(broker), more + reserve(own))
    }

    fn check_storing(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> Result<(), Lacking> {
        self.stored.lock().check(broker, owner, more)
    }

    fn has_room_for_handshake(&self, broker: BrokerId, owner: Option<Owner>, opener: Opener) -> bool {
        self.stored.lock().has_room_for_handshake(broker, owner, opener)
    }

    fn fits_on_full_disk(&self, broker: BrokerId, more: usize) -> bool {
        self.stored.lock().held(broker) + more <= SESSION_BYTES_ON_FULL_DISK
    }
}
