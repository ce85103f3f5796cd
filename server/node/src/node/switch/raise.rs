//! On the metadata leader: raises the cluster through the levels of the switch, each when all live nodes are ready for it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::{GroupId, Incarnation};
use rookery_metadata::{CommandBody, Lease, Level, State};

use super::super::services::NodeServices;

/// Pause before the nodes are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(20);

/// Whether all nodes support the switch, and run. A node that is down may have queued messages on its disk.
pub(super) fn may_begin(view: &State) -> bool {
    let mut registered = view.nodes().filter(|node| node.lease != Lease::Never);
    registered.all(|node| node.lease == Lease::Live && node.card.level >= Level::QUEUES_IN_USE)
}

/// Returns when the cluster has the last of these levels.
pub(in super::super) async fn raise_levels(services: Arc<NodeServices>, consensus: SharedConsensus) {
    let mut views = services.metadata.watch();
    loop {
        let is_due = |view: &Arc<State>| view.level() > Level::BEFORE_QUEUES || may_begin(view);
        let Ok(view) = views.wait_for(is_due).await.map(|view| view.clone()) else { return };
        if view.level() >= Level::QUEUES_IN_USE {
            return;
        }
        let to = Level(view.level().0 + 1);
        if consensus.status(GroupId::METADATA).leads
            && are_ready(&services, &view, to).await
            && let Err(why) = services.metadata.propose(CommandBody::RaiseLevel { to }).await
        {
            tracing::warn!(level = %to, %why, "the cluster's level was not raised");
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

async fn are_ready(services: &NodeServices, view: &State, level: Level) -> bool {
    let is_ready = async |incarnation: Incarnation| match Some(incarnation) == services.incarnation() {
        true => services.ready_level() >= level,
        false => services.handover.is_ready_for(incarnation, level).await,
    };
    let live = view.live_set().iter().map(|(node, number)| Incarnation { node: *node, number: *number });
    level > Level::BEFORE_QUEUES && !join_all(live.map(is_ready)).await.contains(&false)
}
