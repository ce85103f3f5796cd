//! PURE. Plans which nodes hold which groups. The plan is deterministic, and moves no more groups than necessary.

mod spread;

use std::collections::{BTreeMap, BTreeSet};

use self::spread::Spread;
use crate::ids::{GroupId, NodeId};
use crate::limits::SHARD_REPLICAS;

/// Most voters of the metadata group. Five survive two failures, and each further voter makes every write slower.
pub const META_VOTERS: usize = 5;
const _: () = assert!(META_VOTERS <= crate::limits::MAX_VOTERS && META_VOTERS % 2 == 1);

/// A node that has registered at least once, and may hold replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// Whether its lease is live. Only live nodes get groups. A dead node keeps its groups until an administrator
    /// removes it, because most nodes come back.
    pub live: bool,
    /// Whether it is being removed. Then it gets no groups, and its own groups move to other nodes.
    pub leaving: bool,
    /// Whether it may vote in the metadata group.
    pub voter: bool,
    /// Its region. The replicas of a group are spread over regions.
    pub region: String,
    /// Its zone in that region. The replicas in one region are spread over zones.
    pub zone: String,
}

/// A group's members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The members that vote.
    pub voters: BTreeSet<NodeId>,
    /// The members that only replicate.
    pub learners: BTreeSet<NodeId>,
    /// Whether a change of the voters is half done, so that the old ones and the new ones each need a majority.
    pub joint: bool,
}

/// Gives the new nodes of each group (0 to `shards`) for which the plan differs from `current`. `leader` leads
/// the metadata group.
pub fn replicas(
    candidates: &[Candidate],
    current: &BTreeMap<GroupId, Vec<NodeId>>,
    shards: u32,
    leader: Option<NodeId>,
) -> BTreeMap<GroupId, Vec<NodeId>> {
    let mut planned = current.clone();
    let staying: Vec<Candidate> = candidates.iter().filter(|s| !s.leaving).cloned().collect();
    let leaving: BTreeSet<NodeId> = candidates.iter().filter(|s| s.leaving).map(|s| s.node).collect();
    let eligible: Vec<Candidate> = staying.iter().filter(|s| s.voter).cloned().collect();
    let voters = odd(eligible.len().min(META_VOTERS));
    let mut meta = Spread::new(&eligible);
    let nodes = planned.entry(GroupId::METADATA).or_default();
    meta.refill(nodes, voters, &leaving);
    if let Some(leader) = leader.filter(|leader| keeps_its_vote(*leader, candidates)) {
        meta.include(nodes, leader);
    }
    meta.move_apart(nodes, leader);
    let replicas = if staying.len() < SHARD_REPLICAS { 1 } else { SHARD_REPLICAS };
    let mut spread = Spread::new(&staying);
    for (_, nodes) in planned.range(GroupId(1)..=GroupId(shards)) {
        spread.count(nodes);
    }
    for group in (1..=shards).map(GroupId) {
        let nodes = planned.entry(group).or_default();
        spread.refill(nodes, replicas, &leaving);
        spread.move_apart(nodes, None);
    }
    while spread.even_out(&mut planned, shards) {}
    planned.retain(|group, nodes| !nodes.is_empty() && current.get(group) != Some(nodes));
    planned
}

/// Whether the metadata leader must remain a voter. The plan does not move the leadership away from a running leader,
/// because all leases depend on that leader.
pub fn keeps_its_vote(leader: NodeId, candidates: &[Candidate]) -> bool {
    candidates.iter().any(|s| s.node == leader && s.voter && !s.leaving)
}

/// The largest odd number of voters among `n`, because an even number survives no more failures. 0 of 0.
fn odd(n: usize) -> usize {
    n.saturating_sub(1) / 2 * 2 + n.min(1)
}

/// A group's planned members, if they differ from `now`. The voters do not change while a new voter is not live,
/// because that node could not catch up.
///
/// `nodes` are all nodes of the cluster. In the metadata group, every non-voter is a learner, even an unregistered
/// node: a node needs the metadata before it can register.
pub fn members(
    group: GroupId,
    planned: &[NodeId],
    now: &Members,
    candidates: &[Candidate],
    nodes: &[NodeId],
) -> Option<Members> {
    let there = |node: &NodeId| now.voters.contains(node) || candidates.iter().any(|s| s.node == *node && s.live);
    let mut voters: BTreeSet<NodeId> = planned.iter().copied().collect();
    if voters.is_empty() || !voters.iter().all(there) {
        voters = now.voters.clone();
    }
    let learners = match group {
        GroupId::METADATA => nodes.iter().copied().filter(|node| !voters.contains(node)).collect(),
        _ => BTreeSet::new(),
    };
    let next = Members { voters, learners, joint: false };
    (!next.voters.is_empty() && next != *now).then_some(next)
}

