//! Driver. Changes the members and leaders of groups until they are as [`super::plan`] wants them.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::backoff::Backoff;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::consensus::{GroupStatus, ProposeError, SharedConsensus};
use rookery_base::ids::{CellId, GroupId, NodeId};
use rookery_base::limits::PROPOSE_TIMEOUT;
use rookery_metadata::{CommandBody, Lease, Metadata, Outcome, State};
use tokio::task::{AbortHandle, Id, JoinSet};
use tracing::{info, warn};

use super::plan::{self, Absences, Candidate, Members};
use super::{dead, leaving, level};

/// The placement is checked this often, and at each change of the metadata.
const LOOK_EVERY: Duration = Duration::from_millis(1000);
/// Membership changes that this node carries out at a time. Each copies a group's state.
const CHANGES_AT_ONCE: usize = 4;
/// Time limit for one membership change, including the catching up.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);
/// Pauses after changes that failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Shortest time between two transfers of a group's leadership. A node that is often down must not make it move back
/// and forth.
const TRANSFER_EVERY: Duration = Duration::from_secs(15);
/// A leader that must leave its group tries this often to hand the group over. Then it removes itself, and the others
/// elect a leader.
const TRANSFER_TRIES: u32 = 3;
/// Round trips are compared in steps of this size, so that the nodes of one region share the shards of a drained node.
const DISTANCE_STEP: Duration = Duration::from_millis(10);

/// The placement controller of this node. Dropping it stops it.
pub struct Placement {
    _tasks: JoinSet<()>,
}

impl Placement {
    /// Starts the controller on the current tokio runtime. `round_trip` gives the distance to a peer, if it is known.
    pub fn start(
        node: NodeId,
        clock: SharedClock,
        consensus: SharedConsensus,
        metadata: Metadata,
        round_trip: impl Fn(NodeId) -> Option<Duration> + Send + Sync + 'static,
    ) -> Self {
        let controller = Controller {
            node,
            clock,
            consensus,
            metadata,
            round_trip: Box::new(round_trip),
            changing: BTreeMap::new(),
            pauses: BTreeMap::new(),
            transfers: BTreeMap::new(),
            transferring: None,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(controller.run());
        Self { _tasks: tasks }
    }
}

struct Controller {
    node: NodeId,
    clock: SharedClock,
    consensus: SharedConsensus,
    metadata: Metadata,
    round_trip: Box<dyn Fn(NodeId) -> Option<Duration> + Send + Sync>,
    changing: BTreeMap<GroupId, Changing>,
    pauses: BTreeMap<GroupId, Pause>,
    transfers: BTreeMap<GroupId, Transfers>,
    /// The group whose leadership is being transferred.
    transferring: Option<GroupId>,
}

struct Pause {
    until: Moment,
    failures: u32,
}

/// A change of members that is under way.
struct Changing {
    to: Members,
    task: AbortHandle,
}

/// This node's transfers of one group's leadership.
#[derive(Clone, Copy, Default)]
struct Transfers {
    not_before: Moment,
    /// How many of the last ones failed.
    failures: u32,
}

/// How a change of members, or a transfer, ended.
type Change = (GroupId, Result<(), ProposeError>);

impl Controller {
    async fn run(mut self) {
        let mut watch = self.metadata.watch();
        let mut changes: JoinSet<Change> = JoinSet::new();
        // A transfer may take seconds, and a new node loses its lease unless it becomes a member meanwhile.
        let mut transfer: JoinSet<Change> = JoinSet::new();
        let mut absences = Absences::default();
        loop {
            let view = watch.borrow_and_update().clone();
            let candidates = candidates(&view);
            self.assign(&view, &candidates).await;
            let overdue = dead::overdue(&mut absences, self.clock.now(), &view, &candidates);
            dead::declare(&self.consensus, &self.metadata, overdue).await;
            level::raise(&self.consensus, &self.metadata, &view).await;
            self.change_members(&view, &candidates, &mut changes);
            leaving::report(&self.consensus, &self.metadata, &view).await;
            leaving::forget(&self.consensus, &self.metadata, &view).await;
            self.transfer_leadership(&view, &candidates, &mut transfer);
            let now = self.clock.now();
            let wait = now.next(LOOK_EVERY).lazily().since(now);
            let next = async {
                tokio::select! {
                    changed = watch.changed() => changed.is_ok(),
                    Some(done) = changes.join_next_with_id() => {
                        if let Ok((task, done)) = done {
                            self.changed(task, done);
                        }
                        true
                    }
                    Some(done) = transfer.join_next() => {
                        self.transferring = None;
                        if let Ok(done) = done {
                            self.transferred(done);
                        }
                        true
                    }
                    () = tokio::time::sleep(wait) => true,
                }
            };
            if !next.await {
                return;
            }
        }
    }

