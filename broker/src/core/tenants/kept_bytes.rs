//! Counts the memory of a tenant's filters, sessions and wills on this worker, for the node's budget (P12).

use rookery_base::ids::BrokerId;
use rookery_base::topics::Acl;
use rookery_shard::footprint::SMALL_WILL_BYTES;
use rookery_shard::worker_api::Owner;

/// What a subscription takes besides its text, bytes: entries in the client, in the index and in the node's interest.
const SUBSCRIPTION_BYTES: usize = 160;
/// Most copies of a filter, a client ID or a will on one node: one in the worker, one in the session's shard, and one
/// in transit.
const COPIES: usize = 3;
/// What an entry of the index takes besides its text, bytes.
const ENTRY_BYTES: usize = 64;
/// What the index takes for each `+` before the last level, bytes.
const WILDCARD_BYTES: usize = 32;
/// Memory of a persistent session in the worker, without the client ID, bytes.
const SESSION_BYTES: usize = 512;
/// What a consumer takes for each shared queue or partition, in its worker, its link and the shard's leader, bytes.
const CONSUMER_BYTES: usize = 1 << 10;
/// So much of an ACL is free, bytes: about 20 filters.
const SMALL_ACL_BYTES: usize = 1 << 10;

/// What a node lacks to store more for a broker's sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lacking {
    /// The broker has used up its share of `limits.session_mib`.
    Memory,
    /// The disk could not hold the log and the snapshots.
    Disk,
    /// The disk of some node is at its reserve.
    AnyDisk,
}

impl Lacking {
    /// The label of the counter of refusals.
    pub fn label(self) -> &'static str {
        match self {
            Self::Memory => "session_memory",
            Self::Disk | Self::AnyDisk => "disk",
        }
    }

    /// The reason for a refusal.
    pub fn text(self) -> &'static str {
        match self {
            Self::Memory => "the broker's sessions have used up their share of this node's limits.session_mib",
            Self::Disk => "the disk of this node has no room for more sessions, subscriptions or wills of the broker",
            Self::AnyDisk => {
                "a node's disk is nearly full, so the broker gets no more sessions, subscriptions or wills"
            }
        }
    }
}

/// Who opens a QoS 2 handshake. When memory runs out, they are refused in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opener {
    /// A publisher that has many handshakes open already.
    Heavy,
    /// Any other publisher of a new message.
    Light,
    /// A publisher whose earlier connection may have published the message, and that keeps to the Receive Maximum.
    Repeating,
}

/// The node's budget for what tenants keep, which all workers share. Calls are short.
pub trait MemoryBudget: Send + Sync + std::fmt::Debug {
    /// What the broker keeps on one worker has changed from `before` to `now` bytes.
    fn book(&self, broker: BrokerId, before: usize, now: usize);
    /// A part of that, which belongs to clients of `owner`, has changed from `before` to `now` bytes.
    fn attribute(&self, broker: BrokerId, owner: Owner, before: usize, now: usize);

    /// Whether the broker may keep `more` bytes for a client of `owner`.
    fn has_room(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> bool;
    /// Checks that the node's replicas of shards have room for `more` bytes of a session or will of `owner`.
    ///
    /// # Errors
    /// What they lack.
    fn check_storing(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> Result<(), Lacking>;
    /// Whether they have room for another open QoS 2 handshake of a client of `owner`.
    fn has_room_for_handshake(&self, broker: BrokerId, owner: Option<Owner>, opener: Opener) -> bool;
    /// Whether the broker may store `more` bytes while the disk of some node is at its reserve.
    fn fits_on_full_disk(&self, broker: BrokerId, more: usize) -> bool;

    /// Checks that both the memory and the disks have room for `more` bytes of a session or will of `owner`.
    ///
    /// # Errors
    /// What is lacking.
    fn check_memory_and_disks(
        &self,
        broker: BrokerId,
        owner: Option<Owner>,
        more: usize,
        is_any_disk_full: bool,
    ) -> Result<(), Lacking> {
        self.check_storing(broker, owner, more)?;
        if is_any_disk_full && !self.fits_on_full_disk(broker, more) {
            return Err(Lacking::AnyDisk);
        }
        Ok(())
    }
}

/// The memory for a client's subscription of `filter`.
pub fn of_subscription(filter: &str) -> usize {
    SUBSCRIPTION_BYTES + COPIES * filter.len() + of_wildcards(filter)
}

/// The memory for a session that outlives its connection.
pub fn of_session(client: &str) -> usize {
    SESSION_BYTES + COPIES * client.len()
}

/// The memory for a subscription that takes jobs from so many shared queues or partitions.
pub fn of_consumers(count: usize) -> usize {
    count * CONSUMER_BYTES
}

/// The memory for a will of this size.
pub fn of_will(bytes: usize) -> usize {
    COPIES * bytes.saturating_sub(SMALL_WILL_BYTES)
}

/// The memory for a connection's copy of its ACL, in whole KiB.
pub fn of_acl(acl: &Acl) -> usize {
    acl.bytes().saturating_sub(SMALL_ACL_BYTES).next_multiple_of(1 << 10)
}

/// The memory for the text of another worker's or node's filter, or of a shared subscription.
pub(super) fn of_entry(filter: &str) -> usize {
    ENTRY_BYTES + filter.len() + of_wildcards(filter)
}

fn of_wildcards(filter: &str) -> usize {
    WILDCARD_BYTES * filter.split_inclusive('/').filter(|level| *level == "+/").count()
}

/// The bytes that one tenant keeps.
#[derive(Debug, Default)]
pub(super) struct KeptBytes {
    pub filters: usize,
    /// Of sessions, their open handshakes, wills and ACLs. They are added up again at each tick.
    pub sessions: usize,
    booked: usize,
}

impl KeptBytes {
    /// Brings the budget up to date.
    pub fn book(&mut self, broker: BrokerId, budget: Option<&dyn MemoryBudget>) {
        let now = self.filters + self.sessions;
        if let Some(budget) = budget.filter(|_| now != self.booked) {
            budget.book(broker, std::mem::replace(&mut self.booked, now), now);
        }
    }
}
