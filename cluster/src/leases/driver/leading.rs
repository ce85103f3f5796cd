//! The metadata leader's side: it answers requests for renewal, and ends the leases that have expired.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_base::ids::{Incarnation, NodeId};
use rookery_base::limits::{LEASE, LEASE_ANSWER};
use rookery_base::names::named;
use tracing::{error, info, warn};

use super::Lease;
use crate::leases::{Duty, Renewal, Request, Verdict};

/// How often the leader looks for expired leases.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// The same while all nodes renew their leases in time.
const PUNCTUAL_CHECK_EVERY: Duration = Duration::from_millis(500);
const _: () = assert!(CHECK_EVERY.as_millis() * 4 < LEASE.as_millis());

impl Lease {
    /// Answers a request for renewal as the metadata leader. The request must have arrived before this call (R2).
    pub async fn renew_for(&self, Renewal { incarnation, disk_hangs, follows }: Renewal) -> Verdict {
        let it = &self.0;
        let asked = it.clock.now();
        let round = match follows {
            Some(term) if it.consensus.leads_with(self.0.group, incarnation.node, term).await => None,
            _ => match self.ask_quorum(incarnation).await {
                None => return Verdict::NotLeader,
                round => round,
            },
        };
        // A new leader answers as soon as it can. A refusal would cost the node a pause and two more round trips.
        if let Some(term) = self.term_led() {
            let mut took_over = it.took_over.subscribe();
            let _in_time_or_not = tokio::time::timeout(LEASE_ANSWER, took_over.wait_for(|last| *last >= term)).await;
        }
        // Reads the term first. If a later term has begun since, the table refuses the request.
        let status = it.consensus.status(it.group);
        let (live, ended, has_left) = (
            it.meta.live().contains(&incarnation),
            it.meta.has_ended(incarnation),
            it.meta.has_left_groups(incarnation.node),
        );
        let nodes = status.voters.len() + status.learners.len();
        let flapped = it.consensus.flapped(it.group, incarnation.node);
        let request = Request { incarnation, asked, round, disk_hangs, live, ended, has_left, nodes, flapped };
        let verdict = it.table.lock().answer(it.clock.now(), status.leads.then_some(status.term), request);
        if verdict == Verdict::Quarantined {
            warn!(%incarnation, "node {} keeps losing contact; it gets no lease until its network stops flapping", named(incarnation.node));
        }
        verdict
    }

    /// `from` reports to this node, the metadata leader, that `incarnation` does not carry out a revocation.
    pub fn stuck(&self, incarnation: Incarnation, from: NodeId) {
        if !self.0.table.lock().report_stuck(self.0.clock.now(), incarnation, from) {
            return;
        }
        self.0.stats.reported_stuck.fetch_add(1, Ordering::Relaxed);
        error!(%incarnation, reported_by = %from, "node {} does not carry out a revocation; its lease will not be renewed", named(incarnation.node));
    }

    /// Has a quorum confirm that this node leads group 0, for a request of `incarnation`. Returns how long the round
    /// took, or `None` if it failed.
    async fn ask_quorum(&self, incarnation: Incarnation) -> Option<Duration> {
        let it = &self.0;
        let delay = it.table.lock().delay(it.clock.now(), incarnation);
        if delay > Duration::ZERO {
            tokio::time::sleep(delay).await;
        }
        let begun = it.clock.now();
        it.consensus.confirm_leadership(self.0.group).await.ok()?;
        Some(it.clock.now().since(begun))
    }

    /// The term in which this node leads group 0, if it does.
    fn term_led(&self) -> Option<u64> {
        let status = self.0.consensus.status(self.0.group);
        status.leads.then_some(status.term)
    }

    /// Runs for ever.
    pub(super) async fn lead(self) {
        let mut followed = None;
        loop {
            let status = self.0.consensus.status(self.0.group);
            followed = status.leader.filter(|leader| *leader != self.0.node).or(followed);
            let leads = status.leads.then_some(status.term);
            let now = self.0.clock.now();
            let duty = self.0.table.lock().check(now, leads, || self.0.meta.live());
            match duty {
                Duty::TakeOver { term } if self.take_over(term).await => {
                    if let Some(leader) = followed.take() {
                        self.0.table.lock().note_predecessor(self.0.clock.now(), leader);
                    }
                    continue;
                }
                Duty::TakeOver { .. } | Duty::Follow => {}
                Duty::End { term, incarnations } => self.end_incarnations(term, incarnations).await,
            }
            let changed = self.0.consensus.changed(self.0.group, status);
            let now = self.0.clock.now();
            let every = if self.0.table.lock().all_punctual(now) { PUNCTUAL_CHECK_EVERY } else { CHECK_EVERY };
            match leads {
                Some(_) => _ = tokio::time::timeout(now.next(every).lazily().since(now), changed).await,
                None => _ = changed.await,
            }
        }
    }

    /// Carries out [`Duty::TakeOver`]. Returns whether this node keeps the leases from now on.
    async fn take_over(&self, term: u64) -> bool {
        let done = tokio::try_join!(self.0.consensus.linearize(self.0.group), self.0.meta.lead_leases(term));
        let leads = self.term_led();
        let keeps = done.is_ok() && self.0.table.lock().took_over(term, leads);
        self.0.took_over.send_replace(term);
        if keeps {
            info!(term, "this node now grants the leases of all nodes");
        }
        keeps
    }

    async fn end_incarnations(&self, term: u64, incarnations: Vec<Incarnation>) {
        let ends = incarnations.into_iter().map(|incarnation| async move {
            warn!(%incarnation, "the lease of node {} expired; its clients are free to connect elsewhere", named(incarnation.node));
            match self.0.meta.expire(incarnation, Some(term)).await {
                Ok(()) => drop(self.0.stats.expiries.fetch_add(1, Ordering::Relaxed)),
                Err(why) => warn!(%incarnation, "the expiry of node {}'s lease was not committed: {why}", named(incarnation.node)),
            }
        });
        futures_util::future::join_all(ends).await;
    }
}
