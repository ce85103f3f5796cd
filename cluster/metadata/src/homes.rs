//! Brokers with a home region ([why](../../../docs/internals/homes.md)).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use imbl::{OrdMap, Vector};
use rookery_base::ids::{AccountId, BrokerId, CellId, GroupId, NamespaceId, NodeId};
use rookery_base::level::Level;
use rookery_base::limits::SHARD_REPLICAS;
use serde::{Deserialize, Serialize};

use super::Within;
use super::apply::{Answer, Cx, permitted};
use super::brokers::Broker;
use super::journal::Change;
use super::nodes::{self, Lease, NodeRecord};
use super::outcome::{Outcome, Refused};
use super::state::State;

/// How long an owner may let a home serve while it is cut off, seconds.
pub const CUT_OFF_LIMITS: RangeInclusive<u64> = 10..=30 * 24 * 3600;
/// Regions that a cluster needs to outlive one of them.
const REGIONS_TO_SURVIVE: usize = 3;
/// The cluster's shards are shared out as if it had at least so many regions, so some are left for a new region.
const LEADING_REGIONS: usize = 4;
/// Deleted brokers whose homes are remembered.
const DELETED: usize = 256;

/// What the owner of a broker has chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerHome {
    /// The region.
    pub region: String,
    /// Whether all nodes serve the broker, and only the leaders of its shards are in the region.
    pub survives_region: bool,
    /// For so many seconds, nodes go on serving it after they were cut off from the cluster.
    pub cut_off_s: u64,
    /// Whether `cut_off_s` was above 0 earlier. A region that is cut off does not hear of the change.
    pub served_cut_off: bool,
}

impl BrokerHome {
    /// Whether nodes without a lease of the cluster may be serving the broker.
    pub fn may_serve_cut_off(&self) -> bool {
        self.cut_off_s > 0 || self.served_cut_off
    }

    pub(super) fn check(&self) -> Result<(), Refused> {
        match self.cut_off_s {
            0 => Ok(()),
            _ if self.survives_region => Err(Refused::invalid(
                "a broker cannot both survive its region and be served there during a cut: the other regions serve it then",
            )),
            seconds if CUT_OFF_LIMITS.contains(&seconds) => Ok(()),
            _ => Err(Refused::invalid("a home that is cut off can serve for 10 seconds to 30 days")),
        }
    }
}

/// The cell of a region's nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeCell {
    /// Its ID.
    pub id: CellId,
    /// The region.
    pub region: String,
    /// The first voters of all its groups.
    pub founders: Vec<NodeId>,
    /// Set by a restore, while the cluster's store has the retained messages of its brokers.
    pub awaits_retained: bool,
}

/// The shards in which a broker has its sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BrokerShards {
    /// All shards of this cell.
    Cell(CellId),
    /// Some shards of the cluster; not empty.
    Led(Arc<Vec<GroupId>>),
}

impl BrokerShards {
    /// The cell of these shards.
    pub fn cell(&self) -> CellId {
        match self {
            Self::Cell(cell) => *cell,
            Self::Led(_) => CellId::CLUSTER,
        }
    }
}

/// A deleted broker. Its last connections still release their claims in its shards.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Deleted {
    id: BrokerId,
    account: Option<AccountId>,
    namespace: NamespaceId,
    shards: BrokerShards,
    may_serve_cut_off: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Homes {
    cells: OrdMap<String, Arc<HomeCell>>,
    /// The highest ID that was ever given.
    last: CellId,
    /// For the brokers that survive their region: the shards that each region leads.
    led: OrdMap<String, Arc<Vec<GroupId>>>,
    deleted: Vector<Deleted>,
}

/// A command of this module.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeChange {
    /// For the lease group of a home: lets this node register there.
    Enrol(NodeId),
    /// A node of this home has copied the restored retained messages.
    HasRetained(CellId),
}

