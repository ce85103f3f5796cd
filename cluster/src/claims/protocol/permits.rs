//! Decides who may add a session or filters to a broker that is near its limits.
//!
//! A node works in rounds for each broker: it counts in all shards, gives permits, and waits for their outcomes. Other
//! nodes may do the same meanwhile, so each round grants only this node's share of the free capacity.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::Owner;
use rookery_shard::{ClaimKey, SessionCount, SessionLimits, SessionUse};

/// A proposal that needs a permit. `W` waits for the decision.
#[derive(Debug)]
pub struct Applicant<W> {
    /// The client.
    pub key: ClaimKey,
    /// The identity of its connection.
    pub owner: Option<Owner>,
    /// What the proposal adds at most.
    pub needs: SessionUse,
    /// Gets the decision.
    pub waiter: W,
}

/// The decisions of one round.
#[derive(Debug)]
pub struct Round<W> {
    /// They may propose now.
    pub permitted: Vec<Applicant<W>>,
    /// The broker has no room for them.
    pub refused: Vec<Applicant<W>>,
    /// They wait for the next round.
    pub deferred: Vec<Applicant<W>>,
}

impl<W> Round<W> {
    /// Decides in order. All applicants must have come before the count began. `nodes` is the number of live nodes.
    pub fn decide(applicants: Vec<Applicant<W>>, limits: &SessionLimits, count: &SessionCount, nodes: u64) -> Self {
        let mut round = Self { permitted: Vec::new(), refused: Vec::new(), deferred: Vec::new() };
        let mut given = SessionUse::default();
        for applicant in applicants {
            let free = limits.free(count, applicant.owner);
            let fits = |wanted: SessionUse, parts: u64| {
                wanted.sessions <= free.sessions / parts && wanted.filter_bytes <= free.filter_bytes / parts
            };
            if !fits(applicant.needs, 1) {
                round.refused.push(applicant);
            } else if round.permitted.is_empty() || fits(given + applicant.needs, nodes.max(1)) {
                given = given + applicant.needs;
                round.permitted.push(applicant);
            } else {
                round.deferred.push(applicant);
            }
        }
        round
    }
}

/// The applicants for the next round of each broker whose rounds are running.
#[derive(Debug)]
pub struct Applicants<W>(BTreeMap<BrokerId, Vec<Applicant<W>>>);

impl<W> Default for Applicants<W> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<W> Applicants<W> {
    /// Returns whether the caller must begin the broker's rounds.
    pub fn add(&mut self, applicant: Applicant<W>) -> bool {
        let is_first = !self.0.contains_key(&applicant.key.broker);
        self.0.entry(applicant.key.broker).or_default().push(applicant);
        is_first
    }

    /// The applicants of the next round. If there are none, the broker's rounds have ended.
    pub fn next_round(&mut self, broker: BrokerId, mut deferred: Vec<Applicant<W>>) -> Vec<Applicant<W>> {
        deferred.append(self.0.entry(broker).or_default());
        if deferred.is_empty() {
            self.0.remove(&broker);
        }
        deferred
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_gives_away_its_nodes_part_and_refuses_only_at_the_limit() {
        let limits = SessionLimits::new(30, 0, SessionUse { sessions: u64::MAX, filter_bytes: u64::MAX }, 16);
        let decided = [0, 29, 30].map(|sessions| {
            let key = ClaimKey { broker: BrokerId(1), client: "c".into() };
            let applicant = |waiter| Applicant { key: key.clone(), owner: None, needs: SessionUse::SESSION, waiter };
            let count = SessionCount { total: SessionUse { sessions, filter_bytes: 0 }, largest: None };
            let round = Round::decide((0..50).map(applicant).collect(), &limits, &count, 3);
            [round.permitted.len(), round.deferred.len(), round.refused.len()]
        });
        assert_eq!(decided, [[10, 40, 0], [1, 49, 0], [0, 0, 50]]);
    }
}
