//! R14's drain: before a session leaves its home, all nodes hand over to the home what they still have for it. Later
//! publishes also go to the session's next node, because all nodes already know its subscriptions there.

use std::time::Duration;

use futures_util::future::{join, join_all};
use rookery_base::ids::{BrokerId, Incarnation, NodeId};
use rookery_base::limits::SESSION_DRAIN_TIMEOUT;
use rookery_shard::worker_api::Home;

use super::{KeptSessions, SharedControl, SharedMeta};

/// Pause after an attempt that failed at once.
const PAUSE: Duration = Duration::from_millis(50);

/// Waits until every live node has handed its messages of `broker` over to `home`, or has ended. False if one does
/// neither within `limits::SESSION_DRAIN_TIMEOUT`. Call it when all nodes know the subscriptions at the session's next
/// node.
pub async fn drain(
    me: NodeId,
    meta: &SharedMeta,
    control: &SharedControl,
    kept: &dyn KeptSessions,
    broker: BrokerId,
    home: Home,
) -> bool {
    let others = meta.live().into_iter().filter(|incarnation| incarnation.node != me);
    let others = join_all(others.map(|incarnation| one(meta, control, incarnation, broker, home)));
    let all = async {
        let (here, _) = join(kept.drained(broker, home), others).await;
        here
    };
    tokio::time::timeout(SESSION_DRAIN_TIMEOUT, all).await.unwrap_or(false)
}

/// Repeats [`drain`] until it succeeds. This is for a session that has moved to `home`, a worker of this node, and
/// exists nowhere else. A node that does not answer ends sooner or later. False once the incarnation of `home` has
/// ended.
pub async fn drain_at_last(
    meta: &SharedMeta,
    control: &SharedControl,
    kept: &dyn KeptSessions,
    broker: BrokerId,
    home: Home,
) -> bool {
    while !drain(home.incarnation.node, meta, control, kept, broker, home).await {
        if meta.has_ended(home.incarnation) {
            return false;
        }
        tokio::time::sleep(PAUSE).await;
    }
    true
}

async fn one(meta: &SharedMeta, control: &SharedControl, incarnation: Incarnation, broker: BrokerId, home: Home) {
    // An answer of a later incarnation proves that this one has ended.
    while !meta.has_ended(incarnation)
        && !control
            .drain(incarnation.node, broker, home, SESSION_DRAIN_TIMEOUT)
            .await
            .is_ok_and(|other| other >= incarnation)
    {
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::consensus::BoxFuture;
    use rookery_base::ids::WorkerId;
    use rookery_shard::worker_api::SessionAsked;

    use super::*;
    use crate::claims::testing::{Node, World};
    use crate::control::SessionReply;

    struct Kept(bool);

    impl KeptSessions for Kept {
        fn asked(&self, _: WorkerId, _: SessionAsked) -> BoxFuture<'_, Option<SessionReply>> {
            Box::pin(async { None })
        }

        fn drained(&self, _: BrokerId, _: Home) -> BoxFuture<'_, bool> {
            Box::pin(async { self.0 })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn r14_every_live_node_is_heard_or_has_ended_before_a_session_leaves() {
        let world = World::new();
        let (one, two) = (Node::start(&world, 1).await, Node::start(&world, 2).await);
        let three = Node::start(&world, 3).await;
        let home = Home { incarnation: two.lease.incarnation().expect("an incarnation"), worker: WorkerId(0) };
        let drain = |kept: bool| {
            let (meta, control) = (one.meta.clone(), one.control.clone());
            async move { drain(NodeId(1), &meta, &control, &Kept(kept), BrokerId(9), home).await }
        };
        assert!(drain(true).await);
        assert!(!drain(false).await, "the home's own workers must finish, too");
        world.cut(NodeId(3));
        assert!(!drain(true).await, "node 3 may still have messages for the home");
        let ended = three.lease.incarnation().expect("an incarnation");
        one.meta.expire(ended, None).await.expect("proposed");
        assert!(drain(true).await, "a node that has ended need not answer");
    }

    #[tokio::test(start_paused = true)]
    async fn r14_a_state_that_has_come_is_not_let_go_of_while_a_node_is_silent() {
        let world = World::new();
        let one = Node::start(&world, 1).await;
        let silent = Node::start(&world, 2).await.lease.incarnation().expect("an incarnation");
        let own = one.lease.incarnation().expect("an incarnation");
        let at_last = || {
            let (meta, control) = (one.meta.clone(), one.control.clone());
            let home = Home { incarnation: own, worker: WorkerId(0) };
            Box::pin(async move { drain_at_last(&meta, &control, &Kept(true), BrokerId(9), home).await })
        };
        world.cut(NodeId(2));
        let mut waits = at_last();
        assert!(
            tokio::time::timeout(SESSION_DRAIN_TIMEOUT + 4 * PAUSE, &mut waits).await.is_err(),
            "the silent node may still have messages"
        );
        one.meta.expire(silent, None).await.expect("proposed");
        assert!(waits.await);

        let three = Node::start(&world, 3).await;
        world.cut(NodeId(3));
        let waits = at_last();
        one.meta.expire(own, None).await.expect("proposed");
        assert!(!waits.await, "the incarnation of the home has ended, {:?} has not", three.lease.incarnation());
    }
}
