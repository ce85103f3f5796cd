//! Driver. A stopping or quarantined node transfers the leadership of its groups, which saves the wait for an election.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::consensus::Consensus;
use rookery_base::ids::{CellId, GroupId, NodeId};
use rookery_metadata::Metadata;
use tracing::info;

use super::driver::{candidates, live_in};
use super::plan::{self, Candidate};

/// How long a stopping node tries. A transfer takes two round trips, unless the other nodes stop as well.
const WITHIN: Duration = Duration::from_secs(2);

/// Transfers the leadership of each group that `node` leads to another live voter. Call this after the node's lease has
/// ended, and after its [`Placement`](super::driver::Placement) was dropped: a live node is handed its shards back.
pub async fn step_down(node: NodeId, consensus: &dyn Consensus, metadata: &Metadata) {
    let view = metadata.view();
    let mut others = candidates(&view);
    others.retain(|other| other.live && other.node != node);
    let all = async {
        // A node that has not heard of the lease's end yet may hand a shard back.
        while join_all(view.groups().map(|group| hand_over(consensus, group, &others))).await.contains(&true) {}
    };
    if tokio::time::timeout(WITHIN, all).await.is_err() {
        info!("not all Raft groups were handed over before the stop; the remaining voters elect leaders");
    }
}

/// Gives up the groups of `cell` that the quarantined `node` leads, if its lease has ended.
pub async fn step_down_in(cell: CellId, node: NodeId, consensus: &dyn Consensus, metadata: &Metadata) {
    let view = metadata.view();
    let others = live_in(cell, &view, &candidates(&view));
    if others.iter().any(|other| other.node == node) {
        return;
    }
    let groups = view.groups().filter(|group| group.cell() == cell);
    join_all(groups.map(|group| give_up(consensus, group, &others))).await;
}

/// To a node with bad links every successor looks unreliable, so all transfers may be refused. It then resigns, unless
/// the group needs it for a majority.
async fn give_up(consensus: &dyn Consensus, group: GroupId, others: &[Candidate]) {
    hand_over(consensus, group, others).await;
    let status = consensus.status(group);
    let successors = successors(group, &status.voters, others);
    if status.leads && 2 * successors.len() > status.voters.len() {
        consensus.resign(group, successors[0]);
    }
}

/// Whether this node led the group, and another one does now.
async fn hand_over(consensus: &dyn Consensus, group: GroupId, others: &[Candidate]) -> bool {
    let status = consensus.status(group);
    if !status.leads {
        return false;
    }
    for to in successors(group, &status.voters, others) {
        if consensus.transfer_leader(group, to).await.is_ok() {
            return true;
        }
    }
    false
}

/// The live voters, the best leader first.
fn successors(group: GroupId, all: &[NodeId], others: &[Candidate]) -> Vec<NodeId> {
    let mut voters = all.to_vec();
    voters.retain(|voter| others.iter().any(|other| other.node == *voter));
    // The shard's next leader would choose the same node, so the shard moves only once.
    let preferred = plan::leader(group, all, others);
    let is_drained = |voter: &NodeId| others.iter().any(|other| other.node == *voter && other.drained);
    voters.sort_by_key(|voter| (Some(*voter) != preferred, is_drained(voter)));
    voters
}
