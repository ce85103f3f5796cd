//! Stores and reads the subscriptions of sessions for workers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_base::consensus::ProposeError;
use rookery_base::ids::{BrokerId, ClientId, GroupId, Nonce, SessionId};
use rookery_base::level::Level;
use rookery_base::limits::CLAIM_TIMEOUT;
use rookery_shard::worker_api::{ClaimEvent, ClusterEvent, SubscriptionChanges};
use rookery_shard::{ClaimKey, Claimant, Outcome, Proposal, is_queued};

use super::Claims;
use super::protocol::query::{Query, Step};
use super::protocol::stream::FAR;
use crate::feeds::Expected;

/// How long a proposal may take.
const ANSWER_WITHIN: Duration = CLAIM_TIMEOUT;
/// Pause before a shard is asked again that has no queues yet.
const ASK_AGAIN: Duration = Duration::from_millis(100);

impl Claims {
    /// Stores changes of a session's subscriptions in its shard. Answered by [`ClaimEvent::Persisted`] or
    /// [`ClaimEvent::OverQuota`].
    pub fn persist(&self, mut changes: SubscriptionChanges) {
        if self.0.meta.level() < Level::IDENTITY_SHARES {
            changes.rights = None;
            changes.owner = None;
        }
        let Some(holder) = self.0.registry.lock().holder(changes.nonce) else { return };
        self.0.runtime.spawn(self.clone().answer(Query::store(holder, changes)));
    }

    /// Reads a session's subscriptions from its shard. Answered by [`ClaimEvent::Recalled`].
    pub fn recall(&self, broker: BrokerId, client: ClientId, nonce: Nonce) {
        let mut registry = self.0.registry.lock();
        let (Some(holder), known) = (registry.holder(nonce), registry.take_resumption(nonce)) else { return };
        drop(registry);
        let mut query = Query::recall(holder, ClaimKey { broker, client }, nonce);
        if let Some(resumption) = known {
            self.take_outcome(&mut query, Some(Outcome::Resumed(resumption)));
            // The caller is the worker itself, so this wakes no thread.
            if let Step::Answer(worker, event) = query.step() {
                return self.post_now(worker, ClusterEvent::Claim(event));
            }
        }
        self.0.runtime.spawn(self.clone().answer(query));
    }

    fn take_outcome(&self, query: &mut Query, outcome: Option<Outcome>) {
        if let (Some(Outcome::Resumed(resumption)), Some(feeds)) = (&outcome, self.0.feeds.get()) {
            feeds.note_ended(&resumption.ended);
        }
        let shard = self.0.meta.group_of(query.key.broker, &query.key.client);
        query.answered(outcome, |version| {
            self.0.feeds.get().is_some_and(|it| it.are_filters_everywhere(shard, version))
        });
    }

    async fn answer(self, mut query: Query) {
        loop {
            match query.step() {
                Step::Propose(proposal) => {
                    let key = match &proposal {
                        Proposal::Share { key, .. } | Proposal::OwnedShare { key, .. } => key,
                        _ => &query.key,
                    };
                    let outcome = self.ask(key, query.by, &proposal).await;
                    self.take_outcome(&mut query, outcome);
                }
                Step::Answer(worker, event) => {
                    if let ClaimEvent::OverQuota { .. } = event {
                        self.0.filters_refused.fetch_add(1, Ordering::Relaxed);
                    }
                    return self.post(worker, event);
                }
            }
        }
    }

    /// The outcome of a proposal to the shard of `key`, once this node and the others have acted on it. `None` if that takes too long.
    async fn ask(&self, key: &ClaimKey, by: Claimant, proposal: &Proposal) -> Option<Outcome> {
        let until = self.0.clock.now() + ANSWER_WITHIN;
        let expected = self.expect(proposal);
        loop {
            match self.propose_within_limits(key, by, proposal).await.ok()? {
                Outcome::NoQueuesYet if self.0.clock.now() < until => tokio::time::sleep(ASK_AGAIN).await,
                Outcome::Subscribed { version } => return self.await_filters(key, version, expected).await,
                outcome => return Some(outcome),
            }
        }
    }

    /// Lets the shard announce the filters of a subscription while it commits them.
    fn expect(&self, proposal: &Proposal) -> Option<Expected> {
        let Proposal::Subscribe { key, changes, .. } = proposal else { return None };
        let feeds = self.0.feeds.get().filter(|_| self.longest_round_trip() >= FAR)?;
        let queued = changes.iter().filter(|(filter, options)| is_queued(filter, *options));
        let filters = queued.map(|(filter, _)| (key.broker, filter.clone())).collect();
        feeds.expect(self.0.meta.group_of(key.broker, &key.client), filters)
    }

    /// Waits until all nodes have this version of the filters of the client's shard. `None` at the timeout.
    async fn await_filters(&self, key: &ClaimKey, version: u64, expected: Option<Expected>) -> Option<Outcome> {
        let shard = self.0.meta.group_of(key.broker, &key.client);
        // A node without workers has no filters.
        let Some(feeds) = self.0.feeds.get() else { return Some(Outcome::Done) };
        feeds.await_filters(shard, version, expected).await.then_some(Outcome::Done)
    }

    /// Those of these sessions that have ended. Asks any replica. It may be behind, but a session that has ended for one replica has ended.
    pub async fn ask_ended(&self, group: GroupId, names: Vec<SessionId>) -> Option<Vec<SessionId>> {
        if let Some(ended) = self.ended_here(group, &names) {
            return Some(ended);
        }
        for node in self.0.meta.replicas(group).into_iter().filter(|node| *node != self.0.node) {
            if let Ok(ended) = self.0.control.ended(node, group, names.clone()).await {
                return Some(ended);
            }
        }
        None
    }

    /// `None` if this node has no replica of `group`, or one that applies nothing any more.
    pub(super) fn ended_here(&self, group: GroupId, names: &[SessionId]) -> Option<Vec<SessionId>> {
        let placed = self.0.meta.replicas(group).contains(&self.0.node);
        if !placed || self.0.consensus.status(group).stopped.is_some() {
            return None;
        }
        let view = self.0.shards.view(group)?;
        Some(names.iter().copied().filter(|name| view.is_over(*name)).collect())
    }

    /// Proposes something to the shard of `key`, in this node's stream, and waits for the outcome.
    pub(super) async fn propose_and_wait(
        &self,
        key: &ClaimKey,
        by: Claimant,
        proposal: Proposal,
    ) -> Result<Outcome, ProposeError> {
        let group = self.0.meta.group_of(key.broker, &key.client);
        let mut pending = self.0.streams.propose(by.incarnation, group, proposal)?;
        tokio::time::timeout(ANSWER_WITHIN, pending.outcome()).await.unwrap_or(Err(ProposeError::Unknown))
    }
}