impl State {
    /// The cells of all homes.
    pub fn homes(&self) -> impl Iterator<Item = &Arc<HomeCell>> {
        self.homes.cells.values()
    }

    /// The home with this ID.
    pub fn home(&self, cell: CellId) -> Option<&Arc<HomeCell>> {
        self.homes().find(|home| home.id == cell)
    }

    /// The home that this node belongs to.
    pub fn home_of_node(&self, node: NodeId) -> Option<&Arc<HomeCell>> {
        self.homes.cells.get(&self.node(node)?.card.region)
    }

    /// Whether this home existed, and has ended.
    pub fn was_dissolved(&self, cell: CellId) -> bool {
        (CellId(1)..=self.homes.last).contains(&cell) && self.home(cell).is_none()
    }

    /// Whether a node belongs to a cell.
    pub fn is_in_cell(&self, node: NodeId, cell: CellId) -> bool {
        cell == CellId::CLUSTER || self.home_of_node(node).is_some_and(|home| home.id == cell)
    }

    /// The nodes of a cell.
    pub fn nodes_of(&self, cell: CellId) -> impl Iterator<Item = &Arc<NodeRecord>> {
        self.nodes().filter(move |node| self.is_in_cell(node.id, cell))
    }

    /// The cell that serves a broker.
    pub fn cell_of(&self, broker: BrokerId) -> CellId {
        self.broker_shards(broker).cell()
    }

    /// The state that has the incarnations and leases of a cell. Empty for a home whose lease group is not on this node.
    pub fn leases(&self, cell: CellId) -> &State {
        static NONE: LazyLock<State> = LazyLock::new(State::default);
        if cell == CellId::CLUSTER { self } else { self.home_leases.get(&cell).map_or(&*NONE, |state| state) }
    }

