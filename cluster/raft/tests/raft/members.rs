use std::assert_matches;
use std::path::Path;
use std::sync::Arc;

use rookery_base::consensus::{Consensus, ProposeError};
use rookery_base::disk::MemDisk;
use rookery_base::ids::{LogIndex, NodeId};
use rookery_raft::{InitError, Leader, StartError};
use rookery_storage::log::{SegmentLog, SegmentLogConfig};

use crate::harness::{Cluster, GROUP, Kept, eventually};
use crate::ledger::command;

#[test]
fn one_node_grows_to_three_and_shrinks_again() {
    let mut cluster = Cluster::bare(3);
    cluster.nodes.iter_mut().for_each(|node| node.add(GROUP).unwrap());
    let first = &cluster.nodes[0];
    first.on(async |groups| {
        groups.initialize(GROUP, &[NodeId(1)]).await.unwrap();
        groups.propose(GROUP, command(1, 1, 0, 0)).await.unwrap();
        let three = [1, 2, 3].map(NodeId).to_vec();
        groups.change_membership(GROUP, three.clone(), vec![]).await.unwrap();
        assert_eq!(groups.status(GROUP).voters, three);
        groups.propose(GROUP, command(1, 1, 1, 0)).await.unwrap();
    });
    assert_eq!(cluster.leader(), NodeId(1));
    assert_eq!(cluster.settled().order.len(), 2);
    let refused = cluster.nodes[1].on(async |groups| groups.change_membership(GROUP, vec![NodeId(2)], vec![]).await);
    assert_eq!(refused, Err(ProposeError::Unavailable), "not the leader");
    let first = &cluster.nodes[0];
    first.on(async |groups| groups.change_membership(GROUP, vec![NodeId(1)], vec![NodeId(3)]).await).unwrap();
    let status = first.status();
    assert_eq!((status.voters, status.learners), (vec![NodeId(1)], vec![NodeId(3)]));
    cluster.nodes[1].kill();
    cluster.nodes[0].on(async |groups| groups.propose(GROUP, command(1, 1, 2, 0)).await).unwrap();
    assert_eq!(cluster.settled().order.len(), 3);
}

#[test]
fn applied_entries_stay_cached_only_if_the_group_has_other_replicas() {
    for (nodes, is_cached) in [(1, false), (2, true)] {
        let disk = MemDisk::new(1);
        let log = SegmentLog::open(Path::new("/log"), Arc::new(disk.clone()), SegmentLogConfig::default()).unwrap();
        let first = Kept { log: log.group(GROUP), ..Kept::default() };
        let cluster = Cluster::with(nodes, |node| if node.id == NodeId(1) { first.clone() } else { Kept::default() });
        for number in 0..5 {
            cluster.nodes[0].on(async |groups| groups.propose(GROUP, command(1, 1, number, 0)).await).unwrap();
        }
        let before = disk.reads();
        assert_eq!(first.log.read(LogIndex(2), LogIndex(4)).unwrap().len(), 2);
        assert_eq!(disk.reads() == before, is_cached, "{nodes} nodes");
    }
}

