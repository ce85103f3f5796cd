//! Whether the cluster has the planned placement, as far as one node can tell.

use std::collections::BTreeSet;

use rookery_base::consensus::GroupStatus;
use rookery_base::ids::{GroupId, NodeId};
use rookery_metadata::{Lease, State};

use super::driver::{candidates, members, next_members, replicas};
use super::plan::{self, Candidate};

/// Says what is still missing, if anything. `None` means: every node has a live lease, every group has its planned
/// nodes, and each group on `node` has all its replicas and a leader. If every node reports `None`, this holds for all
/// groups.
pub fn unsettled(node: NodeId, view: &State, status: impl Fn(GroupId) -> GroupStatus) -> Option<String> {
    if let Some(record) = view.nodes().find(|record| record.lease != Lease::Live) {
        return Some(format!("node {} ({}) has no live lease", record.id, record.name));
    }
    if let Some((node, groups)) = view.leaving().next() {
        return Some(format!("node {node} is being removed; {} groups still need it", groups.len()));
    }
    if let Some(home) = view.home_of_node(node)
        && let Some(record) = view.nodes_of(home.id).find(|it| !view.leases(home.id).live_set().contains_key(&it.id))
    {
        return Some(format!("node {} ({}) has no live lease in its home {}", record.id, record.name, home.region));
    }
    let mut in_home = view.home_of_node(node).into_iter().flat_map(|home| view.leases(home.id).live_set().keys());
    if let Some(removed) = in_home.find(|it| view.was_removed(**it)) {
        return Some(format!("the removed node {removed} still has a lease in its home"));
    }
    let candidates = candidates(view);
    let open = replicas(view, &candidates, status(GroupId::METADATA).leader).len();
    if open > 0 {
        return Some(format!("{open} groups are yet to be placed"));
    }
    let held = view.groups().filter(|group| *group == GroupId::METADATA || view.replicas(*group).contains(&node));
    held.into_iter().find_map(|group| missing(group, view, &status(group), &candidates))
}

/// See [`plan::suspected_cut`].
pub fn suspected_cut(view: &State) -> Option<plan::Cut> {
    plan::suspected_cut(&candidates(view))
}

fn missing(group: GroupId, view: &State, status: &GroupStatus, candidates: &[Candidate]) -> Option<String> {
    if let Some(why) = &status.stopped {
        return Some(format!("the replica of group {group} on this node has stopped: {why}"));
    }
    if !status.replica {
        return Some(format!("group {group} has no replica on this node yet"));
    }
    let now = members(status);
    let voters: BTreeSet<NodeId> = view.replicas(group).iter().copied().collect();
    if now.voters != voters {
        let listed = |nodes: &BTreeSet<NodeId>| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
        let (has, planned) = (listed(&now.voters), listed(&voters));
        return Some(format!("group {group} has the voters {has}, but should have {planned}"));
    }
    if now.joint {
        return Some(format!("group {group} is changing its voters"));
    }
    if next_members(group, view, status, candidates).is_some() {
        return Some(format!("group {group} has its voters, but not all of its learners"));
    }
    status.leader.is_none().then(|| format!("group {group} has no leader"))
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::UnixMillis;
    use rookery_base::ids::{IncarnationNumber, LogIndex, RequestId};
    use rookery_metadata::{Command, CommandBody as Body, NodeCard, apply};

    use super::*;

    struct World(State, u64);

    impl World {
        fn apply(&mut self, body: Body) {
            self.1 += 1;
            let command = Command { request_id: RequestId(self.1.into()), at: UnixMillis(1), body };
            apply(&mut self.0, LogIndex(self.1), &command).into_result().unwrap();
        }

        fn add(&mut self, node: u64) {
            let (name, key_hash) = (format!("n{node}"), [node as u8; 32]);
            self.apply(Body::AddNode { name, key_hash, join_token: None, voter_eligible: true });
        }

        fn register(&mut self, node: u64) {
            let (node, incarnation, card) = (NodeId(node), IncarnationNumber(1), NodeCard::default());
            self.apply(Body::RegisterIncarnation { node, incarnation, card });
        }
    }

    fn status(voters: &[u64], leader: Option<u64>) -> GroupStatus {
        let voters = voters.iter().map(|n| NodeId(*n)).collect();
        GroupStatus { voters, leader: leader.map(NodeId), replica: true, ..GroupStatus::default() }
    }

    #[test]
    fn everything_must_be_there() {
        let mut world = World(State::default(), 0);
        for node in 1..=3 {
            world.add(node);
            world.register(node);
        }
        let says = |world: &World, status: GroupStatus| unsettled(NodeId(1), &world.0, |_| status.clone());
        let three = || status(&[1, 2, 3], Some(2));
        assert_eq!(says(&world, three()).as_deref(), Some("17 groups are yet to be placed"));
        let all = (0..=16).map(|g| (GroupId(g), vec![NodeId(1), NodeId(2), NodeId(3)])).collect();
        world.apply(Body::SetReplicas { groups: all });
        assert_eq!(says(&world, three()), None);
        let one = says(&world, status(&[1], Some(1)));
        assert_eq!(one.as_deref(), Some("group 0 has the voters 1, but should have 1, 2, 3"));
        assert_eq!(says(&world, status(&[1, 2, 3], None)).as_deref(), Some("group 0 has no leader"));
        let none = GroupStatus { replica: false, ..three() };
        assert_eq!(says(&world, none).as_deref(), Some("group 0 has no replica on this node yet"));
        let ill = GroupStatus { stopped: Some("damaged".into()), ..three() };
        assert!(says(&world, ill).unwrap().ends_with("has stopped: damaged"));
        world.add(4);
        assert_eq!(says(&world, three()).as_deref(), Some("node 4 (n4) has no live lease"));
    }
}