    /// The nodes that are live in a cell. For the home of other nodes: those of them that are live in the cluster.
    pub fn live_in(&self, cell: CellId) -> impl Iterator<Item = NodeId> + '_ {
        let known = self.home_leases.get(&cell).map_or(self, |state| state);
        known.live_set().keys().copied().filter(move |node| self.is_in_cell(*node, cell))
    }

    /// The shards whose leaders belong in this region.
    pub fn shards_led_in(&self, region: &str) -> &[GroupId] {
        self.homes.led.get(region).map_or(&[], |shards| shards)
    }

    /// For how long a broker is served by nodes that are cut off from the cluster.
    pub fn cut_off_limit(&self, broker: BrokerId) -> Duration {
        Duration::from_secs(self.broker(broker).and_then(|it| it.settings.home.as_ref()).map_or(0, |it| it.cut_off_s))
    }

    /// The home that may be serving this broker although it is cut off.
    pub fn home_serving_cut_off(&self, broker: BrokerId) -> Option<CellId> {
        self.broker(broker)?.settings.home.as_ref()?.may_serve_cut_off().then(|| self.cell_of(broker))
    }

    /// The same for all brokers of a tenant, also those that were deleted lately.
    pub fn homes_serving_cut_off(&self, tenant: Within) -> BTreeSet<CellId> {
        let is_within = |account, namespace, broker| match tenant {
            Within::Cluster => true,
            Within::Account(own) => account == Some(own),
            Within::Namespace(own) => namespace == own,
            Within::Broker(own) => broker == own,
        };
        let existing = self.brokers().filter(|it| is_within(self.account_of_broker(it), it.namespace, it.id));
        let deleted =
            self.homes.deleted.iter().filter(|it| it.may_serve_cut_off && is_within(it.account, it.namespace, it.id));
        existing
            .filter_map(|it| self.home_serving_cut_off(it.id))
            .chain(deleted.map(|it| self.cell_of(it.id)))
            .collect()
    }

    fn account_of_broker(&self, broker: &Broker) -> Option<AccountId> {
        self.namespace(broker.namespace).map(|it| it.account)
    }

    /// The homes that have this node, or had it at first.
    pub(super) fn homes_with(&self, node: NodeId) -> impl Iterator<Item = Arc<HomeCell>> {
        self.homes().filter(move |home| self.is_in_cell(node, home.id) || home.founders.contains(&node)).cloned()
    }

    /// The homes with brokers in which most voters have no lease. They are down, or cut off.
    pub fn missing_homes(&self) -> impl Iterator<Item = &Arc<HomeCell>> {
        self.homes().filter(|home| self.lacks_majority(home.id) && self.has_brokers(home.id))
    }

    /// Whether at most half of a home's voters have a lease.
    pub fn lacks_majority(&self, home: CellId) -> bool {
        let voters = self.replicas(home.lease_group());
        2 * self.live_in(home).filter(|node| voters.contains(node)).count() <= voters.len()
    }

    /// Whether any broker has this home.
    pub fn has_brokers(&self, cell: CellId) -> bool {
        self.brokers.keys().any(|broker| self.cell_of(*broker) == cell)
    }

    /// The shards of a broker.
    pub fn broker_shards(&self, id: BrokerId) -> BrokerShards {
        if let Some(broker) = self.broker(id) {
            return self.shards_for(broker.settings.home.as_ref());
        }
        self.homes.deleted.iter().find(|it| it.id == id).map_or_else(|| self.shards_for(None), |it| it.shards.clone())
    }

    /// The shards of the brokers with this home, or with none.
    pub(super) fn shards_for(&self, home: Option<&BrokerHome>) -> BrokerShards {
        let of_home = home.and_then(|home| match home.survives_region {
            true => self.homes.led.get(&home.region).cloned().map(BrokerShards::Led),
            false => self.homes.cells.get(&home.region).map(|cell| BrokerShards::Cell(cell.id)),
        });
        of_home.unwrap_or(BrokerShards::Cell(CellId::CLUSTER))
    }

    fn regions(&self) -> BTreeSet<&str> {
        self.nodes().map(|node| node.card.region.as_str()).filter(|region| !region.is_empty()).collect()
    }

    fn shards_led_nowhere(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.shards_of(CellId::CLUSTER).filter(|shard| !self.homes.led.values().any(|led| led.contains(shard)))
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &HomeChange) -> Answer {
    match *change {
        HomeChange::Enrol(node) => nodes::enrol(state, cx, node),
        HomeChange::HasRetained(cell) => {
            if let Some(home) = state.home(cell).map(|it| HomeCell { awaits_retained: false, ..HomeCell::clone(it) }) {
                state.homes.cells.insert(home.region.clone(), Arc::new(home));
                state.note(cx.index, Change::Placement);
            }
        }
    }
    Ok(Outcome::Done)
}

/// Makes what the home of a new broker needs.
pub(super) fn prepare(state: &mut State, cx: Cx, home: &BrokerHome) -> Result<(), Refused> {
    permitted(state.level, Level::HOME_REGIONS)?;
    let (region, regions) = (&home.region, state.regions());
    if !regions.contains(region.as_str()) {
        return Err(Refused::precondition(match Vec::from_iter(regions).join(", ") {
            known if known.is_empty() => "a home is a region, but no node has the setting node.region".to_owned(),
            known => format!("there is no region {region:?}; the cluster has {known}"),
        }));
    }
    if home.survives_region {
        if regions.len() < REGIONS_TO_SURVIVE {
            let has = regions.len();
            return Err(Refused::precondition(format!(
                "to survive the loss of a region, the cluster needs nodes in {REGIONS_TO_SURVIVE} regions, but it has {has}"
            )));
        }
        if state.shards_led_in(region).is_empty() && state.shards_led_nowhere().next().is_none() {
            return Err(Refused::limit(format!(
                "no shard is left for region {region}: other regions lead all of them"
            )));
        }
        lead_in(state, cx, region);
    } else if !state.homes.cells.contains_key(region) {
        let fits =
            |it: &&Arc<NodeRecord>| it.card.region == *region && it.lease == Lease::Live && !state.is_leaving(it.id);
        let founders = Vec::from_iter(state.nodes().filter(fits).map(|it| it.id).take(SHARD_REPLICAS));
        if founders.len() < SHARD_REPLICAS {
            let has = founders.len();
            return Err(Refused::precondition(format!(
                "a home needs {SHARD_REPLICAS} live nodes, but region {region} has {has}; add nodes there, or let the broker survive its region"
            )));
        }
        found(state, cx, region, founders, false);
    }
    Ok(())
}

