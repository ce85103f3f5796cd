use std::time::Duration;

use proptest::prelude::*;
use rookery_base::clock::Moment;
use rookery_base::ids::{Incarnation, IncarnationNumber};

use super::*;

fn candidate(node: u64) -> Candidate {
    Candidate {
        favours: Vec::new(),
        node: NodeId(node),
        live: true,
        leaving: false,
        dead: false,
        drained: false,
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

type Placed = BTreeMap<GroupId, Vec<NodeId>>;

fn place(candidates: &[Candidate], current: &mut Placed, shards: u32) -> usize {
    place_with(3, candidates, current, shards)
}

/// Applies the plan, after which there must be nothing left to change.
fn place_with(copies: usize, candidates: &[Candidate], current: &mut Placed, shards: u32) -> usize {
    let changes = replicas(candidates, current, (shards, copies), None);
    let count = changes.len();
    current.extend(changes);
    assert_eq!(replicas(candidates, current, (shards, copies), None), BTreeMap::new(), "the plan must be final");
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
fn a_node_that_is_down_keeps_its_groups_and_gets_no_others() {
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
        let planned = replicas(&nodes, &current, (1, 3), Some(NodeId(leader)));
        assert_eq!(BTreeSet::from_iter(planned[&GroupId::METADATA].clone()), set(&[leader, 3, 4]));
    }
}

#[test]
fn a_group_with_a_missing_node_is_not_moved_apart() {
    let mut nodes = in_regions("aaab");
    nodes[0].live = false;
    let current = BTreeMap::from([(GroupId::METADATA, ids(&[1, 2, 3])), (GroupId(1), ids(&[1, 2, 3]))]);
    assert_eq!(replicas(&nodes, &current, (1, 3), None), BTreeMap::new());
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
    let lead = |candidates: &[Candidate]| (1..=4).map(|g| leader(GroupId(g), &planned, candidates)).collect::<Vec<_>>();
    assert_eq!(lead(&candidates(3)), [2, 3, 1, 2].map(|n| Some(NodeId(n))));
    let mut some = candidates(3);
    some[1].live = false;
    assert_eq!(lead(&some), [3, 3, 1, 3].map(|n| Some(NodeId(n))));
    assert_eq!(leader(GroupId(0), &planned, &some), None);
}

#[test]
fn a_drained_node_leads_only_if_no_other_can() {
    let (planned, mut nodes) = (ids(&[1, 2, 3]), candidates(3));
    nodes[1].drained = true;
    assert_eq!(leader(GroupId(1), &planned, &nodes), Some(NodeId(3)));
    assert_eq!(leader(GroupId(1), &planned[1..2], &nodes), Some(NodeId(2)));
}

#[test]
fn the_metadata_goes_to_a_near_voter_that_is_not_drained() {
    let mut nodes = in_regions("abaab");
    nodes[2].drained = true;
    assert_eq!(metadata_successors(NodeId(1), &ids(&[1, 2, 3, 4]), &nodes), ids(&[4, 2]));
}

fn sizes(current: &Placed) -> BTreeSet<usize> {
    current.range(GroupId(1)..).map(|(_, nodes)| nodes.len()).collect()
}

#[test]
fn shards_get_five_replicas_with_the_fifth_node_and_can_go_back_to_three() {
    let (mut nodes, mut current) = (in_regions("abcab"), Placed::new());
    for (joined, size) in [(1, 1), (2, 1), (3, 3), (4, 3), (5, 5)] {
        place_with(5, &nodes[..joined], &mut current, 16);
        assert_eq!(sizes(&current), [size].into(), "{joined} nodes");
    }
    nodes[0].live = false;
    place_with(3, &nodes, &mut current, 16);
    let loads = Vec::from_iter(loads(&current).into_iter().map(|(node, load)| (node.0, load)));
    assert_eq!(loads, [(2, 8), (3, 16), (4, 16), (5, 8)], "one live replica in each region");
}

fn died(nodes: &mut [Candidate], node: usize) {
    (nodes[node - 1].live, nodes[node - 1].dead) = (false, true);
}

#[test]
fn six_nodes_lose_three_in_turn() {
    for copies in [3, 5] {
        let (mut nodes, mut current) = (in_regions("aabbcc"), Placed::new());
        place_with(copies, &nodes, &mut current, 16);
        for lost in 1..=3 {
            nodes[lost - 1].live = false;
            assert_eq!(suspected_cut(&nodes), None);
            for (group, planned) in &current {
                let live = planned.iter().filter(|node| node.0 > lost as u64).count();
                assert!(2 * live > planned.len(), "group {group} is on {planned:?}");
            }
            died(&mut nodes, lost);
            place_with(copies, &nodes, &mut current, 16);
            assert_eq!(sizes(&current), [copies].into(), "a dead node keeps what no other can take");
        }
    }
}

#[test]
fn a_dead_node_is_not_replaced_in_a_cut_or_in_a_group_without_a_majority() {
    let mut nodes = in_regions("aabbccdd");
    let current = Placed::from([(GroupId(0), ids(&[3, 4, 5, 6, 7])), (GroupId(1), ids(&[1, 3, 5]))]);
    let shard = |nodes: &[Candidate]| replicas(nodes, &current, (1, 3), None).remove(&GroupId(1));
    died(&mut nodes, 1);
    assert_eq!(shard(&nodes), Some(ids(&[2, 3, 5])));
    nodes[2].live = false;
    assert_eq!(shard(&nodes), None);
    (nodes[2].live, nodes[6].live, nodes[7].live) = (true, false, false);
    assert_eq!(shard(&nodes), None);
}

#[test]
fn many_missing_nodes_or_a_missing_region_look_like_a_cut() {
    let cut = |regions, missing: &[usize]| {
        let mut nodes = in_regions(regions);
        missing.iter().for_each(|node| nodes[node - 1].live = false);
        suspected_cut(&nodes)
    };
    assert_eq!(cut("aabbcc", &[1, 3]), None);
    assert_eq!(cut("aabbc", &[5]), None);
    assert_eq!(cut("aabbc", &[1, 3]), Some(Cut::Many));
    assert_eq!(cut("aaabbbccc", &[4, 5, 6]), Some(Cut::Region("b".into())));
}

#[test]
fn the_grace_time_begins_anew_after_a_restart_and_after_a_cut() {
    let mut absences = Absences::default();
    let mut is_overdue = |seconds, number, is_cut| {
        let missing = [Incarnation { node: NodeId(1), number: IncarnationNumber(number) }];
        absences.overdue(Moment(Duration::from_secs(seconds)), &missing, is_cut, Duration::from_secs(10)) == missing
    };
    assert!(!is_overdue(0, 1, false) && !is_overdue(9, 1, false) && is_overdue(10, 1, false));
    assert!(!is_overdue(11, 2, false) && !is_overdue(50, 2, true));
    assert!(!is_overdue(59, 2, false) && is_overdue(60, 2, false));
}

proptest! {
    #[test]
    fn any_history_ends_balanced(
        steps in prop::collection::vec((1..8_u64, any::<(bool, bool)>(), 0..6_u8), 1..16),
        copies in prop::sample::select(&[3, 5][..]),
    ) {
        let mut nodes: BTreeMap<u64, Candidate> = BTreeMap::new();
        let mut current = BTreeMap::new();
        for (node, (live, long), zone) in steps {
            let (region, zone) = ((zone / 2).to_string(), (zone % 2).to_string());
            nodes.insert(node, Candidate { live, dead: !live && long, region, zone, ..candidate(node) });
            let candidates: Vec<Candidate> = nodes.values().cloned().collect();
            let before = current.clone();
            place_with(copies, &candidates, &mut current, 8);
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

#[test]
fn any_replica_may_lead_in_place_of_a_drained_one() {
    let (mut nodes, group) = (candidates(3), GroupId(1));
    let of = |nodes: &[Candidate]| substitutes(group, &ids(&[1, 2, 3]), nodes);
    assert_eq!(of(&nodes), ids(&[]));
    nodes[1].drained = true;
    assert_eq!(of(&nodes), ids(&[3, 1]));
    nodes[1].live = false;
    assert_eq!(of(&nodes), ids(&[3, 1]), "its stop moves nothing");
    nodes[..2].iter_mut().for_each(|node| node.favours.push(group));
    assert_eq!(of(&nodes), ids(&[1]), "the shard stays in the region that should lead it");
}