    /// On the metadata leader: writes the planned nodes of each group into the metadata.
    async fn assign(&self, view: &State, candidates: &[Candidate]) {
        if !self.consensus.status(GroupId::METADATA).leads || candidates.is_empty() {
            return;
        }
        let groups = Vec::from_iter(replicas(view, candidates, Some(self.node)));
        if groups.is_empty() {
            return;
        }
        info!(groups = groups.len(), "placing groups");
        match self.metadata.propose(CommandBody::SetReplicas { groups }).await {
            Ok((_, Outcome::Refused(refused))) => warn!(%refused, "the metadata refused the new placement of groups"),
            Ok(_) => {}
            Err(why) => warn!(%why, "the new placement of groups was not written"),
        }
    }

    /// On the leader of a group: starts the changes that make the planned nodes its members.
    fn change_members(&mut self, view: &State, candidates: &[Candidate], changes: &mut JoinSet<Change>) {
        let now = self.clock.now();
        for group in view.groups() {
            let status = self.consensus.status(group);
            let Some(next) = status.leads.then(|| next_members(group, view, &status, candidates)).flatten() else {
                continue;
            };
            // That change may wait for a node that will never catch up, because the node follows the new plan.
            if let Some(outdated) = self.changing.get(&group).filter(|changing| changing.to != next) {
                outdated.task.abort();
                self.changing.remove(&group);
            }
            let paused = self.pauses.get(&group).is_some_and(|p| now < p.until);
            let busy = self.changing.contains_key(&group) || self.transferring == Some(group);
            // New nodes wait for the metadata, so that group does not wait for the shards.
            let crowded = self.changing.len() >= CHANGES_AT_ONCE && !group.keeps_leases();
            if paused || busy || crowded {
                continue;
            }
            let Some(step) = self.step_towards(&next, group, view, &status, candidates) else { continue };
            info!(%group, voters = ?step.voters, learners = ?step.learners, "changing a group's members");
            let task = changes.spawn(change(self.consensus.clone(), group, step));
            self.changing.insert(group, Changing { to: next, task });
        }
    }

    /// The members to change to now. A leader that removes itself leaves its shard without a leader for seconds. So it
    /// hands the shard over first; if no voter stays, it adds the new ones before that.
    fn step_towards(
        &self,
        next: &Members,
        group: GroupId,
        view: &State,
        status: &GroupStatus,
        candidates: &[Candidate],
    ) -> Option<Members> {
        let mut step = next.clone();
        if next.voters.contains(&self.node) {
            return Some(step);
        }
        if group == GroupId::METADATA {
            // An earlier leader has planned this. The next plan has this node as a voter again.
            return (!plan::keeps_its_vote(self.node, candidates)).then_some(step);
        }
        if successor(group, view, status, candidates).is_some() {
            return self.transfers.get(&group).is_some_and(|it| it.failures >= TRANSFER_TRIES).then_some(step);
        }
        if next.voters.iter().any(|node| !status.voters.contains(node)) {
            step.voters.insert(self.node);
        }
        Some(step)
    }

    fn changed(&mut self, task: Id, (group, result): Change) {
        if self.changing.get(&group).is_none_or(|changing| changing.task.id() != task) {
            return;
        }
        self.changing.remove(&group);
        match result {
            Ok(()) => drop(self.pauses.remove(&group)),
            Err(why) => {
                let failures = self.pauses.get(&group).map_or(1, |pause| pause.failures.saturating_add(1));
                let length = BACKOFF.after(failures);
                warn!(%group, %why, retry_after = ?length, "could not change a group's members");
                self.pauses.insert(group, Pause { until: self.clock.now() + length, failures });
            }
        }
    }

    /// On the leader of a group that another node should lead: transfers the leadership, of one group at a time.
    fn transfer_leadership(&mut self, view: &State, candidates: &[Candidate], transfer: &mut JoinSet<Change>) {
        if self.transferring.is_some() {
            return;
        }
        let (now, is_drained) = (self.clock.now(), view.drain_of(self.node).is_some());
        for group in view.groups().skip(1).chain([GroupId::METADATA]) {
            let status = self.consensus.status(group);
            let leaves = is_drained || !view.replicas(group).contains(&self.node);
            let Transfers { not_before, failures } = self.transfers.get(&group).copied().unwrap_or_default();
            let waits = now < not_before && (failures > 0 || !leaves);
            if !status.leads || waits || self.changing.contains_key(&group) {
                continue;
            }
            let substitutes = self.substitutes(group, view, &status, candidates);
            let to = match leaves {
                _ if is_drained && group == GroupId::METADATA => {
                    let successors = plan::metadata_successors(self.node, &status.voters, candidates);
                    successors.into_iter().cycle().nth(failures as usize)
                }
                _ if substitutes.contains(&self.node) => None,
                _ if !substitutes.is_empty() => substitutes.into_iter().cycle().nth(failures as usize),
                true => successor(group, view, &status, candidates),
                false => leader(group, view, view.replicas(group), candidates),
            };
            let Some(to) = to.filter(|to| *to != self.node && status.voters.contains(to)) else { continue };
            info!(%group, %to, "transferring a group's leadership");
            self.transferring = Some(group);
            transfer.spawn(hand_over(self.consensus.clone(), group, to));
            return;
        }
    }

