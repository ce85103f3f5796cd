//! Passes reports about connections on to their shards.

use rookery_base::ids::{Epoch, Nonce, WorkerId};
use rookery_shard::worker_api::{ClaimEvent, Report};
use rookery_shard::{Outcome, Progress, Proposal};

use super::{Action, Connection, Purpose, Registry, Request};
use crate::claims::protocol::stream::{Answer, Urgency};

impl Registry {
    /// A worker reports about a watched connection, before it releases the claim. A broker's proposals keep their
    /// order, so the shard has the report before the release.
    pub fn report(&mut self, nonce: Nonce, report: Report) -> Vec<Action> {
        let Some(Connection { key, incarnation, .. }) = self.connections.get(&nonce).map(Box::as_ref) else {
            return Vec::new();
        };
        let (key, incarnation) = (key.clone(), *incarnation);
        let proposal = Proposal::Report { key: key.clone(), nonce, report };
        self.reporting += 1;
        vec![Action::Propose(Request {
            incarnation,
            key,
            proposal,
            urgency: Urgency::CanWait,
            purpose: Purpose::Report,
        })]
    }

    /// A connection reports what it has done with its session's queue, also before it releases the claim.
    pub fn progress(&mut self, nonce: Nonce, epoch: Epoch, progress: Progress) -> Vec<Action> {
        let Some(Connection { key, incarnation, worker, .. }) = self.connections.get(&nonce).map(Box::as_ref) else {
            return Vec::new();
        };
        let (key, incarnation, purpose) = (key.clone(), *incarnation, Purpose::Progress(*worker, nonce));
        let urgency = if progress.retained_queued.is_some() { Urgency::CanWait } else { Urgency::Now };
        let proposal = Proposal::Progress { key: key.clone(), nonce, epoch, progress: progress.into() };
        vec![Action::Propose(Request { incarnation, key, proposal, urgency, purpose })]
    }

    /// Whether the shards have answered all reports.
    pub fn has_reported(&self) -> bool {
        self.reporting == 0
    }
}

/// Passes on the answer to [`Registry::progress`].
pub(super) fn progressed(worker: WorkerId, nonce: Nonce, answer: &Answer) -> Action {
    Action::Post(worker, ClaimEvent::Progressed { nonce, stored: matches!(answer, Ok(Outcome::Done | Outcome::Spent)) })
}
