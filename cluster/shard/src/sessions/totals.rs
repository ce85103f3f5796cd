//! A broker's limits on sessions, over all its shards.
//!
//! Client IDs spread over the shards by chance. A shard that holds far less than its even share therefore shows that the
//! broker is below its limit, and decides alone. Otherwise the proposer counts in all shards first.

use std::ops::Add;

use rookery_base::ids::BrokerId;
use rookery_base::limits::{SHARD_FILTER_BYTES, SHARD_SESSIONS, USUAL_SESSION_FILTER_BYTES, USUAL_SESSIONS};
use rookery_base::quota::Holdings;
use serde::{Deserialize, Serialize};

use super::bounds::filter_bytes;
use crate::worker_api::Owner;
use crate::{ClaimKey, Proposal, ShardLimits, ShardState};

/// Filters come to a shard session by session. Their spread is estimated as if each session had at least so many bytes.
const FILTER_UNIT: u64 = 4096;
/// A shard always decides alone about this fraction (1/32) of its even share of filter bytes.
const FILTER_FRACTION: u64 = 32;

/// A number of sessions, and the bytes that their filters count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionUse {
    /// Persistent sessions.
    pub sessions: u64,
    /// See [`ShardLimits::filter_bytes`].
    pub filter_bytes: u64,
}

impl SessionUse {
    /// What a claim may add.
    pub const SESSION: Self = Self { sessions: 1, filter_bytes: 0 };

    /// What a change of subscriptions or permissions adds at most. `None` for other proposals.
    pub fn of_filters(proposal: &Proposal) -> Option<Self> {
        let filter_bytes = match proposal {
            Proposal::Subscribe { changes, .. } => {
                changes.iter().filter(|(_, options)| options.is_some()).map(|(filter, _)| filter_bytes(filter)).sum()
            }
            Proposal::Restrict { rights, .. } => rights.bytes() as u64,
            _ => return None,
        };
        Some(Self { sessions: 0, filter_bytes })
    }
}

impl Add for SessionUse {
    type Output = Self;

    fn add(self, more: Self) -> Self {
        Self { sessions: self.sessions + more.sessions, filter_bytes: self.filter_bytes + more.filter_bytes }
    }
}

/// What a broker has in one shard, or in all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionCount {
    /// All its sessions.
    pub total: SessionUse,
    /// Its largest identity, with that identity's sessions.
    pub largest: Option<(Owner, SessionUse)>,
}

impl SessionCount {
    /// Adds up the counts of shards. An identity counts only in the shards that have named it.
    pub fn sum(shards: &[Self]) -> Self {
        let named = || shards.iter().filter_map(|shard| shard.largest);
        let sum_of =
            |owner| named().filter(|(it, _)| *it == owner).fold(SessionUse::default(), |sum, (_, it)| sum + it);
        Self {
            total: shards.iter().fold(SessionUse::default(), |sum, shard| sum + shard.total),
            largest: named().map(|(owner, _)| (owner, sum_of(owner))).max_by_key(|(_, held)| held.weight()),
        }
    }
}

/// What a broker may have in all shards together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionLimits {
    limit: SessionUse,
    /// Several identities may exceed `limit` together, but not this.
    ceiling: SessionUse,
    shards: u64,
}

impl SessionLimits {
    /// A limit of 0 selects the usual one.
    pub fn new(sessions: u32, filter_bytes: u64, ceiling: SessionUse, shards: u32) -> Self {
        let limit = SessionUse {
            sessions: if sessions == 0 { USUAL_SESSIONS } else { sessions }.into(),
            filter_bytes: if filter_bytes == 0 { USUAL_SESSION_FILTER_BYTES } else { filter_bytes },
        };
        Self { limit, ceiling, shards: shards.max(1).into() }
    }

    /// What a shard admits without a count: four standard deviations below its even share.
    pub fn uncounted(&self) -> ShardLimits {
        // A shard allows several identities one and a half times as much.
        let limit = SessionUse {
            sessions: self.limit.sessions.min(self.ceiling.sessions / 3 * 2),
            filter_bytes: self.limit.filter_bytes.min(self.ceiling.filter_bytes / 3 * 2),
        };
        let share = self.share(limit, |average| average.saturating_sub((16 * average).isqrt()));
        let least = (limit.filter_bytes / self.shards / FILTER_FRACTION).min(SHARD_FILTER_BYTES);
        ShardLimits { filter_bytes: share.filter_bytes.max(least), ..share }
    }

    /// What a shard admits after a count. Only client IDs that were chosen for their shard reach this. They could
    /// otherwise fill the broker while the other shards still decide alone.
    pub fn counted(&self) -> ShardLimits {
        self.share(self.limit, |average| average + 8 * average.isqrt() + 16)
    }

    fn share(&self, limit: SessionUse, of_average: impl Fn(u64) -> u64) -> ShardLimits {
        let units = (limit.filter_bytes / FILTER_UNIT).min(limit.sessions).max(1);
        let filter_bytes = (limit.filter_bytes / units).saturating_mul(of_average(units / self.shards));
        ShardLimits {
            sessions: of_average(limit.sessions / self.shards).min(SHARD_SESSIONS.into()) as u32,
            filter_bytes: filter_bytes.min(SHARD_FILTER_BYTES),
        }
    }

    /// What `owner` may add to a broker with this count.
    pub fn free(&self, count: &SessionCount, owner: Option<Owner>) -> SessionUse {
        let free = |of: fn(SessionUse) -> u64| {
            let mut holdings = Holdings::default();
            if let Some((largest, held)) = count.largest {
                holdings.resize(largest, 0, of(held));
            }
            holdings.limit_for(owner, of(self.limit)).min(of(self.ceiling)).saturating_sub(of(count.total))
        };
        SessionUse { sessions: free(|it| it.sessions), filter_bytes: free(|it| it.filter_bytes) }
    }
}

impl ShardState {
    /// Counts the broker's sessions, and those that waiting claims will begin. `largest` replaces the largest identity of
    /// this shard.
    pub fn count_sessions(&self, broker: BrokerId, largest: Option<Owner>) -> SessionCount {
        let begins_session = |key: &ClaimKey| {
            let waiting = self.records.get(key).and_then(|record| record.waiting.as_ref());
            waiting.is_some_and(|claim| claim.session_expiry > 0) && !self.sessions.contains_key(key)
        };
        let first = ClaimKey { broker, client: "".into() };
        let contested = self.pending.range(first..).take_while(|(key, _)| key.broker == broker);
        let coming = contested.filter(|(key, _)| begins_session(key)).count() as u64;
        let tally = self.tally(broker);
        SessionCount {
            total: SessionUse { sessions: u64::from(tally.sessions) + coming, filter_bytes: tally.filter_bytes },
            largest: largest.or(tally.largest).zip(self.identities.get(&broker)).map(|(it, all)| (it, all.held_by(it))),
        }
    }
}
