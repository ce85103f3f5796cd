//! This node's steps when groups are recovered from their last replicas
//! ([why](../../../../docs/internals/placement.md#recovering-shards)).

use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{GroupId, NodeId};
use rookery_metadata::{CommandBody, Maintenance, Metadata, RecoveryStep, State};
use rookery_raft::Groups;
use tokio::time::sleep;

use super::services::NodeServices;

/// Pause before a step is checked, and repeated if necessary.
const PAUSE: Duration = Duration::from_millis(200);

/// Whether a recovery waits for the end of this incarnation.
pub(super) fn waits_for(services: &NodeServices, view: &State) -> bool {
    view.must_restart(services.cell).any(|node| node == services.node)
}

/// Lets such a recovery go on. The workers must have ended.
pub(super) async fn report_end(services: &NodeServices) {
    while waits_for(services, &services.metadata.view()) {
        propose(&services.metadata, RecoveryStep::Restarted(services.cell, services.node)).await;
        sleep(PAUSE).await;
    }
}

/// Recovers the groups whose last replica this node has. Runs as long as the node does.
pub(super) async fn follow(node: NodeId, metadata: Metadata, groups: Groups) {
    let due = |view: &State| {
        let own = view.recovering().iter().filter(|(_, source)| **source == node).map(|(group, _)| *group);
        Vec::from_iter(own.filter(|group| view.must_restart(group.cell()).next().is_none()))
    };
    let mut views = metadata.watch();
    while views.wait_for(|view| !due(view).is_empty()).await.is_ok() {
        // The view of a node that starts may show a recovery that ended long ago.
        if let Ok(view) = metadata.read().await {
            join_all(due(&view).into_iter().map(|group| recover(group, &view, &metadata, &groups))).await;
        }
        sleep(PAUSE).await;
    }
}

async fn recover(group: GroupId, view: &State, metadata: &Metadata, groups: &Groups) {
    if groups.log_end(group).is_some_and(|end| !end.has_majority(|node| view.was_removed(node))) {
        tracing::warn!(%group, "a group continues from this node's replica; entries that it lacks are lost");
        groups.become_only_voter(group).await;
    } else if groups.find_leader(group).await.is_some() {
        propose(metadata, RecoveryStep::Recovered(group)).await;
    }
}

async fn propose(metadata: &Metadata, step: RecoveryStep) {
    if let Err(error) = metadata.propose(CommandBody::Maintenance(Maintenance::Recovery(step))).await {
        tracing::warn!(%error, "could not write a step of a recovery");
    }
}
