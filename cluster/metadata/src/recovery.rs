//! Recovers groups that have lost their majority for good ([why](../../../docs/internals/placement.md#recovering-shards)).

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::{CellId, GroupId, NodeId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::journal::Change;
use super::nodes::{self, Lease, existing};
use super::outcome::{Outcome, Refused};
use super::state::State;

/// What is left to do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Recovery {
    /// For each group, the node whose replica becomes its only voter.
    sources: BTreeMap<GroupId, NodeId>,
    /// The incarnations that must end first, because they may rely on entries that those replicas lack.
    restarts: BTreeSet<(CellId, NodeId)>,
}

/// A command of this module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryStep {
    /// Starts a recovery. The lost nodes are removed immediately, and cannot rejoin.
    Begin {
        /// The nodes.
        lost: BTreeSet<NodeId>,
        /// For each group that has no majority without them, the node with its newest log.
        sources: BTreeMap<GroupId, NodeId>,
    },
    /// This node has ended its incarnation in this cell.
    Restarted(CellId, NodeId),
    /// This group has a leader again.
    Recovered(GroupId),
}

impl State {
    /// The groups that are being recovered, each with the node whose replica goes on.
    pub fn recovering(&self) -> &BTreeMap<GroupId, NodeId> {
        &self.recovery.sources
    }

    /// The nodes that must end their incarnation in a cell before its groups are recovered.
    pub fn must_restart(&self, cell: CellId) -> impl Iterator<Item = NodeId> + '_ {
        let of_cell = self.recovery.restarts.iter().filter(move |(of, _)| *of == cell);
        of_cell.map(|(_, node)| *node).filter(|node| !self.was_removed(*node))
    }
}

impl Recovery {
    pub(super) fn forget(&mut self, home: CellId) {
        self.sources.retain(|group, _| group.cell() != home);
        self.restarts.retain(|(cell, _)| *cell != home);
    }
}

pub(super) fn run(state: &mut State, cx: Cx, step: &RecoveryStep) -> Answer {
    match step {
        RecoveryStep::Begin { lost, sources } => begin(state, cx, lost, sources)?,
        RecoveryStep::Restarted(cell, node) => _ = state.recovery.restarts.remove(&(*cell, *node)),
        RecoveryStep::Recovered(group) => _ = state.recovery.sources.remove(group),
    }
    state.note(cx.index, Change::Placement);
    Ok(Outcome::Done)
}

fn begin(
    state: &mut State,
    cx: Cx,
    lost: &BTreeSet<NodeId>,
    sources: &BTreeMap<GroupId, NodeId>,
) -> Result<(), Refused> {
    for node in lost {
        let record = existing(state, *node)?;
        if record.lease == Lease::Live {
            return Err(Refused::precondition(format!("node {} has a lease again", record.name)));
        }
    }
    for home in
        Vec::from_iter(lost.iter().flat_map(|node| state.homes_with(*node)).filter(|it| !state.has_brokers(it.id)))
    {
        super::homes::dissolve(state, cx, &home);
    }
    super::moves::after_recovery(state, cx, &sources.keys().map(|group| group.cell()).collect());
    state.recovery.sources.retain(|_, source| !lost.contains(source));
    for (group, source) in sources {
        // A source that was chosen earlier may have begun already.
        state.recovery.sources.entry(*group).or_insert(*source);
    }
    for (group, nodes) in state.placement.replicas_mut() {
        nodes.retain(|node| !lost.contains(node));
        if nodes.is_empty() {
            nodes.extend(sources.get(group));
        }
    }
    lost.iter().for_each(|node| nodes::forget(state, cx, *node));
    for cell in BTreeSet::from_iter(sources.keys().map(|group| group.cell())) {
        let served = Vec::from_iter(state.nodes_of(cell).filter(|it| it.lease != Lease::Never).map(|it| (cell, it.id)));
        state.recovery.restarts.extend(served);
    }
    Ok(())
}
