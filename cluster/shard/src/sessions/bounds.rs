//! What a broker may have in a shard, and what it has. The limits are settings of the tenant, which the shard does not
//! know: the proposer reads them from the metadata and sends them with the command.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::BrokerId;
use rookery_base::limits::{
    BROKER_NOTE_BYTES, SHARD_FILTER_BYTES, SHARD_SESSIONS, USUAL_SESSION_FILTER_BYTES, USUAL_SESSIONS,
};
use serde::{Deserialize, Serialize};

use super::durable::Session;
use crate::state::Claim;
use crate::worker_api::Owner;
use crate::{ClaimKey, Numbered, Outcome, ShardState, footprint};

/// Bytes that a filter counts besides its text.
const FILTER_OVERHEAD: u64 = 32;
/// Sessions that every broker may have in a shard, however low its limit: client IDs are not spread evenly.
const LEAST_SHARE: u32 = 8;

/// What a broker may have in one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardLimits {
    /// Sessions that outlive their connections.
    pub sessions: u32,
    /// Bytes of their filters, each with 32 more.
    pub filter_bytes: u64,
}

/// A numbered proposal, with the limits of its broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounded {
    /// The proposal.
    pub numbered: Numbered,
    /// What the broker may have in the shard.
    pub limits: ShardLimits,
}

/// What a broker has in a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Sessions that outlive their connections.
    pub sessions: u32,
    /// Bytes of their filters, as [`ShardLimits::filter_bytes`] counts them.
    pub filter_bytes: u64,
    /// Wills that wait for their delay, or are being published.
    pub wills: u32,
    /// Waiting claimants, each of which may begin a session.
    pub waiting: u32,
    /// Shared queues.
    pub shared: u32,
    /// The [`footprint`] of its sessions, their filters, and its wills.
    pub memory: usize,
    /// The [`footprint`] of its publishers' open QoS 2 handshakes.
    pub handshake_memory: usize,
    /// The identity whose sessions take the most memory, of those that have an owner.
    pub largest: Option<Owner>,
}

impl ShardLimits {
    /// Divides a broker's limits among the shards. 0 means that the broker has no limit of its own; then the usual
    /// limit holds. Client IDs spread over the shards by chance, so a shard may hold the average and four
    /// standard deviations more.
    pub fn share(sessions: u32, filter_bytes: u64, shards: u32) -> Self {
        let sessions = if sessions == 0 { USUAL_SESSIONS } else { sessions };
        let average = sessions.div_ceil(shards.max(1));
        let share = average.saturating_add(4 * average.isqrt()).max(LEAST_SHARE);
        let bytes = if filter_bytes == 0 { USUAL_SESSION_FILTER_BYTES } else { filter_bytes };
        // The same fraction of the bytes as of the sessions.
        let filter_bytes = bytes.div_ceil(sessions.into()).saturating_mul(share.into()).min(bytes);
        Self { sessions: share.min(sessions).min(SHARD_SESSIONS), filter_bytes: filter_bytes.min(SHARD_FILTER_BYTES) }
    }

    /// The bytes of notes that a broker with this limit of sessions may have in each of its shards.
    pub fn note_bytes(sessions: u32, shards: u32) -> u64 {
        let all = BROKER_NOTE_BYTES * u64::from(sessions.div_ceil(USUAL_SESSIONS).max(1));
        (all / u64::from(shards.max(1))).min(BROKER_NOTE_BYTES)
    }
}

impl Tally {
    /// Whether the broker has anything here that outlives its connections.
    pub fn keeps(&self) -> bool {
        self.has_queues() || self.wills > 0
    }

    pub fn has_queues(&self) -> bool {
        self.sessions > 0 || self.shared > 0
    }
}

/// What a filter counts against the limit, bytes.
pub(crate) fn filter_bytes(filter: &str) -> u64 {
    filter.len() as u64 + FILTER_OVERHEAD
}

impl ShardState {
    /// Whether the broker's limit on sessions allows this claim. The limit matters only for a claim that begins a
    /// session.
    pub(crate) fn has_room_for(&self, key: &ClaimKey, claim: &Claim, limits: Option<ShardLimits>) -> bool {
        let (Some(limits), true) = (limits, claim.session_expiry > 0) else { return true };
        let limits = self.limits_for(key.broker, claim.owner, limits);
        let tally = self.tally(key.broker);
        tally.sessions.saturating_add(tally.waiting) < limits.sessions || self.sessions.contains_key(key)
    }

