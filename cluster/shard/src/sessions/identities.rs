//! What each identity has of its broker's limits in a shard. [`Holdings`] has the rule by which they share.

use rookery_base::ids::BrokerId;
use rookery_base::level::Level;
use rookery_base::quota::Holdings;

use crate::worker_api::Owner;
use crate::{ClaimKey, SessionUse, ShardLimits, ShardState};

/// A session takes about as much memory as short filters that count so many bytes.
const SESSION_AS_FILTER_BYTES: u64 = 96;

/// So many bytes of memory weigh as much as one byte of short filters.
const MEMORY_PER_FILTER_BYTE: u64 = 5;

/// The sessions of one broker that have an owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identities {
    sessions: Holdings<Owner>,
    filter_bytes: Holdings<Owner>,
    /// The memory that they reserve for wills.
    wills: Holdings<Owner>,
}

impl ShardState {
    /// The broker's `limits` as they apply to the sessions of `owner`.
    pub(crate) fn limits_for(&self, broker: BrokerId, owner: Option<Owner>, mut limits: ShardLimits) -> ShardLimits {
        if self.level >= Level::IDENTITY_SHARES
            && let Some(held) = self.identities.get(&broker)
        {
            limits.sessions = held.sessions.limit_for(owner, limits.sessions.into()).try_into().unwrap_or(u32::MAX);
            limits.filter_bytes = held.filter_bytes.limit_for(owner, limits.filter_bytes);
        }
        limits
    }

    /// Changes the owner of a session, if the client has one.
    pub(crate) fn set_owner(&mut self, key: &ClaimKey, owner: Option<Owner>) {
        let Some(session) = self.sessions.get_mut(key).filter(|session| session.owner != owner) else { return };
        let bytes = session.filter_bytes() + self.restrictions.bytes_of(session.id);
        let for_will = session.will_memory() as u64;
        let held = self.identities.entry(key.broker).or_default();
        self.queues.set_owner(session.id, owner);
        if let Some(former) = std::mem::replace(&mut session.owner, owner) {
            held.sessions.resize(former, 1, 0);
            held.filter_bytes.resize(former, bytes, 0);
            held.wills.resize(former, for_will, 0);
        }
        if let Some(owner) = owner {
            held.add(owner, bytes, for_will);
        } else if held.sessions.is_empty() {
            self.identities.remove(&key.broker);
        }
        self.note_largest(key.broker);
    }

    /// Counts that a session has replaced filters of `old` bytes by filters of `new` bytes.
    pub(crate) fn resize_filters(&mut self, key: &ClaimKey, old: u64, new: u64) {
        self.recount(key.broker, |tally| tally.filter_bytes = tally.filter_bytes + new - old);
        if let Some(held) = self.identities.get_mut(&key.broker)
            && let Some(owner) = self.sessions.get(key).and_then(|session| session.owner)
        {
            held.filter_bytes.resize(owner, old, new);
            self.note_largest(key.broker);
        }
    }

    /// Counts that a session of `owner` reserves `new` bytes of memory for its will, instead of `old` ones.
    pub(crate) fn resize_wills(&mut self, broker: BrokerId, owner: Owner, old: usize, new: usize) {
        if let Some(held) = self.identities.get_mut(&broker) {
            held.wills.resize(owner, old as u64, new as u64);
            self.note_largest(broker);
        }
    }

    /// Updates [`Tally::largest`](crate::Tally::largest).
    fn note_largest(&mut self, broker: BrokerId) {
        let largest = self.identities.get(&broker).and_then(Identities::largest);
        if self.tally(broker).largest != largest {
            self.recount(broker, |tally| tally.largest = largest);
        }
    }

    /// Counts the sessions of a snapshot, without their restrictions.
    pub(crate) fn count_identities(&mut self) {
        for (key, session) in &self.sessions {
            if let Some(owner) = session.owner {
                let held = self.identities.entry(key.broker).or_default();
                held.add(owner, session.filter_bytes(), session.will_memory() as u64);
                self.queues.set_owner(session.id, Some(owner));
            }
        }
        for broker in Vec::from_iter(self.identities.keys().copied()) {
            self.note_largest(broker);
        }
    }
}

impl SessionUse {
    /// Orders identities by the memory of their sessions.
    pub(crate) fn weight(self) -> u64 {
        self.sessions * SESSION_AS_FILTER_BYTES + self.filter_bytes
    }
}

impl Identities {
    pub(crate) fn held_by(&self, owner: Owner) -> SessionUse {
        SessionUse { sessions: self.sessions.amount(owner), filter_bytes: self.filter_bytes.amount(owner) }
    }

    fn largest(&self) -> Option<Owner> {
        let size = |it: &Owner| self.held_by(*it).weight() + self.wills.amount(*it) / MEMORY_PER_FILTER_BYTE;
        [&self.sessions, &self.filter_bytes, &self.wills].into_iter().filter_map(Holdings::largest).max_by_key(size)
    }

    fn add(&mut self, owner: Owner, filter_bytes: u64, for_will: u64) {
        self.sessions.resize(owner, 0, 1);
        self.filter_bytes.resize(owner, 0, filter_bytes);
        self.wills.resize(owner, 0, for_will);
    }
}
