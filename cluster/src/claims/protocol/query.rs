//! Requests of workers about the subscriptions of a session, which its shard stores. A request may take several
//! proposals, one after the other.

use std::collections::VecDeque;
use std::sync::Arc;

use rookery_base::ids::{Epoch, Nonce, WorkerId};
use rookery_base::limits::MAX_WILL_BYTES;
use rookery_base::topics::ReadRights;
use rookery_shard::worker_api::{ClaimEvent, Membership, Owner, Subscription, SubscriptionChanges};
use rookery_shard::{ClaimKey, Claimant, Outcome, Proposal, Refusal, Resumption};

use super::sizes::CHANGE_OVERHEAD;

/// Most bytes of changes in one proposal. A single filter above it is refused.
const CHANGES_BYTES: usize = MAX_WILL_BYTES;

/// Filters with the options of the subscription, or `None` to unsubscribe.
type Changes = Vec<(Arc<str>, Option<u64>)>;

/// A request of a worker.
#[derive(Debug)]
pub struct Query {
    /// The client.
    pub key: ClaimKey,
    /// The connection that the session's claim was granted to.
    pub by: Claimant,
    worker: WorkerId,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The shard stores `rights`, and `left` part by part. `stored` says whether it has stored all so far. Then the
    /// session joins or leaves the `shares`, in their shards.
    Storing {
        nonce: Nonce,
        epoch: Epoch,
        token: u64,
        rights: Option<ReadRights>,
        left: VecDeque<Changes>,
        shares: VecDeque<(Arc<str>, Membership)>,
        owner: Option<Owner>,
        stored: bool,
    },
    /// The shard returns the subscriptions, part by part.
    Reading { nonce: Nonce, found: Vec<Subscription> },
    /// The worker gets this answer.
    Done(ClaimEvent),
}

/// The next step of a [`Query`].
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Propose this to the shard. Then call [`Query::answered`].
    Propose(Proposal),
    /// Post this answer to the worker. Then the query has ended.
    Answer(WorkerId, ClaimEvent),
}

impl Query {
    /// Stores changes of subscriptions. `holder` is the holder of the claim and its worker. Answered by
    /// [`ClaimEvent::Persisted`] or [`ClaimEvent::OverQuota`].
    pub fn store(holder: (Claimant, WorkerId), changes: SubscriptionChanges) -> Self {
        let (by, worker) = holder;
        let SubscriptionChanges { broker, client, epoch, nonce, token, changes, shares, owner, rights } = changes;
        // Without them, the queue also gets forbidden messages, which the worker withholds.
        let rights = rights.filter(|rights| rights.bytes() <= ReadRights::MAX_STORED_BYTES);
        let phase = Phase::Storing {
            nonce,
            epoch,
            token,
            rights,
            left: parts(changes),
            shares: shares.into(),
            owner,
            stored: true,
        };
        Self { key: ClaimKey { broker, client }, by, worker, phase }
    }

    /// Reads the subscriptions for the connection `nonce`. `holder` is the holder of the claim and its worker. Answered
    /// by [`ClaimEvent::Recalled`].
    pub fn recall(holder: (Claimant, WorkerId), key: ClaimKey, nonce: Nonce) -> Self {
        let (by, worker) = holder;
        Self { key, by, worker, phase: Phase::Reading { nonce, found: Vec::new() } }
    }

    /// The next step.
    pub fn step(&mut self) -> Step {
        let (key, by) = (self.key.clone(), self.by);
        match &mut self.phase {
            Phase::Storing { nonce, epoch, token, rights, left, shares, owner, stored } => {
                if let Some(rights) = rights.take() {
                    return Step::Propose(Proposal::Restrict { key, nonce: *nonce, epoch: *epoch, rights });
                }
                if let Some(changes) = left.pop_front() {
                    return Step::Propose(Proposal::Subscribe { key, nonce: *nonce, epoch: *epoch, changes });
                }
                match shares.pop_front().filter(|_| *stored) {
                    Some((client, membership)) => {
                        Step::Propose(Proposal::share(ClaimKey { client, ..key }, membership, *owner))
                    }
                    None => Step::Answer(
                        self.worker,
                        ClaimEvent::Persisted { nonce: *nonce, token: *token, stored: *stored },
                    ),
                }
            }
            Phase::Reading { found, .. } => {
                let after = found.last().map(|(filter, _)| filter.clone());
                Step::Propose(Proposal::Recall { key, nonce: by.nonce, after })
            }
            Phase::Done(event) => Step::Answer(self.worker, event.clone()),
        }
    }

    /// Takes the outcome of the last [`Step::Propose`]. `None` if it did not come in time. `is_everywhere` tells whether all
    /// live nodes have a version of the shard's filters.
    pub fn answered(&mut self, outcome: Option<Outcome>, is_everywhere: impl FnOnce(u64) -> bool) {
        match &mut self.phase {
            Phase::Storing { nonce, token, stored, .. } => match outcome {
                Some(Outcome::Done | Outcome::Spent) => {}
                Some(Outcome::Refused(Refusal::QuotaExceeded)) => {
                    self.phase = Phase::Done(ClaimEvent::OverQuota { nonce: *nonce, token: *token });
                }
                _ => *stored = false,
            },
            Phase::Reading { nonce, found } => {
                let subscriptions = match outcome {
                    Some(Outcome::Subscriptions { subscriptions, more }) => {
                        found.extend(subscriptions);
                        if more {
                            return;
                        }
                        Some(std::mem::take(found))
                    }
                    Some(Outcome::Resumed(resumption)) => {
                        let Resumption { subscriptions, queue, filters_version, .. } = *resumption;
                        let (nonce, subscriptions) = (*nonce, [std::mem::take(found), subscriptions].concat());
                        let (queue, is_announced) = (queue.into(), filters_version.is_some_and(is_everywhere));
                        self.phase = Phase::Done(ClaimEvent::Resumed { nonce, subscriptions, queue, is_announced });
                        return;
                    }
                    _ => None,
                };
                self.phase = Phase::Done(ClaimEvent::Recalled { nonce: *nonce, subscriptions });
            }
            Phase::Done(_) => {}
        }
    }
}

