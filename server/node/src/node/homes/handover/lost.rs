//! Sessions whose node has ended without handing them over. Their queued messages are lost, but their shards know their
//! subscriptions. The node that leads a session's shard becomes the home, so the session misses no further messages.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_base::ids::{GroupId, NodeId};
use rookery_base::limits::PUBLISH_TIMEOUT;
use rookery_broker::Mail;
use rookery_broker::core::Whereabouts;
use rookery_metadata::Level;
use rookery_shard::worker_api::{Home, KeptSession};
use tokio::task::JoinSet;

use crate::node::homes::{AT_ONCE, Coming, may_move, take_in, worker_for};
use crate::node::services::NodeServices;

/// How often this node looks for such sessions.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The shorter interval, until the node accepts publishes and while many sessions wait to be taken over.
const SETTLE_EVERY: Duration = Duration::from_millis(50);
/// How long publishers wait at most, when a node starts, until such sessions have a home. A publish times out later
/// than that.
const SETTLE_WITHIN: Duration = Duration::from_secs(5);
const _: () = assert!(SETTLE_WITHIN.as_millis() < PUBLISH_TIMEOUT.as_millis());

/// Takes over such sessions for as long as they have homes. Its workers accept publishes after the first round.
pub(in crate::node) async fn look_after(services: Arc<NodeServices>) {
    let settled = async {
        if !may_move(services.metadata.view().level()) {
            return;
        }
        services.sessions.catch_up(shards_here(&services)).await;
        // Other nodes may still have to take over sessions of the shards that they lead.
        while take_in_some(&services).await > 0 || services.sessions.has_homeless() {
            tokio::time::sleep(SETTLE_EVERY).await;
        }
    };
    if tokio::time::timeout(SETTLE_WITHIN, settled).await.is_err() {
        tracing::warn!(
            "this node accepts publishes although some sessions without a node have no new home yet; these sessions may miss messages"
        );
    }
    services.mailboxes().iter().for_each(|mailbox| mailbox.post(Mail::AwaitHomes(false)));
    while !services.stops.load(Ordering::Relaxed) && services.metadata.view().level() <= Level::BEFORE_QUEUES {
        let all = take_in_some(&services).await < AT_ONCE;
        let now = services.clock.now();
        tokio::time::sleep(now.next(if all { LOOK_EVERY } else { SETTLE_EVERY }).lazily().since(now)).await;
    }
}

/// The session shards of which this node has a replica.
pub(in crate::node) fn shards_here(services: &NodeServices) -> Vec<GroupId> {
    let (view, own) = (services.metadata.view(), services.incarnation().map(|incarnation| incarnation.node));
    let here = |replicas: &[NodeId]| own.is_some_and(|own| replicas.contains(&own));
    let all = view.all_replicas().iter().filter(|(group, replicas)| **group != GroupId::METADATA && here(replicas));
    all.map(|(group, _)| *group).collect()
}

/// Takes over up to [`AT_ONCE`] sessions. Returns how many it tried.
async fn take_in_some(services: &Arc<NodeServices>) -> usize {
    if !may_move(services.metadata.view().level()) {
        return 0;
    }
    let found = services.sessions.homeless(AT_ONCE);
    let (some, mut coming) = (found.len(), JoinSet::new());
    for (session, from) in found {
        coming.spawn(take_in_one(services.clone(), session, from));
    }
    while coming.join_next().await.is_some() {}
    some
}

async fn take_in_one(services: Arc<NodeServices>, session: KeptSession, from: Option<Home>) {
    let Some(subscriptions) = services.sessions.describe(&session).await else { return };
    let worker = worker_for(&services, &session);
    tracing::debug!(client = %session.client, "this node takes over a session whose node has ended");
    take_in(&services, worker, Coming { session, subscriptions, state: Whereabouts::Lost(from), from }).await;
}
