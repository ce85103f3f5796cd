//! Driver. A stopping or quarantined node transfers the leadership of its groups, which saves the wait for an election.

use std::time::Duration;

use futures_util::future::join_all;
use tracing::info;

use super::driver::{candidates, live_in};
use super::plan::{self, Candidate};
use crate::consensus::Consensus;
use crate::ids::{CellId, GroupId, NodeId};
use crate::metadata::Metadata;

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

/// Tries once to transfer the groups of `cell` that `node` leads, if its lease has ended.
pub async fn step_down_in(cell: CellId, node: NodeId, consensus: &dyn Consensus, metadata: &Metadata) {
    let view = metadata.view();
    let others = live_in(cell, &view, &candidates(&view));
    if others.iter().any(|other| other.node == node) {
        return;
    }
    let groups = view.groups().filter(|group| group.cell() == cell);
    join_all(groups.map(|group| hand_over(consensus, group, &others))).await;
}

/// Whether this node led the group, and another one does now.
async fn hand_over(consensus: &dyn Consensus, group: GroupId, others: &[Candidate]) -> bool {
    let status = consensus.status(group);
    if !status.leads {
        return false;
    }
    let mut voters = status.voters.clone();
    voters.retain(|voter| others.iter().any(|other| other.node == *voter));
    // The shard's next leader would choose the same node, so the shard moves only once.
    let preferred = plan::leader(group, &status.voters, others);
    let is_drained = |voter: &NodeId| others.iter().any(|other| other.node == *voter && other.drained);
    voters.sort_by_key(|voter| (Some(*voter) != preferred, is_drained(voter)));
    for to in voters {
        if consensus.transfer_leader(group, to).await.is_ok() {
            return true;
        }
    }
    false
}