    /// Whether the broker's limit allows these changes. Changes that need no more bytes than before are always allowed.
    pub(crate) fn has_room_to_subscribe(
        &self,
        key: &ClaimKey,
        session: &Session,
        changes: &[(Arc<str>, Option<u64>)],
        limits: Option<ShardLimits>,
    ) -> bool {
        let Some(limits) = limits else { return true };
        let (mut more, mut less) = (0, 0);
        for (filter, options) in changes {
            match (session.subscriptions.contains_key(filter), options) {
                (false, Some(_)) => more += filter_bytes(filter),
                (true, None) => less += filter_bytes(filter),
                _ => {}
            }
        }
        self.has_room_for_filters(key, session, less, more, limits)
    }

    /// Whether a session may replace filters of `old` bytes by filters of `new` bytes.
    pub(crate) fn has_room_for_filters(
        &self,
        key: &ClaimKey,
        session: &Session,
        old: u64,
        new: u64,
        limits: ShardLimits,
    ) -> bool {
        let limits = self.limits_for(key.broker, session.owner, limits);
        new <= old || self.tally(key.broker).filter_bytes + (new - old) <= limits.filter_bytes
    }

    /// What the broker has in this shard.
    pub fn tally(&self, broker: BrokerId) -> Tally {
        self.tallies.get(&broker).copied().unwrap_or_default()
    }

    /// Changes the broker's count.
    pub(crate) fn recount(&mut self, broker: BrokerId, change: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally(broker);
        change(&mut tally);
        if tally == Tally::default() {
            self.tallies.remove(&broker);
        } else {
            self.tallies.insert(broker, tally);
        }
    }

    /// Adds `more` to the broker's [`Tally::memory`], and subtracts `less`.
    pub(crate) fn count_memory(&mut self, broker: BrokerId, more: usize, less: usize) {
        if more != less {
            self.recount(broker, |tally| tally.memory = (tally.memory + more).saturating_sub(less));
        }
    }

    fn count_all_memory(&mut self) {
        let attached = self.attached.values().map(|it| (it.key.broker, it.memory()));
        let wills = self.firing.iter().map(|((key, _), message)| (key.broker, footprint::of_will(message.len())));
        let sessions = self.sessions.iter().map(|(key, it)| (key.broker, it.memory(&key.client) + it.will_memory()));
        let mut sums = BTreeMap::<BrokerId, usize>::new();
        for (broker, bytes) in attached.chain(wills).chain(sessions).chain(self.staged_memory()) {
            *sums.entry(broker).or_default() += bytes;
        }
        for (broker, bytes) in sums {
            self.count_memory(broker, bytes, 0);
        }
    }

    /// Counts everything from scratch.
    pub(crate) fn count_all(&mut self) {
        self.count_all_memory();
        self.count_all_handshakes();
        let waiting = self.records.iter().filter(|(_, record)| record.waiting.is_some()).map(|(key, _)| key.broker);
        let wills = self.due_wills.keys().chain(self.firing.keys().map(|(key, _)| key)).map(|key| key.broker);
        let sessions = self.sessions.iter().map(|(key, session)| (key.broker, session.filter_bytes()));
        let (waiting, wills): (Vec<_>, Vec<_>) = (waiting.collect(), wills.collect());
        let sessions: Vec<_> = sessions.collect();
        waiting.into_iter().for_each(|broker| self.recount(broker, |tally| tally.waiting += 1));
        wills.into_iter().for_each(|broker| self.recount(broker, |tally| tally.wills += 1));
        let shared = Vec::from_iter(self.queues.shared.keys().map(|key| key.broker));
        shared.into_iter().for_each(|broker| self.recount(broker, |tally| tally.shared += 1));
        for (broker, bytes) in sessions {
            self.recount(broker, |tally| {
                (tally.sessions, tally.filter_bytes) = (tally.sessions + 1, tally.filter_bytes + bytes);
            });
        }
    }

    /// Handles a proposal that carries its broker's limits.
    pub(crate) fn bounded(&mut self, bounded: Bounded, out: &mut Vec<crate::Effect>) -> Outcome {
        self.numbered(bounded.numbered, Some(bounded.limits), out)
    }
}
