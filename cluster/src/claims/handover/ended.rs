//! Tells workers which of the sessions that they keep have ended.
//!
//! When a session ends, its shard's leader sends one [`ClaimEvent::Discard`] to the session's home. That notice may be
//! lost. The home would then queue messages for the session for ever, among them messages of shared subscriptions that
//! another member should get. So workers ask from time to time.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use rookery_base::ids::{GroupId, SessionId, WorkerId};
use rookery_shard::worker_api::{ClaimEvent, KeptSession};
use tracing::debug;

use crate::claims::Claims;

impl Claims {
    /// Posts a [`ClaimEvent::Discard`] to `worker` for each of these sessions that has ended. If a shard does not
    /// answer, the worker must ask again.
    pub fn find_ended(&self, worker: WorkerId, kept: Vec<KeptSession>) {
        let mut by_group: BTreeMap<GroupId, Vec<KeptSession>> = BTreeMap::new();
        for session in kept {
            by_group.entry(self.0.meta.group_of(session.broker, &session.client)).or_default().push(session);
        }
        let sessions = self.clone();
        // One task for each request of a worker. Its calls have deadlines.
        self.0.runtime.spawn(async move {
            join_all(by_group.into_iter().map(|(group, kept)| sessions.find_in(group, worker, kept))).await;
        });
    }

    async fn find_in(&self, group: GroupId, worker: WorkerId, kept: Vec<KeptSession>) {
        let names: Vec<SessionId> = kept.iter().map(|it| it.session).collect();
        let Some(ended) = self.ask_ended(group, names).await else {
            return debug!(%group, "whether kept sessions have ended is not known");
        };
        let ended: BTreeSet<SessionId> = ended.into_iter().collect();
        for KeptSession { broker, client, session } in kept.into_iter().filter(|it| ended.contains(&it.session)) {
            self.post(worker, ClaimEvent::Discard { broker, client, session });
        }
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
    pub(in crate::claims) fn ended_here(&self, group: GroupId, names: &[SessionId]) -> Option<Vec<SessionId>> {
        let placed = self.0.meta.replicas(group).contains(&self.0.node);
        if !placed || self.0.consensus.status(group).stopped.is_some() {
            return None;
        }
        let view = self.0.shards.view(group)?;
        Some(names.iter().copied().filter(|name| view.is_over(*name)).collect())
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{Epoch, NodeId, Nonce};
    use rookery_shard::worker_api::{Home, Keep, Leave};

    use super::*;
    use crate::claims::testing::{BROKER, Node, World};

    /// The notice of the end is lost. The worker asks, on a node with a replica and on one without.
    #[tokio::test(start_paused = true)]
    async fn a_worker_learns_that_a_session_has_ended_when_the_notice_was_lost() {
        for replica in [true, false] {
            let world = World::new();
            let (mut one, mut two) = (Node::start(&world, 1).await, Node::start(&world, 2).await);
            if !replica {
                world.drop_replica(two.meta.group_of(BROKER, "c"), NodeId(2));
            }
            two.claim_session("c", 1, 100);
            let epoch = two.granted().await;
            let home = two.lease.incarnation().map(|incarnation| Home { incarnation, worker: WorkerId(0) });
            let leave = Leave { keep: Some(Keep { expiry: Some(100), home }), fire_will: false };
            two.sessions.release(BROKER, "c".into(), epoch, Nonce(1), leave);
            let kept = |name: Epoch| KeptSession { broker: BROKER, client: "c".into(), session: SessionId(name.0) };
            world.notices_lost.lock().insert(NodeId(2));
            one.claim_session("c", 1, 100);
            let next = one.granted().await;
            // The current session has not ended, and a later one neither.
            two.sessions.find_ended(WorkerId(0), vec![kept(next), kept(epoch), kept(Epoch(next.0 + 1))]);
            let KeptSession { broker, client, session } = kept(epoch);
            assert_eq!(two.next().await, ClaimEvent::Discard { broker, client, session });
            two.sessions.find_ended(WorkerId(0), vec![kept(next)]);
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            assert!(two.events.try_recv().is_err());
        }
    }
}