/// Splits changes into parts that fit into a proposal.
fn parts(changes: Changes) -> VecDeque<Changes> {
    let mut parts: VecDeque<Changes> = VecDeque::new();
    let mut bytes = usize::MAX;
    for change in changes {
        let size = change.0.len() + CHANGE_OVERHEAD;
        match parts.back_mut() {
            Some(part) if bytes.saturating_add(size) <= CHANGES_BYTES => {
                part.push(change);
                bytes += size;
            }
            _ => {
                parts.push_back(vec![change]);
                bytes = size;
            }
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, NodeId};

    use super::*;

    const BY: Claimant =
        Claimant { incarnation: Incarnation { node: NodeId(1), number: IncarnationNumber(1) }, nonce: Nonce(1) };
    const WORKER: WorkerId = WorkerId(3);

    fn key() -> ClaimKey {
        ClaimKey { broker: BrokerId(1), client: "c".into() }
    }

    fn store(changes: Changes) -> Query {
        let ClaimKey { broker, client } = key();
        let changes = SubscriptionChanges {
            broker,
            client,
            epoch: Epoch(1),
            nonce: Nonce(2),
            token: 7,
            changes,
            shares: Vec::new(),
            owner: None,
            rights: None,
        };
        Query::store((BY, WORKER), changes)
    }

    #[test]
    fn many_changes_are_proposed_in_parts() {
        let filter = |n: usize| -> Arc<str> { format!("{n}/{}", "x".repeat(10_000)).into() };
        let of_nine = parts((0..9).map(|n| (filter(n), Some(1))).collect());
        assert_eq!(of_nine.iter().map(Vec::len).collect::<Vec<_>>(), [4, 4, 1]);
        assert_eq!(parts(Vec::new()), VecDeque::<Changes>::new());
        assert_eq!(parts(vec![("x".repeat(CHANGES_BYTES).into(), None)]).len(), 1, "refused when it is proposed");
    }

    #[test]
    fn changes_are_stored_if_all_parts_are() {
        let answer = |event| Step::Answer(WORKER, event);
        let stored = |stored| answer(ClaimEvent::Persisted { nonce: Nonce(2), token: 7, stored });
        assert_eq!(store(Vec::new()).step(), stored(true));
        let long: Arc<str> = "x".repeat(CHANGES_BYTES / 2).into();
        let two_parts = || store(vec![(long.clone(), None), (long.clone(), Some(1))]);
        for (first, end) in [(Some(Outcome::Done), stored(true)), (None, stored(false))] {
            let mut query = two_parts();
            for outcome in [first, Some(Outcome::Done)] {
                assert_matches!(query.step(), Step::Propose(Proposal::Subscribe { .. }));
                query.answered(outcome, |_| false);
            }
            assert_eq!(query.step(), end);
        }
        let mut query = two_parts();
        query.step();
        query.answered(Some(Outcome::Refused(Refusal::QuotaExceeded)), |_| false);
        assert_eq!(query.step(), answer(ClaimEvent::OverQuota { nonce: Nonce(2), token: 7 }));
    }

    #[test]
    fn a_resumed_session_is_announced_only_if_all_nodes_have_its_version_of_the_filters() {
        for (filters_version, expected) in [(Some(7), true), (Some(8), false), (None, false)] {
            let (subscriptions, queue, ended) = Default::default();
            let resumed = Outcome::Resumed(Box::new(Resumption { subscriptions, queue, ended, filters_version }));
            let mut query = Query::recall((BY, WORKER), key(), Nonce(2));
            query.answered(Outcome::decode(&resumed.encode()).ok(), |version| version <= 7);
            let Step::Answer(_, ClaimEvent::Resumed { is_announced, .. }) = query.step() else { panic!("no answer") };
            assert_eq!(is_announced, expected);
        }
    }

    #[test]
    fn subscriptions_are_read_to_the_last() {
        let page = |filter: &str, more| Outcome::Subscriptions { subscriptions: vec![(filter.into(), 1)], more };
        let read = |after: Option<&str>| {
            Step::Propose(Proposal::Recall { key: key(), nonce: BY.nonce, after: after.map(Arc::from) })
        };
        let recalled = |subscriptions| Step::Answer(WORKER, ClaimEvent::Recalled { nonce: Nonce(2), subscriptions });
        let mut query = Query::recall((BY, WORKER), key(), Nonce(2));
        assert_eq!(query.step(), read(None));
        query.answered(Some(page("a", true)), |_| false);
        assert_eq!(query.step(), read(Some("a")));
        query.answered(Some(page("b", false)), |_| false);
        assert_eq!(query.step(), recalled(Some(vec![("a".into(), 1), ("b".into(), 1)])));
        let mut query = Query::recall((BY, WORKER), key(), Nonce(2));
        query.step();
        query.answered(None, |_| false);
        assert_eq!(query.step(), recalled(None));
    }
}