/// The node that should lead a shard. The live replicas take turns by group number. The metadata group keeps its
/// leader.
pub fn leader(group: GroupId, planned: &[NodeId], candidates: &[Candidate]) -> Option<NodeId> {
    if group == GroupId::METADATA || planned.is_empty() {
        return None;
    }
    let mut nodes = planned.to_vec();
    nodes.sort_unstable();
    let first = group.0 as usize % nodes.len();
    let live = |node: &&NodeId| candidates.iter().any(|s| s.node == **node && s.live);
    nodes.iter().cycle().skip(first).take(nodes.len()).find(live).copied()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn candidate(node: u64) -> Candidate {
        Candidate {
            node: NodeId(node),
            live: true,
            leaving: false,
            voter: true,
            region: String::new(),
            zone: String::new(),
        }
    }

    fn candidates(n: u64) -> Vec<Candidate> {
        (1..=n).map(candidate).collect()
    }

    fn ids(nodes: &[u64]) -> Vec<NodeId> {
        nodes.iter().map(|n| NodeId(*n)).collect()
    }

    fn set(nodes: &[u64]) -> BTreeSet<NodeId> {
        nodes.iter().map(|n| NodeId(*n)).collect()
    }

    /// Applies the plan, after which there must be nothing left to change.
    fn place(candidates: &[Candidate], current: &mut BTreeMap<GroupId, Vec<NodeId>>, shards: u32) -> usize {
        let changes = replicas(candidates, current, shards, None);
        let count = changes.len();
        current.extend(changes);
        assert_eq!(replicas(candidates, current, shards, None), BTreeMap::new(), "the plan must be final");
        count
    }

    /// In a cluster whose nodes have all registered.
    fn members(group: GroupId, planned: &[NodeId], now: &Members, candidates: &[Candidate]) -> Option<Members> {
        super::members(group, planned, now, candidates, &Vec::from_iter(candidates.iter().map(|it| it.node)))
    }

    fn loads(current: &BTreeMap<GroupId, Vec<NodeId>>) -> BTreeMap<NodeId, usize> {
        let mut loads = BTreeMap::new();
        for node in current.range(GroupId(1)..).flat_map(|(_, nodes)| nodes) {
            *loads.entry(*node).or_default() += 1;
        }
        loads
    }

    #[test]
    fn a_cluster_grows_from_one_node() {
        let mut current = BTreeMap::new();
        assert_eq!(place(&candidates(1), &mut current, 16), 17);
        assert!(current.values().all(|nodes| *nodes == ids(&[1])));
        assert_eq!(place(&candidates(2), &mut current, 16), 0);
        place(&candidates(3), &mut current, 16);
        assert!(current.values().all(|nodes| nodes.len() == 3 && nodes[0] == NodeId(1)));
        place(&candidates(4), &mut current, 16);
        assert_eq!(current[&GroupId(0)], ids(&[1, 2, 3]));
        assert_eq!(loads(&current).into_values().collect::<Vec<_>>(), vec![12, 12, 12, 12]);
        place(&candidates(5), &mut current, 16);
        assert_eq!(current[&GroupId(0)].len(), 5);
        assert_eq!(loads(&current).into_values().max(), Some(10));
    }

    #[test]
    fn no_more_groups_move_than_must() {
        let mut current = BTreeMap::new();
        place(&candidates(3), &mut current, 16);
        let before = current.clone();
        place(&candidates(4), &mut current, 16);
        let moved = current.iter().filter(|(g, nodes)| g.0 > 0 && before[*g] != **nodes).count();
        assert_eq!(moved, 12);
    }

    #[test]
    fn a_dead_node_keeps_its_groups_and_gets_no_others() {
        let mut current = BTreeMap::new();
        place(&candidates(4), &mut current, 8);
        let before = current.clone();
        let mut some = candidates(4);
        some[3].live = false;
        assert_eq!(place(&some, &mut current, 8), 0);
        assert_eq!(current, before);
        let mut fresh = BTreeMap::new();
        place(&some, &mut fresh, 8);
        assert!(fresh.values().all(|nodes| !nodes.contains(&NodeId(4))));
    }

    #[test]
    fn a_leaving_nodes_groups_go_to_others() {
        let mut current = BTreeMap::new();
        place(&candidates(4), &mut current, 16);
        let mut some = candidates(4);
        some[0].leaving = true;
        place(&some, &mut current, 16);
        assert!(current.values().all(|nodes| nodes.len() == 3 && !nodes.contains(&NodeId(1))), "{current:?}");
        some[1].leaving = true;
        place(&some, &mut current, 16);
        assert!(current.values().all(|nodes| *nodes == ids(&[3, 4]) || *nodes == ids(&[4, 3])), "{current:?}");
        some[2].leaving = true;
        place(&some, &mut current, 16);
        assert!(current.values().all(|nodes| *nodes == ids(&[4])));
        some[3].leaving = true;
        assert_eq!(place(&some, &mut current, 16), 0, "the last node keeps its groups");
    }

    #[test]
    fn a_leaving_node_goes_on_learning_the_metadata() {
        let now = Members { voters: set(&[1, 2, 3]), learners: set(&[]), joint: false };
        let mut some = candidates(3);
        some[2].leaving = true;
        let next = Members { voters: set(&[1, 2]), learners: set(&[3]), joint: false };
        assert_eq!(members(GroupId(0), &ids(&[1, 2]), &now, &some), Some(next.clone()));
        let gone = Members { voters: set(&[1, 2]), learners: set(&[]), joint: false };
        assert_eq!(members(GroupId(0), &ids(&[1, 2]), &next, &some[..2]), Some(gone.clone()));
        assert_eq!(members(GroupId(3), &ids(&[1, 2]), &now, &some), Some(gone));
    }

    #[test]
    fn replicas_spread_over_zones() {
        let mut six = candidates(6);
        for (at, candidate) in six.iter_mut().enumerate() {
            candidate.zone = ["a", "a", "a", "b", "b", "c"][at].to_owned();
        }
        let mut current = BTreeMap::new();
        place(&six, &mut current, 16);
        for nodes in current.range(GroupId(1)..).map(|(_, nodes)| nodes) {
            let zones: BTreeSet<&str> = nodes.iter().map(|n| six[n.0 as usize - 1].zone.as_str()).collect();
            assert_eq!(zones.len(), 3);
        }
    }

    /// Nodes in these regions, each in a zone of its own.
    fn in_regions(regions: &str) -> Vec<Candidate> {
        let nodes = (1..).zip(regions.chars());
        nodes.map(|(n, region)| Candidate { region: region.into(), zone: n.to_string(), ..candidate(n) }).collect()
    }

    #[test]
    fn every_group_outlives_a_region_although_the_regions_join_in_turn() {
        let nodes = in_regions("aaabbbccc");
        let mut current = BTreeMap::new();
        for joined in 1..=nodes.len() {
            place(&nodes[..joined], &mut current, 16);
        }
        for (group, planned) in &current {
            for lost in ["a", "b", "c"] {
                let left = planned.iter().filter(|n| nodes[n.0 as usize - 1].region != lost).count();
                assert!(2 * left > planned.len(), "group {group} on {planned:?} without region {lost}");
            }
        }
        assert!(loads(&current).values().all(|load| (5..=6).contains(load)), "{:?}", loads(&current));
    }

    #[test]
    fn the_metadata_leader_keeps_its_vote_and_gets_it_back() {
        let nodes = in_regions("aabc");
        for (before, leader) in [([1, 2, 3], 1), ([1, 2, 3], 2), ([1, 3, 4], 2)] {
            let current = BTreeMap::from([(GroupId::METADATA, ids(&before))]);
            let planned = replicas(&nodes, &current, 1, Some(NodeId(leader)));
            assert_eq!(BTreeSet::from_iter(planned[&GroupId::METADATA].clone()), set(&[leader, 3, 4]));
        }
    }

    #[test]
    fn a_group_with_a_dead_node_is_not_moved_apart() {
        let mut nodes = in_regions("aaab");
        nodes[0].live = false;
        let current = BTreeMap::from([(GroupId::METADATA, ids(&[1, 2, 3])), (GroupId(1), ids(&[1, 2, 3]))]);
        assert_eq!(replicas(&nodes, &current, 1, None), BTreeMap::new());
    }

    #[test]
    fn metadata_voters_are_odd_and_eligible() {
        assert_eq!((0..8).map(odd).collect::<Vec<_>>(), vec![0, 1, 1, 3, 3, 5, 5, 7]);
        let mut four = candidates(4);
        four[0].voter = false;
        let mut current = BTreeMap::new();
        place(&four, &mut current, 1);
        assert_eq!(current[&GroupId(0)], ids(&[2, 3, 4]));
    }

    #[test]
    fn members_follow_the_plan_once_the_new_ones_are_live() {
        let now = Members { voters: set(&[1, 2, 3]), learners: set(&[]), joint: false };
        let planned = ids(&[2, 3, 4]);
        let next = Members { voters: set(&[2, 3, 4]), learners: set(&[]), joint: false };
        assert_eq!(members(GroupId(3), &planned, &now, &candidates(4)), Some(next.clone()));
        assert_eq!(members(GroupId(3), &planned, &next, &candidates(4)), None);
        let mut some = candidates(4);
        some[3].live = false;
        assert_eq!(members(GroupId(3), &planned, &now, &some), None, "a dead node cannot catch up");
        some[0].live = false;
        assert_eq!(members(GroupId(3), &ids(&[1, 2, 3]), &now, &some), None, "a dead member keeps its place");
        assert_eq!(members(GroupId(3), &[], &now, &some), None);
    }

    #[test]
    fn everyone_else_learns_the_metadata() {
        let now = Members { voters: set(&[1]), learners: set(&[9]), joint: false };
        let mut some = candidates(4);
        some[3].live = false;
        let next = Members { voters: set(&[1]), learners: set(&[2, 3, 4, 5]), joint: false };
        assert_eq!(super::members(GroupId(0), &ids(&[1]), &now, &some, &ids(&[1, 2, 3, 4, 5])), Some(next));
    }

    #[test]
    fn a_learner_that_is_not_live_gets_no_vote() {
        let now = Members { voters: set(&[1]), learners: set(&[2, 3]), joint: false };
        let mut some = candidates(3);
        some[2].live = false;
        assert_eq!(members(GroupId(0), &ids(&[1, 2, 3]), &now, &some), None);
    }

    /// The old voter, node 1, is a majority by itself, so the group would stop without it.
    #[test]
    fn a_change_that_a_dead_leader_left_half_done_is_finished() {
        let now = Members { voters: set(&[1, 2, 3]), learners: set(&[]), joint: true };
        assert_eq!(members(GroupId(3), &ids(&[1, 2, 3]), &now, &candidates(3)), Some(Members { joint: false, ..now }));
    }

    #[test]
    fn replicas_take_turns_in_leading() {
        let planned = ids(&[3, 1, 2]);
        let lead =
            |candidates: &[Candidate]| (1..=4).map(|g| leader(GroupId(g), &planned, candidates)).collect::<Vec<_>>();
        assert_eq!(lead(&candidates(3)), [2, 3, 1, 2].map(|n| Some(NodeId(n))));
        let mut some = candidates(3);
        some[1].live = false;
        assert_eq!(lead(&some), [3, 3, 1, 3].map(|n| Some(NodeId(n))));
        assert_eq!(leader(GroupId(0), &planned, &some), None);
    }

    proptest! {
        #[test]
        fn any_history_ends_balanced(steps in prop::collection::vec((1..8_u64, any::<bool>(), 0..6_u8), 1..12)) {
            let mut nodes: BTreeMap<u64, Candidate> = BTreeMap::new();
            let mut current = BTreeMap::new();
            for (node, live, zone) in steps {
                let (region, zone) = ((zone / 2).to_string(), (zone % 2).to_string());
                nodes.insert(node, Candidate { live, region, zone, ..candidate(node) });
                let candidates: Vec<Candidate> = nodes.values().cloned().collect();
                let before = current.clone();
                place(&candidates, &mut current, 8);
                for (group, planned) in &current {
                    let distinct: BTreeSet<_> = planned.iter().collect();
                    prop_assert_eq!(distinct.len(), planned.len());
                    let old = before.get(group).cloned().unwrap_or_default();
                    prop_assert!(old.len() <= planned.len());
                    prop_assert!(planned.iter().all(|n| old.contains(n) || nodes[&n.0].live));
                }
            }
        }
    }
}
