//! Removal of a node. First the node is marked as leaving. Then the leader of each group reports that its group goes on
//! without the node. The record is deleted after all groups have reported and the node's lease has ended. So no group
//! ever waits for a node that the others no longer admit.
//!
//! A removal can also wait for the node's ingests. Once no group needs the node, it counts as drained. A `LeaveNode` ends
//! that wait: the node proposes it when it has delivered everything, or the operator does while the node is down.

use std::collections::BTreeSet;

use rookery_base::ids::{CellId, GroupId, IngestId, NodeId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::command::CommandBody as Body;
use super::journal::Change;
use super::nodes::{Lease, existing, store};
use super::outcome::{Outcome, Refused};
use super::state::State;

/// Frames of one ingest that a node has not delivered. Its drain and its removal wait for them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undelivered {
    /// The ingest, which may have been deleted.
    pub ingest: IngestId,
    /// Their bytes, without those that are still being written.
    pub bytes: u64,
    /// The node that accepted them, if they are copies.
    pub copies_of: Option<NodeId>,
    /// Why their delivery fails.
    pub error: Option<String>,
}

impl State {
    /// Nodes that are being removed, each with the groups that have not reported yet.
    pub fn leaving(&self) -> impl Iterator<Item = (NodeId, &BTreeSet<GroupId>)> {
        self.leaving.iter().map(|(node, groups)| (*node, groups))
    }

    /// Whether this node is being removed.
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.leaving.contains_key(&node)
    }

    /// Whether this node is being removed and neither a group nor an ingest needs it any more. Then it must stop serving.
    pub fn has_left_groups(&self, node: NodeId) -> bool {
        self.leaving.get(&node).is_some_and(BTreeSet::is_empty) && !self.must_deliver(node)
    }

    /// Whether the removal of this node waits, or will wait, for the backlog of its ingests.
    pub fn must_deliver(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|record| record.must_deliver)
    }

    /// Whether the removal of this node waits for nothing but the backlog of its ingests.
    pub fn awaits_delivery(&self, node: NodeId) -> bool {
        self.leaving.get(&node).is_some_and(BTreeSet::is_empty) && self.must_deliver(node)
    }

    fn is_live(&self, node: NodeId) -> bool {
        self.node(node).is_some_and(|record| record.lease == Lease::Live)
    }
}

pub(super) fn run(state: &mut State, cx: Cx, body: &Body) -> Answer {
    match body {
        Body::LeaveNode { node } => leave(state, cx, *node, false),
        Body::LeftGroups { node, groups } => left(state, cx, *node, groups),
        _ => Err(Refused::invalid("not a command about leaving nodes")),
    }
}

pub(super) fn leave(state: &mut State, cx: Cx, node: NodeId, must_deliver: bool) -> Answer {
    begin(state, cx, node)?;
    // A node that has left may have stopped for good.
    if state.must_deliver(node) != must_deliver && !state.has_left_groups(node) {
        let mut record = existing(state, node)?.as_ref().clone();
        record.must_deliver = must_deliver;
        store(state, cx, record);
    }
    Ok(Outcome::Done)
}

fn begin(state: &mut State, cx: Cx, node: NodeId) -> Answer {
    existing(state, node)?;
    if state.is_leaving(node) {
        return Ok(Outcome::Done);
    }
    let (used, unused): (Vec<_>, Vec<_>) = state.homes_with(node).partition(|home| state.has_brokers(home.id));
    // All groups of its cells, not only those that the placement gives to the node: a group may still be moving.
    let cells = used.iter().map(|home| home.id).chain([CellId::CLUSTER]);
    let groups = BTreeSet::from_iter(cells.flat_map(|cell| state.groups_in(cell)));
    for (group, nodes) in state.all_replicas().iter().filter(|(group, _)| groups.contains(group)) {
        can_spare(state, *group, nodes, node)?;
    }
    unused.iter().for_each(|home| super::homes::dissolve(state, cx, home));
    state.leaving.insert(node, groups);
    state.note(cx.index, Change::Node(node));
    Ok(Outcome::Done)
}

/// Checks that `group` has a quorum now, to decide on the change, and will have one without `node`.
fn can_spare(state: &State, group: GroupId, nodes: &[NodeId], node: NodeId) -> Result<(), Refused> {
    // If all nodes of a group are leaving, a node outside the group must take it over, and `node` may be the only
    // candidate.
    if !nodes.contains(&node) && !nodes.iter().all(|n| state.is_leaving(*n)) {
        return Ok(());
    }
    let quorum = |nodes: &[NodeId]| 2 * nodes.iter().filter(|n| state.is_live(**n)).count() > nodes.len();
    if !quorum(nodes) {
        let why = "has no quorum of live nodes now; start its nodes first";
        return Err(Refused::precondition(format!("group {group} is on nodes {}, and {why}", list(nodes))));
    }
    let stays = |n: NodeId| n != node && !state.is_leaving(n);
    let mut rest: Vec<NodeId> = nodes.iter().copied().filter(|n| stays(*n)).collect();
    let others = state.nodes_of(group.cell()).filter(|n| stays(n.id) && state.is_live(n.id) && !nodes.contains(&n.id));
    let others = others.filter(|n| group != GroupId::METADATA || n.voter_eligible).map(|n| n.id);
    rest.extend(others.take(nodes.len() - rest.len()));
    if rest.is_empty() {
        let why = "no other live node could take it over; add one first";
        return Err(Refused::precondition(format!("node {node} is the last one for group {group}, and {why}")));
    }
    if !quorum(&rest) {
        let why = "of which too few are live for a quorum; start them or add others first";
        let message = format!("without node {node}, group {group} would be on nodes {}, {why}", list(&rest));
        return Err(Refused::precondition(message));
    }
    Ok(())
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn left(state: &mut State, cx: Cx, node: NodeId, groups: &[GroupId]) -> Answer {
    let Some(open) = state.leaving.get(&node) else { return Ok(Outcome::Done) };
    if let Some(group) = groups.iter().find(|group| state.replicas(**group).contains(&node)) {
        return Err(Refused::precondition(format!("group {group} is still to be on node {node}")));
    }
    let open = open.iter().copied().filter(|group| !groups.contains(group)).collect();
    state.leaving.insert(node, open);
    state.note(cx.index, Change::Node(node));
    Ok(Outcome::Done)
}

/// Refuses while a group or an ingest still needs the node.
pub(super) fn may_go(state: &State, node: NodeId) -> Result<(), Refused> {
    match state.leaving.get(&node).and_then(|open| open.iter().next()) {
        Some(group) => Err(Refused::precondition(format!(
            "group {group} still needs node {node}; try again when it has moved to other nodes"
        ))),
        None if state.must_deliver(node) => {
            Err(Refused::precondition(format!("node {node} has not delivered the backlog of its ingests")))
        }
        None => Ok(()),
    }
}
