//! Resting claims. Their connections have ended and left neither a session nor a will, and the shard is not told yet.
//! If the client connects to this node again, the new connection reuses the claim.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{Epoch, Incarnation};
use rookery_base::limits::CLAIM_RESEND;
use rookery_shard::{ClaimKey, Claimant};

/// Shortest time that a claim rests, unless another connection claims the client ID.
pub const REST: Duration = Duration::from_millis(250);
const _: () = assert!(REST.as_millis() <= CLAIM_RESEND.as_millis());

/// A claim as the shard granted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The connection.
    pub by: Claimant,
    /// The epoch of the claim.
    pub epoch: Epoch,
}

/// The resting claims of a node.
#[derive(Debug)]
pub struct RestingClaims {
    max: usize,
    claims: BTreeMap<ClaimKey, (Moment, Grant)>,
    /// The same claims by the time since which they rest.
    since: BTreeSet<(Moment, ClaimKey)>,
}

impl RestingClaims {
    /// No claims, and never more than `max`.
    pub fn new(max: usize) -> Self {
        Self { max, claims: BTreeMap::new(), since: BTreeSet::new() }
    }

    /// Adds a claim. False if there is no room, or if another claim of the client rests.
    pub fn add(&mut self, now: Moment, key: &ClaimKey, grant: Grant) -> bool {
        if self.claims.len() >= self.max || self.claims.contains_key(key) {
            return false;
        }
        self.claims.insert(key.clone(), (now, grant));
        self.since.insert((now, key.clone()));
        true
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.claims.len()
    }

    /// Removes the claim of a client, and returns it if it belongs to `incarnation`.
    pub fn take(&mut self, key: &ClaimKey, incarnation: Incarnation) -> Option<Grant> {
        self.remove(key).filter(|grant| grant.by.incarnation == incarnation)
    }

    fn remove(&mut self, key: &ClaimKey) -> Option<Grant> {
        let (since, grant) = self.claims.remove(key)?;
        self.since.remove(&(since, key.clone()));
        Some(grant)
    }

    /// Whether a claim rests that was granted to `by`.
    pub fn has(&self, key: &ClaimKey, by: Claimant) -> bool {
        self.claims.get(key).is_some_and(|(_, resting)| resting.by == by)
    }

    /// Removes exactly this claim. False if it does not rest.
    pub fn take_grant(&mut self, key: &ClaimKey, grant: Grant) -> bool {
        self.claims.get(key).is_some_and(|(_, resting)| *resting == grant) && self.remove(key).is_some()
    }

    /// When to call [`RestingClaims::due`]. Claims that began to rest at about the same time are released together.
    pub fn next(&self) -> Option<Moment> {
        self.since.first().map(|(since, _)| (*since + REST).next(REST))
    }

    /// Removes the claims that have rested for [`REST`].
    pub fn due(&mut self, now: Moment) -> Vec<(ClaimKey, Grant)> {
        let mut due = Vec::new();
        while let Some((since, key)) = self.since.first()
            && now.since(*since) >= REST
        {
            let key = key.clone();
            due.extend(self.remove(&key).map(|grant| (key, grant)));
        }
        due
    }

    /// Removes the claims for which `keep` is false.
    pub fn retain(&mut self, keep: impl Fn(&Grant) -> bool) {
        self.claims.retain(|_, (_, grant)| keep(grant));
        let claims = &self.claims;
        self.since.retain(|(_, key)| claims.contains_key(key));
    }
}
