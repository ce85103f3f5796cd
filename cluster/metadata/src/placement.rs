//! Assigns client IDs to session shards (R6), and the replicas of each Raft group to nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_base::ids::{BrokerId, CellId, GroupId, NodeId, Slot};
use rookery_base::limits::{DEFAULT_SHARDS, MAX_VOTERS, SLOTS};
use rookery_base::slots::slot_of;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::homes::BrokerShards;
use super::journal::Change;
use super::nodes;
use super::outcome::{Outcome, Refused};
use super::state::State;

/// Most session shards of a cluster. Each costs heartbeats and memory on every node that holds it.
pub const MAX_SHARDS: u32 = 1024;
const _: () = assert!(MAX_SHARDS <= SLOTS as u32 && DEFAULT_SHARDS <= MAX_SHARDS && MAX_SHARDS < CellId::GROUPS);

/// The shard of each slot, and the nodes of each group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Placement {
    shards: u32,
    /// The group of each slot. A table and not a formula, so that slots can move to groups that are added later.
    groups: Arc<Vec<GroupId>>,
    replicas: Arc<BTreeMap<GroupId, Vec<NodeId>>>,
}

impl Default for Placement {
    fn default() -> Self {
        Self::with_shards(DEFAULT_SHARDS)
    }
}

impl Placement {
    pub(super) fn with_shards(shards: u32) -> Self {
        let groups = (0..u32::from(SLOTS)).map(|slot| GroupId(1 + slot % shards)).collect();
        Self { shards, groups: Arc::new(groups), replicas: Arc::default() }
    }

    pub(super) fn replicas_mut(&mut self) -> &mut BTreeMap<GroupId, Vec<NodeId>> {
        Arc::make_mut(&mut self.replicas)
    }
}

impl State {
    /// Number of session shards in each cell.
    pub fn shards(&self) -> u32 {
        self.placement.shards
    }

    /// The session shards of a cell.
    pub fn shards_of(&self, cell: CellId) -> impl Iterator<Item = GroupId> + use<> {
        self.groups_in(cell).skip(1)
    }

    /// The lease group of a cell, and its shards.
    pub fn groups_in(&self, cell: CellId) -> impl Iterator<Item = GroupId> + use<> {
        (0..=self.placement.shards).map(move |group| cell.group(GroupId(group)))
    }

    /// The cluster's cell, and those of the homes, sorted.
    pub fn cells(&self) -> impl Iterator<Item = CellId> + use<> {
        BTreeSet::from_iter(self.homes().map(|home| home.id).chain([CellId::CLUSTER])).into_iter()
    }

    /// The groups of all cells, sorted.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.cells().flat_map(|cell| self.groups_in(cell))
    }

    /// The session shards of all cells, sorted.
    pub fn shard_groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.groups().filter(|group| !group.keeps_leases())
    }

    /// The group that owns a slot.
    pub fn group_of(&self, slot: Slot) -> GroupId {
        let groups = &self.placement.groups;
        groups[usize::from(slot.0) % groups.len()]
    }

    /// The group that owns a client ID.
    pub fn group_of_client(&self, broker: BrokerId, client: &str) -> GroupId {
        self.group_among(&self.broker_shards(broker), slot_of(broker, client))
    }

    /// The one of these shards that owns a slot.
    pub fn group_among(&self, shards: &BrokerShards, slot: Slot) -> GroupId {
        match shards {
            BrokerShards::Cell(cell) => cell.group(self.group_of(slot)),
            BrokerShards::Led(shards) => shards[usize::from(slot.0) % shards.len()],
        }
    }

    /// The number of shards that have sessions of this broker.
    pub fn shards_of_broker(&self, broker: BrokerId) -> u32 {
        match self.broker_shards(broker) {
            BrokerShards::Led(shards) => shards.len() as u32,
            BrokerShards::Cell(_) => self.shards(),
        }
    }

    /// The nodes that should hold a group; empty before it is placed. For group 0, the intended voters.
    pub fn replicas(&self, group: GroupId) -> &[NodeId] {
        self.placement.replicas.get(&group).map_or(&[], Vec::as_slice)
    }

    /// The nodes of all groups that were placed.
    pub fn all_replicas(&self) -> &Arc<BTreeMap<GroupId, Vec<NodeId>>> {
        &self.placement.replicas
    }

    /// The groups that a node should hold.
    pub fn groups_of(&self, node: NodeId) -> impl Iterator<Item = GroupId> + '_ {
        let holds = move |(_, nodes): &(&GroupId, &Vec<NodeId>)| nodes.contains(&node);
        self.placement.replicas.iter().filter(holds).map(|(group, _)| *group)
    }
}

pub(super) fn set_replicas(state: &mut State, cx: Cx, groups: &[(GroupId, Vec<NodeId>)]) -> Answer {
    for (group, replicas) in groups {
        if group.0 > state.placement.shards && state.replicas(*group).is_empty() {
            return Err(Refused::not_found(format!("there is no group {group}")));
        }
        let distinct: BTreeSet<_> = replicas.iter().collect();
        if replicas.is_empty() || replicas.len() > MAX_VOTERS || distinct.len() != replicas.len() {
            return Err(Refused::invalid(format!("group {group} needs 1 to {MAX_VOTERS} different nodes")));
        }
        for node in replicas {
            nodes::existing(state, *node)?;
            if state.is_leaving(*node) && !state.replicas(*group).contains(node) {
                return Err(Refused::precondition(format!(
                    "node {node} is being removed and cannot get group {group}"
                )));
            }
        }
    }
    state.placement.replicas_mut().extend(groups.iter().cloned());
    state.note(cx.index, Change::Placement);
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_and_groups_are_spread() {
        let state = State::default();
        let mut count = BTreeMap::<GroupId, u32>::new();
        for n in 0..16_000 {
            *count.entry(state.group_of_client(BrokerId(7), &format!("client-{n}"))).or_default() += 1;
        }
        assert_eq!(count.len(), DEFAULT_SHARDS as usize);
        assert!(count.values().all(|n| (850..1150).contains(n)), "{count:?}");
    }
}