    /// The voters among [`plan::substitutes`], the nearest first: clients wait for three of the successor's round trips.
    fn substitutes(&self, group: GroupId, view: &State, status: &GroupStatus, candidates: &[Candidate]) -> Vec<NodeId> {
        // The nodes of a home are in one region.
        if group.cell() != CellId::CLUSTER {
            return Vec::new();
        }
        let mut nodes = plan::substitutes(group, view.replicas(group), candidates);
        nodes.retain(|node| status.voters.contains(node));
        nodes.sort_by_cached_key(|node| {
            (self.round_trip)(*node).unwrap_or(Duration::MAX).as_millis() / DISTANCE_STEP.as_millis()
        });
        nodes
    }

    fn transferred(&mut self, (group, result): Change) {
        let transfers = self.transfers.entry(group).or_default();
        transfers.failures = if result.is_ok() { 0 } else { transfers.failures.saturating_add(1) };
        // Such a refusal has disturbed nobody.
        let refused = result == Err(ProposeError::Unavailable) && transfers.failures < TRANSFER_TRIES;
        transfers.not_before = self.clock.now() + if refused { LOOK_EVERY } else { TRANSFER_EVERY };
    }
}

/// The live voter that should lead a shard which its leader leaves.
fn successor(group: GroupId, view: &State, status: &GroupStatus, candidates: &[Candidate]) -> Option<NodeId> {
    let staying: Vec<NodeId> = view.replicas(group).iter().copied().filter(|it| status.voters.contains(it)).collect();
    leader(group, view, &staying, candidates)
}

/// See [`plan::leader`]. In a home, its own leases count: the cluster's say nothing while the home is cut off.
fn leader(group: GroupId, view: &State, among: &[NodeId], candidates: &[Candidate]) -> Option<NodeId> {
    if group.cell() == CellId::CLUSTER {
        return plan::leader(group, among, candidates);
    }
    plan::leader(group, among, &live_in(group.cell(), view, candidates))
}

/// The candidates that have a lease of `cell`.
pub(super) fn live_in(cell: CellId, view: &State, candidates: &[Candidate]) -> Vec<Candidate> {
    let live = Vec::from_iter(view.live_in(cell));
    candidates.iter().filter(|it| live.contains(&it.node)).map(|it| Candidate { live: true, ..it.clone() }).collect()
}

async fn hand_over(consensus: SharedConsensus, group: GroupId, to: NodeId) -> Change {
    let transfer = tokio::time::timeout(PROPOSE_TIMEOUT, consensus.transfer_leader(group, to));
    let result = transfer.await.unwrap_or(Err(ProposeError::Unknown));
    if let Err(why) = &result {
        info!(%group, %to, %why, "could not transfer a group's leadership");
    }
    (group, result)
}

async fn change(consensus: SharedConsensus, group: GroupId, next: Members) -> Change {
    let (voters, learners) = (next.voters.into_iter().collect(), next.learners.into_iter().collect());
    let change = consensus.change_membership(group, voters, learners);
    (group, tokio::time::timeout(CHANGE_LIMIT, change).await.unwrap_or(Err(ProposeError::Unknown)))
}

pub(super) fn members(status: &GroupStatus) -> Members {
    let set = |nodes: &[NodeId]| nodes.iter().copied().collect();
    Members { voters: set(&status.voters), learners: set(&status.learners), joint: status.joint }
}

/// See [`plan::replicas`].
pub(super) fn replicas(
    view: &State,
    candidates: &[Candidate],
    leader: Option<NodeId>,
) -> BTreeMap<GroupId, Vec<NodeId>> {
    let (current, sizes) = (view.all_replicas(), (view.shards(), view.cluster_settings().shard_replicas()));
    let of_homes = view.homes().flat_map(|it| plan::replicas_in_home((it.id, &it.region), candidates, current, sizes));
    plan::replicas(candidates, current, sizes, leader).into_iter().chain(of_homes).collect()
}

/// See [`plan::members`].
pub(super) fn next_members(
    group: GroupId,
    view: &State,
    status: &GroupStatus,
    candidates: &[Candidate],
) -> Option<Members> {
    let nodes: Vec<NodeId> = view.nodes_of(group.cell()).map(|node| node.id).collect();
    plan::members(group, view.replicas(group), &members(status), candidates, &nodes)
}

pub(super) fn candidates(view: &State) -> Vec<Candidate> {
    let registered = view.nodes().filter(|record| record.lease != Lease::Never);
    registered
        .map(|record| Candidate {
            node: record.id,
            live: record.lease == Lease::Live,
            dead: record.is_dead,
            drained: record.drain.is_some(),
            leaving: view.is_leaving(record.id),
            voter: record.voter_eligible,
            region: record.card.region.clone(),
            favours: view.shards_led_in(&record.card.region).to_vec(),
            zone: record.card.zone.clone(),
        })
        .collect()
}

#[cfg(test)]
mod tests;