#[test]
fn leadership_is_handed_over_without_an_election_timeout() {
    let mut cluster = Cluster::of(3);
    let from = cluster.leader();
    let to = NodeId(from.0 % 3 + 1);
    let elsewhere = cluster.node(to).on(async |groups| groups.transfer_leader(GROUP, from).await);
    assert_eq!(elsewhere, Err(ProposeError::Unavailable), "only the leader can");
    let seen = cluster.node(to).status();
    cluster.node(from).on(async |groups| {
        assert_eq!(groups.transfer_leader(GROUP, NodeId(9)).await, Err(ProposeError::Unavailable), "no voter");
        // It is handed to nobody who lacks entries, which a busy machine may bring late.
        while groups.transfer_leader(GROUP, to).await == Err(ProposeError::Unavailable) {
            assert!(groups.status(GROUP).leads, "or it leads no more");
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    });
    let status = cluster.node(to).on(async |groups| {
        let mut status = groups.changed(GROUP, seen).await;
        while !status.leads {
            status = groups.changed(GROUP, status).await;
        }
        status
    });
    assert_eq!(status.leader, Some(to));
    cluster.node(from).on(async |groups| groups.propose(GROUP, command(1, 1, 1, 0)).await).unwrap();
    assert_eq!(cluster.leader(), to);
}

#[test]
fn a_blank_learner_gets_the_snapshot_and_what_follows() {
    let mut cluster = Cluster::bare(2);
    for node in &mut cluster.nodes {
        node.kept.insert(GROUP, Kept { snapshot_bytes: 200_000, ..Kept::default() });
        node.add(GROUP).unwrap();
    }
    let first = &cluster.nodes[0];
    first.on(async |groups| {
        groups.initialize(GROUP, &[NodeId(1)]).await.unwrap();
        // Entries of a command each, so that more than the kept tail of the log is behind the snapshot.
        for seq in 0..600 {
            groups.propose(GROUP, command(1, 1, seq, 1000)).await.unwrap();
        }
    });
    let log = first.kept[&GROUP].log.clone();
    eventually("the log was purged", || log.state().purged.is_some());
    first.on(async |groups| {
        groups.change_membership(GROUP, vec![NodeId(1)], vec![NodeId(2)]).await.unwrap();
        groups.propose(GROUP, command(1, 1, 600, 0)).await.unwrap();
    });
    eventually("the learner has all", || cluster.nodes[1].view().order.len() == 601);
    assert_eq!(cluster.settled().order.len(), 601);
    assert!(cluster.nodes[1].kept[&GROUP].log.state().purged.is_some(), "it came by snapshot");
    // The learner restarts from the snapshot that it was sent.
    cluster.nodes[1].kill();
    *cluster.nodes[1].kept[&GROUP].view.lock() = Default::default();
    cluster.nodes[1].restart();
    eventually("the learner is back", || cluster.nodes[1].view().order.len() == 601);
}

#[test]
fn a_group_is_initialized_once_and_runs_once() {
    let mut cluster = Cluster::of(1);
    cluster.nodes[0].on(async |groups| {
        assert_eq!(groups.initialize(GROUP, &[NodeId(1)]).await, Err(InitError::Already(GROUP)));
    });
    assert_matches!(cluster.nodes[0].add(GROUP), Err(StartError::Running(GROUP)));
    cluster.nodes[0].on(async |groups| groups.propose(GROUP, command(1, 1, 1, 0)).await).unwrap();
}

/// Makes `to` the leader in place of `from`.
fn hand_over(cluster: &mut Cluster, from: NodeId, to: NodeId) {
    eventually("the leadership has moved", || {
        let _ = cluster.node(from).on(async |groups| groups.transfer_leader(GROUP, to).await);
        cluster.node(to).status().leads
    });
}

fn set_voters(cluster: &mut Cluster, leader: u64, voters: &[u64]) {
    let voters: Vec<NodeId> = voters.iter().copied().map(NodeId).collect();
    eventually("the voters have changed", || {
        cluster
            .node(NodeId(leader))
            .on(async |groups| groups.change_membership(GROUP, voters.clone(), vec![]).await)
            .is_ok()
    });
}

/// Node 1 leaves while node 2 leads, and node 2 while node 3 leads. Node 4 leads in the end. Each replica that was left
/// behind names the leader of its time.
#[test]
fn a_node_that_has_left_a_group_finds_its_leader() {
    let mut cluster = Cluster::bare(4);
    cluster.nodes.iter_mut().for_each(|node| node.add(GROUP).unwrap());
    cluster.nodes[0].on(async |groups| groups.initialize(GROUP, &[NodeId(1)]).await).unwrap();
    for node in 1..=3 {
        set_voters(&mut cluster, node, &[node, node + 1]);
        hand_over(&mut cluster, NodeId(node), NodeId(node + 1));
        set_voters(&mut cluster, node + 1, &[node + 1]);
    }
    cluster.nodes[0].on(async |groups| {
        groups.set_route(GROUP, vec![NodeId(4)]);
        groups.propose(GROUP, command(1, 1, 0, 0)).await.unwrap();
        assert_eq!(groups.find_leader(GROUP).await, Some(Leader { without_me: true }));
        groups.remove_replica(GROUP).await;
        groups.propose(GROUP, command(1, 1, 1, 0)).await.unwrap();
        groups.find_leader(GROUP).await.unwrap();
    });
    let status = cluster.nodes[0].status();
    assert_eq!((status.replica, status.leader, status.voters), (false, Some(NodeId(4)), vec![NodeId(4)]));

    cluster.nodes[0].add(GROUP).unwrap();
    set_voters(&mut cluster, 4, &[1, 4]);
    eventually("the replica is back with all entries", || cluster.nodes[0].view().order.len() == 2);
    assert_eq!(cluster.nodes[0].on(async |groups| groups.find_leader(GROUP).await), Some(Leader { without_me: false }));
    cluster.nodes[3].kill();
    eventually("the leader is missed", || !cluster.nodes[0].groups().hears_leader(GROUP));
    assert_eq!(cluster.nodes[0].on(async |groups| groups.find_leader(GROUP).await), None);
}

#[test]
fn a_node_gets_no_vote_before_it_has_caught_up() {
    let mut cluster = Cluster::bare(3);
    cluster.nodes[0].add(GROUP).unwrap();
    let three = [1, 2, 3].map(NodeId).to_vec();
    cluster.nodes[0].on(async |groups| {
        groups.initialize(GROUP, &[NodeId(1)]).await.unwrap();
        groups.propose(GROUP, command(1, 1, 0, 0)).await.unwrap();
        // Nodes 2 and 3 have no replica, so they take no entries.
        let change = groups.change_membership(GROUP, three.clone(), vec![]);
        let writes = async {
            for seq in 1..20 {
                groups.propose(GROUP, command(1, 1, seq, 0)).await.unwrap();
            }
        };
        tokio::select! {
            changed = change => panic!("the change ended: {changed:?}"),
            () = writes => {}
        }
    });
    assert_eq!(cluster.nodes[0].status().voters, [NodeId(1)]);
    cluster.nodes[1..].iter_mut().for_each(|node| node.add(GROUP).unwrap());
    set_voters(&mut cluster, 1, &[1, 2, 3]);
    assert_eq!(cluster.settled().order.len(), 20);
}

/// Its callers transfer again for as long as it leads.
#[test]
fn a_leader_that_has_left_its_group_leads_no_more_after_a_transfer() {
    let mut cluster = Cluster::of(3);
    let from = cluster.leader();
    let others = [from.0 % 3 + 1, (from.0 + 1) % 3 + 1];
    set_voters(&mut cluster, from.0, &others);
    cluster.node(from).on(async |groups| {
        let transferred = groups.transfer_leader(GROUP, NodeId(others[0])).await;
        assert!(transferred.is_err() || !groups.status(GROUP).leads);
    });
}

#[test]
fn a_leader_that_resigns_is_replaced_although_its_successor_is_dead() {
    let mut cluster = Cluster::bare(3);
    cluster.nodes.iter_mut().for_each(|node| node.add(GROUP).unwrap());
    cluster.nodes[0].on(async |groups| groups.initialize(GROUP, &[NodeId(1)]).await).unwrap();
    set_voters(&mut cluster, 1, &[1, 2, 3]);
    cluster.nodes[1].kill();
    cluster.nodes[0].on(async |groups| groups.resign(GROUP, NodeId(2)));
    eventually("node 3 leads", || cluster.nodes[2].status().leads);
}
