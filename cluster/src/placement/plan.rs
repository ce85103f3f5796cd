//! PURE. Plans which nodes hold which groups. The plan is deterministic, and moves no more groups than necessary.

mod absence;
mod spread;

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::{CellId, GroupId, NodeId};
use rookery_base::limits::SHARD_REPLICAS;

pub use self::absence::{Absences, Cut, suspected_cut};
use self::spread::Spread;

/// Most voters of the metadata group. Five survive two failures, and each further voter makes every write slower.
pub const META_VOTERS: usize = 5;
const _: () = assert!(META_VOTERS <= rookery_base::limits::MAX_VOTERS && META_VOTERS % 2 == 1);

/// A node that has registered at least once, and may hold replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The node.
    pub node: NodeId,
    /// Whether its lease is live. Only live nodes get groups. The others keep theirs, because most nodes come back.
    pub live: bool,
    /// Whether it has not come back within the grace time. Then its groups move, as far as other nodes can take them.
    pub dead: bool,
    /// Whether it is drained. Then it keeps its groups, but should lead none.
    pub drained: bool,
    /// Whether it is being removed. Then it gets no groups, and its own groups move to other nodes.
    pub leaving: bool,
    /// Whether it may vote in the metadata group.
    pub voter: bool,
    /// Its region. The replicas of a group are spread over regions.
    pub region: String,
    /// Its zone in that region. The replicas in one region are spread over zones.
    pub zone: String,
    /// The shards that its region should lead.
    pub favours: Vec<GroupId>,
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

/// Gives the new nodes of each group (0 to `shards`) for which the plan differs from `current`. A shard has at most
/// `most` replicas. `leader` leads the metadata group.
pub fn replicas(
    candidates: &[Candidate],
    current: &BTreeMap<GroupId, Vec<NodeId>>,
    (shards, most): (u32, usize),
    leader: Option<NodeId>,
) -> BTreeMap<GroupId, Vec<NodeId>> {
    let mut planned = current.clone();
    let staying: Vec<Candidate> = candidates.iter().filter(|s| !s.leaving).cloned().collect();
    let leaving: BTreeSet<NodeId> = candidates.iter().filter(|s| s.leaving).map(|s| s.node).collect();
    let eligible: Vec<Candidate> = staying.iter().filter(|s| s.voter).cloned().collect();
    let voters = odd(eligible.len().min(META_VOTERS));
    let is_cut = suspected_cut(candidates).is_some();
    let dead: BTreeSet<NodeId> = staying.iter().filter(|s| s.dead && !is_cut).map(|s| s.node).collect();
    let mut meta = Spread::new(&eligible);
    let nodes = planned.entry(GroupId::METADATA).or_default();
    meta.refill(nodes, voters, &leaving);
    if let Some(leader) = leader.filter(|leader| keeps_its_vote(*leader, candidates)) {
        meta.include(nodes, leader);
    }
    meta.replace_dead(nodes, &dead);
    meta.move_apart(nodes, leader);
    let replicas = [most, SHARD_REPLICAS].into_iter().find(|replicas| *replicas <= staying.len()).unwrap_or(1);
    let mut spread = Spread::new(&staying);
    for (_, nodes) in planned.range(GroupId(1)..=GroupId(shards)) {
        spread.count(nodes);
    }
    for group in (1..=shards).map(GroupId) {
        let nodes = planned.entry(group).or_default();
        spread.refill(nodes, replicas, &leaving);
        spread.trim(nodes, most);
        spread.replace_dead(nodes, &dead);
        spread.move_apart(nodes, None);
        spread.move_to_leading_region(group, nodes);
    }
    while spread.even_out(&mut planned, shards) {}
    planned.retain(|group, nodes| !nodes.is_empty() && current.get(group) != Some(nodes));
    planned
}

/// The same for the groups of a home, whose nodes are in `region`.
pub fn replicas_in_home(
    (cell, region): (CellId, &str),
    candidates: &[Candidate],
    current: &BTreeMap<GroupId, Vec<NodeId>>,
    (shards, most): (u32, usize),
) -> impl Iterator<Item = (GroupId, Vec<NodeId>)> + use<> {
    // After a restore, a node elsewhere has the groups.
    let in_home = |it: &Candidate| Candidate {
        leaving: it.leaving || it.region != region,
        voter: true,
        favours: Vec::new(),
        ..it.clone()
    };
    let current = (0..=shards).map(GroupId).filter_map(|group| Some((group, current.get(&cell.group(group))?.clone())));
    let planned = replicas(&Vec::from_iter(candidates.iter().map(in_home)), &current.collect(), (shards, most), None);
    planned.into_iter().map(move |(group, nodes)| (cell.group(group), nodes))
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
/// `nodes` are all nodes of its cell. In a group that keeps leases, every non-voter is a learner, even an unregistered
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
    let learners = nodes.iter().copied().filter(|node| group.keeps_leases() && !voters.contains(node)).collect();
    let next = Members { voters, learners, joint: false };
    (!next.voters.is_empty() && next != *now).then_some(next)
}

/// The node that should lead a shard. The live replicas take turns by group number. Those that favour the shard come
/// first, and drained ones last. The metadata group keeps its leader.
pub fn leader(group: GroupId, planned: &[NodeId], candidates: &[Candidate]) -> Option<NodeId> {
    in_turn(group, planned, candidates).into_iter().filter(|s| s.live).min_by_key(|s| s.drained).map(|s| s.node)
}

/// The nodes that may lead a shard while the node whose turn it is remains drained. Empty if that node is not drained.
pub fn substitutes(group: GroupId, planned: &[NodeId], candidates: &[Candidate]) -> Vec<NodeId> {
    let mut nodes = in_turn(group, planned, candidates);
    if nodes.iter().find(|s| s.live || s.drained).is_none_or(|s| !s.drained) {
        return Vec::new();
    }
    nodes.retain(|s| s.live && !s.drained);
    let is_favoured = nodes.iter().any(|s| s.favours.contains(&group));
    nodes.iter().filter(|s| s.favours.contains(&group) == is_favoured).map(|s| s.node).collect()
}

/// The replicas of a shard, in the order in which they should lead it.
fn in_turn<'a>(group: GroupId, planned: &[NodeId], candidates: &'a [Candidate]) -> Vec<&'a Candidate> {
    if group == GroupId::METADATA || planned.is_empty() {
        return Vec::new();
    }
    let mut nodes = planned.to_vec();
    nodes.sort_unstable();
    let first = group.0 as usize % nodes.len();
    nodes.rotate_left(first);
    let mut known = Vec::from_iter(nodes.iter().filter_map(|node| candidates.iter().find(|s| s.node == *node)));
    known.sort_by_key(|s| !s.favours.contains(&group));
    known
}

/// The `voters` to which a drained `leader` can hand the metadata group. Those of its region come first, because
/// leases cannot be renewed during the transfer.
pub fn metadata_successors(leader: NodeId, voters: &[NodeId], candidates: &[Candidate]) -> Vec<NodeId> {
    let region = candidates.iter().find(|s| s.node == leader).map(|s| &s.region);
    let fits = |s: &&Candidate| s.node != leader && s.live && !s.drained && !s.leaving && voters.contains(&s.node);
    let mut others: Vec<&Candidate> = candidates.iter().filter(fits).collect();
    others.sort_by_key(|s| Some(&s.region) != region);
    others.into_iter().map(|s| s.node).collect()
}

#[cfg(test)]
mod tests;
