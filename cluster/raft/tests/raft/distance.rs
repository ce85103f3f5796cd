//! Followers that answer late.

use std::sync::Arc;

use futures_util::stream::{FuturesUnordered, StreamExt};
use rookery_base::consensus::Consensus;
use rookery_base::ids::NodeId;
use rookery_storage::log::{GroupLog, MemLog};

use crate::harness::{Cluster, GROUP, Kept, eventually};
use crate::ledger::command;

/// Three nodes, their leader, and the logs of the two followers.
fn cluster(snapshot_bytes: u64) -> (Cluster, NodeId, Vec<MemLog>) {
    let mut logs: Vec<MemLog> = (0..3).map(|_| MemLog::new()).collect();
    let kept =
        |node: NodeId| Kept { log: Arc::new(logs[node.0 as usize - 1].clone()), snapshot_bytes, ..Kept::default() };
    let mut cluster = Cluster::with(3, |node| kept(node.id));
    let leader = cluster.leader();
    cluster.node(leader).on(async |groups| groups.propose(GROUP, command(1, 0, 0, 0)).await).unwrap();
    cluster.settled();
    logs.remove(leader.0 as usize - 1);
    (cluster, leader, logs)
}

#[test]
fn entries_reach_a_follower_before_it_has_answered_earlier_ones() {
    let (mut cluster, leader, followers) = cluster(1 << 30);
    followers.iter().for_each(|log| log.hold(true));
    let last = || followers[0].state().last.unwrap().0;
    let before = last();
    cluster.node(leader).on(async |groups| {
        let mut proposals = FuturesUnordered::new();
        for seq in 1..=12 {
            proposals.push(groups.propose(GROUP, command(1, 1, seq, 100)));
            assert!(futures_util::poll!(proposals.next()).is_pending(), "no majority has it on disk");
            eventually("the entry has arrived", || last() == before + seq);
        }
    });
    followers.iter().for_each(|log| log.hold(false));
    eventually("all is applied", || cluster.nodes.iter().all(|node| node.view().order.len() == 13));
}

#[test]
fn a_follower_that_is_far_behind_does_not_keep_the_log_from_being_purged() {
    let (mut cluster, leader, followers) = cluster(10_000);
    followers[0].hold(true);
    cluster.node(leader).on(async |groups| {
        for seq in 0..400 {
            groups.propose(GROUP, command(1, 1, seq, 1000)).await.unwrap();
        }
    });
    // The follower answers what was in flight, and no more.
    followers[0].release(usize::MAX);
    let log = cluster.node(leader).kept[&GROUP].log.clone();
    eventually("the log is purged", || log.state().purged.is_some_and(|(upto, _)| upto.0 > 300));
    followers[0].hold(false);
    assert_eq!(cluster.settled().order.len(), 401);
}