/// The same for a restored broker. Its groups begin on the first node, and move when the region has nodes.
pub(super) fn restore(state: &mut State, cx: Cx, home: &BrokerHome) {
    if home.survives_region {
        lead_in(state, cx, &home.region);
    } else if !state.homes.cells.contains_key(&home.region) {
        found(state, cx, &home.region, state.nodes().map(|node| node.id).take(1).collect(), true);
    }
}

fn lead_in(state: &mut State, cx: Cx, region: &str) {
    if state.homes.led.contains_key(region) {
        return;
    }
    let share = (state.shards() as usize / state.regions().len().max(LEADING_REGIONS)).max(1);
    // Only a restore gets here when none is left. Then two regions share shards.
    let mut shards = Vec::from_iter(state.shards_led_nowhere().take(share));
    if shards.is_empty() {
        shards.extend(state.shards_of(CellId::CLUSTER).take(share));
    }
    state.homes.led.insert(region.to_owned(), Arc::new(shards));
    state.note(cx.index, Change::Placement);
}

fn found(state: &mut State, cx: Cx, region: &str, founders: Vec<NodeId>, awaits_retained: bool) {
    let id = CellId(state.homes.last.0 + 1);
    state.homes.last = id;
    let groups = state.groups_in(id).map(|group| (group, founders.clone()));
    state.placement.replicas_mut().extend(groups);
    let home = HomeCell { id, region: region.to_owned(), founders, awaits_retained };
    state.homes.cells.insert(region.to_owned(), Arc::new(home));
    state.note(cx.index, Change::Placement);
}

/// Call this just before a broker is deleted.
pub(super) fn forget(state: &mut State, broker: &Broker) {
    let Some(home) = &broker.settings.home else { return };
    let shards = state.broker_shards(broker.id);
    stop_leading_if_unused(state, home, Some(broker.id));
    let (account, deleted, may_serve_cut_off) =
        (state.account_of_broker(broker), &mut state.homes.deleted, home.may_serve_cut_off());
    deleted.push_front(Deleted { id: broker.id, account, namespace: broker.namespace, shards, may_serve_cut_off });
    if deleted.len() > DELETED {
        deleted.pop_back();
    }
}

/// Frees the shards that a region leads, unless a move or any broker but the `deleted` one needs them.
pub(super) fn stop_leading_if_unused(state: &mut State, home: &BrokerHome, deleted: Option<BrokerId>) {
    let shards = state.shards_for(Some(home));
    let is_user = |broker: &BrokerId| Some(*broker) != deleted && state.broker_shards(*broker) == shards;
    if home.survives_region && !state.brokers.keys().any(is_user) && !state.moves().any(|it| it.target == shards) {
        state.homes.led.remove(&home.region);
    }
}

/// Ends a home that has no brokers.
pub(super) fn dissolve(state: &mut State, cx: Cx, home: &HomeCell) {
    let stays = |group: &GroupId| group.cell() != home.id;
    super::moves::cancel(state, cx, |it| it.target.cell() == home.id, "a node of the new home was removed");
    state.homes.cells.remove(&home.region);
    state.recovery.forget(home.id);
    state.placement.replicas_mut().retain(|group, _| stays(group));
    let leaving = state.leaving().map(|(node, open)| (node, BTreeSet::from_iter(open.iter().copied().filter(stays))));
    state.leaving = leaving.collect();
    state.note(cx.index, Change::Placement);
}
