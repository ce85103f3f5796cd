//! Driver. What leaders do about nodes that are being removed, apart from moving their groups.

use rookery_base::consensus::{GroupStatus, SharedConsensus};
use rookery_base::ids::{GroupId, NodeId};
use rookery_metadata::{CommandBody, Lease, Metadata, Outcome, State};
use tracing::{info, warn};

/// On the leaders of groups: reports to the metadata which groups no longer need a leaving node.
pub(super) async fn report(consensus: &SharedConsensus, metadata: &Metadata, view: &State) {
    for (node, open) in view.leaving() {
        let mut groups = Vec::new();
        for group in open.iter().copied().filter(|group| !view.replicas(*group).contains(&node)) {
            // A deposed leader may still have the members from before the node joined the group.
            if goes_on_without(group, node, &consensus.status(group))
                && consensus.confirm_leadership(group).await.is_ok()
            {
                groups.push(group);
            }
        }
        if !groups.is_empty() {
            info!(%node, groups = groups.len(), "groups no longer need a leaving node");
            propose(metadata, CommandBody::LeftGroups { node, groups }).await;
        }
    }
}

/// Whether the group's committed members no longer include the node. A leaving node remains a learner of the metadata
/// group, so that it learns of its removal.
fn goes_on_without(group: GroupId, node: NodeId, status: &GroupStatus) -> bool {
    let learns = !group.keeps_leases() && status.learners.contains(&node);
    status.leads && status.applied >= status.members_at && !status.voters.contains(&node) && !learns
}

/// On the metadata leader: removes leaving nodes whose lease has ended and that no group needs.
pub(super) async fn forget(consensus: &SharedConsensus, metadata: &Metadata, view: &State) {
    if !consensus.status(GroupId::METADATA).leads {
        return;
    }
    let over = |node: &NodeId| view.node(*node).is_some_and(|record| record.lease != Lease::Live);
    let gone: Vec<NodeId> =
        view.leaving().map(|(node, _)| node).filter(|n| view.has_left_groups(*n) && over(n)).collect();
    for node in gone {
        info!(%node, "removing a node");
        propose(metadata, CommandBody::RemoveNode { node }).await;
    }
}

async fn propose(metadata: &Metadata, body: CommandBody) {
    match metadata.propose(body).await {
        Ok((_, Outcome::Refused(refused))) => warn!(%refused, "the metadata refused a step of removing a node"),
        Ok(_) => {}
        Err(why) => warn!(%why, "could not write a step of removing a node"),
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::LogIndex;

    use super::*;

    #[test]
    fn only_committed_members_count() {
        let (node, shard) = (NodeId(3), GroupId(2));
        let ids = |nodes: &[u64]| nodes.iter().map(|n| NodeId(*n)).collect::<Vec<_>>();
        let status = GroupStatus {
            leads: true,
            voters: ids(&[1, 2]),
            applied: LogIndex(9),
            members_at: LogIndex(9),
            ..GroupStatus::default()
        };
        assert!(goes_on_without(shard, node, &status));
        assert!(!goes_on_without(shard, node, &GroupStatus { leads: false, ..status.clone() }));
        assert!(!goes_on_without(shard, node, &GroupStatus { members_at: LogIndex(10), ..status.clone() }));
        assert!(!goes_on_without(shard, node, &GroupStatus { voters: ids(&[1, 2, 3]), ..status.clone() }));
        let learns = GroupStatus { learners: ids(&[3]), ..status };
        assert!(!goes_on_without(shard, node, &learns));
        assert!(goes_on_without(GroupId::METADATA, node, &learns));
    }
}
