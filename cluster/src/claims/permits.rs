//! Driver of [`permits`](super::protocol::permits): repeats the proposals that a shard could not admit by itself.

use std::time::Duration;

use rookery_base::consensus::ProposeError;
use rookery_base::ids::BrokerId;
use rookery_shard::{ClaimKey, Claimant, Outcome, Proposal, Refusal, SessionUse};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::Claims;
use super::protocol::permits::{Applicant, Round};
use super::protocol::registry::{Action, Purpose};
use super::protocol::stream::Answer;

/// How long a count waits for a shard without a leader.
const COUNT_WITHIN: Duration = Duration::from_secs(5);

/// Drop it when the proposal has its outcome. The broker's next round waits for that.
pub(super) type Permit = mpsc::Sender<()>;
/// Gets a permit, or `None` if the broker has no room. It is dropped if the count fails.
pub(super) type Decision = oneshot::Sender<Option<Permit>>;

impl Claims {
    /// Whether a proposal without a permit, which got this answer, may succeed with one.
    pub(super) fn needs_permit(&self, key: &ClaimKey, answer: &Answer) -> bool {
        matches!(answer, Ok(Outcome::Refused(Refusal::QuotaExceeded)))
            && self.0.meta.session_limits(key.broker).is_some()
    }

    pub(super) async fn claim_with_permit(self, key: ClaimKey, by: Claimant) {
        match self.permit(&key, by, SessionUse::SESSION).await {
            Ok(permit) => {
                let action = self.0.registry.lock().propose_claim(by);
                if let Some(Action::Propose(request)) = action {
                    self.propose_for_connection(request, Some(permit));
                }
            }
            Err(answer) => self.update(|registry, now| registry.answered(now, Purpose::Claim(key, by), answer)),
        }
    }

    /// As [`Claims::propose_and_wait`], and once more with a permit if the proposal needs one.
    pub(super) async fn propose_within_limits(&self, key: &ClaimKey, by: Claimant, proposal: &Proposal) -> Answer {
        let answer = self.propose_and_wait(key, by, proposal.clone()).await;
        if self.needs_permit(key, &answer)
            && let Some(needs) = SessionUse::of_filters(proposal)
        {
            return match self.permit(key, by, needs).await {
                Ok(_permit) => self.propose_and_wait(key, by, proposal.clone()).await,
                Err(answer) => answer,
            };
        }
        answer
    }

    /// Waits for a permit. The error is the answer to the proposal.
    async fn permit(&self, key: &ClaimKey, by: Claimant, needs: SessionUse) -> Result<Permit, Answer> {
        let owner = self.0.registry.lock().owner(by.nonce);
        let (waiter, decision) = oneshot::channel();
        if self.0.applicants.lock().add(Applicant { key: key.clone(), owner, needs, waiter }) {
            self.0.runtime.spawn(self.clone().run_rounds(key.broker));
        }
        match decision.await {
            Ok(permit) => permit.ok_or(Ok(Outcome::Refused(Refusal::QuotaExceeded))),
            Err(_) => Err(Err(ProposeError::Unavailable)),
        }
    }

    async fn run_rounds(self, broker: BrokerId) {
        let mut deferred = Vec::new();
        loop {
            let applicants = self.0.applicants.lock().next_round(broker, deferred);
            if applicants.is_empty() {
                return;
            }
            deferred = self.run_round(broker, applicants).await.unwrap_or_default();
        }
    }

    /// Returns the deferred applicants. `None` if the count has failed.
    async fn run_round(
        &self,
        broker: BrokerId,
        applicants: Vec<Applicant<Decision>>,
    ) -> Option<Vec<Applicant<Decision>>> {
        let count = timeout(COUNT_WITHIN, self.0.feeds.get()?.count_sessions(broker)).await.ok()?;
        let limits = self.0.meta.session_limits(broker)?;
        let round = Round::decide(applicants, &limits, &count, self.0.meta.live().len() as u64);
        let (permit, mut all_dropped) = mpsc::channel(1);
        // Sending fails only while the node stops.
        for applicant in round.refused {
            let _ = applicant.waiter.send(None);
        }
        for applicant in round.permitted {
            self.0.streams.permit(applicant.key);
            let _ = applicant.waiter.send(Some(permit.clone()));
        }
        drop(permit);
        all_dropped.recv().await;
        self.0.streams.end_permits(broker);
        Some(round.deferred)
    }
}
