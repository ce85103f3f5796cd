//! Driver. Changes the members and leaders of groups until they are as [`super::plan`] wants them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::task::JoinSet;
use tracing::{info, warn};

use super::plan::{self, Candidate, Members};
use super::{leaving, level};
use crate::clock::{Moment, SharedClock};
use crate::consensus::{GroupStatus, ProposeError, SharedConsensus};
use crate::ids::{GroupId, NodeId};
use crate::limits::PROPOSE_TIMEOUT;
use crate::metadata::{CommandBody, Lease, Metadata, Outcome, State};

/// The placement is checked this often, and at each change of the metadata.
const LOOK_EVERY: Duration = Duration::from_millis(1000);
/// Membership changes that this node carries out at a time. Each copies a group's state.
const CHANGES_AT_ONCE: usize = 4;
/// Time limit for one membership change, including the catching up.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);
/// Pause after a failed change. It doubles with each failure, up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_secs(1);
/// The longest pause after a change that failed.
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// Shortest time between two transfers of a group's leadership. A node that is often down must not make it move back
/// and forth.
const TRANSFER_EVERY: Duration = Duration::from_secs(15);

/// The placement controller of this node. Dropping it stops it.
pub struct Placement {
    _tasks: JoinSet<()>,
}

impl Placement {
    /// Starts the controller on the current tokio runtime.
    pub fn start(node: NodeId, clock: SharedClock, consensus: SharedConsensus, metadata: Metadata) -> Self {
        let controller = Controller {
            node,
            clock,
            consensus,
            metadata,
            changing: BTreeSet::new(),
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
    changing: BTreeSet<GroupId>,
    pauses: BTreeMap<GroupId, Pause>,
    transfers: BTreeMap<GroupId, Moment>,
    /// The group whose leadership is being transferred.
    transferring: Option<GroupId>,
}

struct Pause {
    until: Moment,
    length: Duration,
}

type Change = (GroupId, Result<(), ProposeError>);

impl Controller {
    async fn run(mut self) {
        let mut watch = self.metadata.watch();
        let mut changes: JoinSet<Change> = JoinSet::new();
        // A transfer may take seconds, and a new node loses its lease unless it becomes a member meanwhile.
        let mut transfer = JoinSet::new();
        loop {
            let view = watch.borrow_and_update().clone();
            let candidates = candidates(&view);
            self.assign(&view, &candidates).await;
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
                    Some(done) = changes.join_next() => {
                        if let Ok(done) = done {
                            self.changed(done);
                        }
                        true
                    }
                    Some(_) = transfer.join_next() => {
                        self.transferring = None;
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
        let groups = Vec::from_iter(plan::replicas(candidates, view.all_replicas(), view.shards(), Some(self.node)));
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
        for group in groups(view) {
            let paused = self.pauses.get(&group).is_some_and(|p| now < p.until);
            let busy = self.changing.contains(&group) || self.transferring == Some(group);
            if paused || busy || self.changing.len() >= CHANGES_AT_ONCE {
                continue;
            }
            let status = self.consensus.status(group);
            let planned = view.replicas(group);
            let next = status.leads.then(|| plan::members(group, planned, &members(&status), candidates)).flatten();
            if let Some(next) = next {
                // An earlier leader has planned this. The next plan has this node as a voter again.
                let outdated = group == GroupId::METADATA
                    && !next.voters.contains(&self.node)
                    && plan::keeps_its_vote(self.node, candidates);
                if outdated || self.transfers_first(group, &status, &next) {
                    continue;
                }
                info!(%group, voters = ?next.voters, learners = ?next.learners, "changing a group's members");
                self.changing.insert(group);
                changes.spawn(change(self.consensus.clone(), group, next));
            }
        }
    }

    /// A leader that must leave its group first transfers the leadership to a remaining member, which saves an
    /// election. It tries this once. If that fails, it goes on leading and makes the change itself.
    fn transfers_first(&self, group: GroupId, status: &GroupStatus, next: &Members) -> bool {
        let stays = |node| next.voters.contains(node) && *node != self.node;
        let other = group != GroupId::METADATA && status.voters.iter().any(stays);
        other && !next.voters.contains(&self.node) && !self.transfers.contains_key(&group)
    }

    fn changed(&mut self, (group, result): Change) {
        self.changing.remove(&group);
        match result {
            Ok(()) => drop(self.pauses.remove(&group)),
            Err(why) => {
                let length = self.pauses.get(&group).map_or(BACKOFF_MIN, |p| (p.length * 2).min(BACKOFF_MAX));
                warn!(%group, %why, retry_after = ?length, "could not change a group's members");
                self.pauses.insert(group, Pause { until: self.clock.now() + length, length });
            }
        }
    }

    /// On the leader of a shard that another node should lead: transfers the leadership, of one shard at a time.
    fn transfer_leadership(&mut self, view: &State, candidates: &[Candidate], transfer: &mut JoinSet<()>) {
        if self.transferring.is_some() {
            return;
        }
        let now = self.clock.now();
        for group in groups(view) {
            let status = self.consensus.status(group);
            let recent = self.transfers.get(&group).is_some_and(|at| now.since(*at) < TRANSFER_EVERY);
            if !status.leads || recent || self.changing.contains(&group) {
                continue;
            }
            // A leader that must leave its group can only choose a current member. The planned new ones join after
            // that.
            let leaves = !view.replicas(group).contains(&self.node);
            let able = |node: &&NodeId| !leaves || status.voters.contains(node);
            let able: Vec<NodeId> = view.replicas(group).iter().filter(able).copied().collect();
            let to = plan::leader(group, &able, candidates);
            let Some(to) = to.filter(|to| *to != self.node && status.voters.contains(to)) else { continue };
            info!(%group, %to, "transferring a group's leadership");
            self.transfers.insert(group, now);
            self.transferring = Some(group);
            transfer.spawn(hand_over(self.consensus.clone(), group, to));
            return;
        }
    }
}

async fn hand_over(consensus: SharedConsensus, group: GroupId, to: NodeId) {
    let transfer = tokio::time::timeout(PROPOSE_TIMEOUT, consensus.transfer_leader(group, to));
    if let Err(why) = transfer.await.unwrap_or(Err(ProposeError::Unknown)) {
        info!(%group, %to, %why, "could not transfer a group's leadership");
    }
}

async fn change(consensus: SharedConsensus, group: GroupId, next: Members) -> Change {
    let (voters, learners) = (next.voters.into_iter().collect(), next.learners.into_iter().collect());
    let change = consensus.change_membership(group, voters, learners);
    (group, tokio::time::timeout(CHANGE_LIMIT, change).await.unwrap_or(Err(ProposeError::Unknown)))
}

pub(super) fn groups(view: &State) -> impl Iterator<Item = GroupId> + use<> {
    std::iter::once(GroupId::METADATA).chain(view.shard_groups())
}

pub(super) fn members(status: &GroupStatus) -> Members {
    Members { voters: status.voters.iter().copied().collect(), learners: status.learners.iter().copied().collect() }
}

pub(super) fn candidates(view: &State) -> Vec<Candidate> {
    let registered = view.nodes().filter(|record| record.lease != Lease::Never);
    registered
        .map(|record| Candidate {
            node: record.id,
            live: record.lease == Lease::Live,
            leaving: view.is_leaving(record.id),
            voter: record.voter_eligible,
            region: record.card.region.clone(),
            zone: record.card.zone.clone(),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use futures_util::FutureExt;
    use parking_lot::Mutex;
    use tokio::sync::watch;

    use super::*;
    use crate::clock::{Clock, UnixMillis};
    use crate::consensus::{Applied, BoxFuture, Consensus, Replicated};
    use crate::ids::{Incarnation, LogIndex};
    use crate::metadata::{Level, MetadataMachine, NodeCard, handle};
    use crate::rng::SystemRng;

    /// A clock that stands still, so that no pause ends.
    struct Still;
    impl Clock for Still {
        fn now(&self) -> Moment {
            Moment::default()
        }
        fn wall(&self) -> UnixMillis {
            UnixMillis(0)
        }
    }

    /// Node 1 leads all groups at first. Membership changes succeed at once.
    struct Raft {
        metadata: Mutex<(MetadataMachine, LogIndex)>,
        groups: watch::Sender<BTreeMap<GroupId, GroupStatus>>,
        /// If set, transfers of the leadership never end, and this counts them.
        hanging_transfers: Option<watch::Sender<usize>>,
    }

    fn raft(hanging_transfers: Option<watch::Sender<usize>>) -> (Arc<Raft>, Metadata) {
        let (machine, view) = handle::machine();
        let metadata = Mutex::new((machine, LogIndex(0)));
        let raft = Arc::new(Raft { metadata, groups: watch::Sender::default(), hanging_transfers });
        (raft.clone(), Metadata::new(raft, view, Arc::new(Still), Arc::new(SystemRng)))
    }

    impl Consensus for Raft {
        fn propose(&self, group: GroupId, command: Bytes) -> BoxFuture<'_, Result<Applied, ProposeError>> {
            assert_eq!(group, GroupId::METADATA);
            let mut metadata = self.metadata.lock();
            let index = LogIndex(metadata.1.0 + 1);
            metadata.1 = index;
            let outcome = metadata.0.apply(index, &command).unwrap();
            metadata.0.applied(index);
            async move { Ok(Applied { index, outcome }) }.boxed()
        }
        fn linearize(&self, _: GroupId) -> BoxFuture<'_, Result<LogIndex, ProposeError>> {
            async { Ok(LogIndex(0)) }.boxed()
        }
        fn confirm_leadership(&self, _: GroupId) -> BoxFuture<'_, Result<(), ProposeError>> {
            async { Ok(()) }.boxed()
        }
        fn status(&self, group: GroupId) -> GroupStatus {
            let alone =
                GroupStatus { leader: Some(NodeId(1)), leads: true, voters: vec![NodeId(1)], ..GroupStatus::default() };
            self.groups.borrow().get(&group).cloned().unwrap_or(alone)
        }
        fn changed(&self, _: GroupId, _: GroupStatus) -> BoxFuture<'_, GroupStatus> {
            std::future::pending().boxed()
        }
        fn change_membership(
            &self,
            group: GroupId,
            voters: Vec<NodeId>,
            learners: Vec<NodeId>,
        ) -> BoxFuture<'_, Result<(), ProposeError>> {
            let status = GroupStatus { voters, learners, ..self.status(group) };
            self.groups.send_modify(|groups| drop(groups.insert(group, status)));
            async { Ok(()) }.boxed()
        }
        fn transfer_leader(&self, group: GroupId, to: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
            if let Some(count) = &self.hanging_transfers {
                count.send_modify(|count| *count += 1);
                return std::future::pending().boxed();
            }
            let status = GroupStatus { leader: Some(to), leads: false, ..self.status(group) };
            self.groups.send_modify(|groups| drop(groups.insert(group, status)));
            async { Ok(()) }.boxed()
        }
    }

    async fn join(metadata: &Metadata, node: u64) {
        let (name, key_hash) = (format!("n{node}"), [node as u8; 32]);
        let add = CommandBody::AddNode { name, key_hash, join_token: None, voter_eligible: true };
        metadata.propose(add).await.unwrap();
        let (node, incarnation, card) = (NodeId(node), Incarnation(1), NodeCard::default());
        metadata.propose(CommandBody::RegisterIncarnation { node, incarnation, card }).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn groups_grow_with_the_cluster_and_share_the_lead() {
        let (raft, metadata) = raft(None);
        let _placement = Placement::start(NodeId(1), Arc::new(Still), raft.clone(), metadata.clone());
        join(&metadata, 1).await;
        metadata.watch().wait_for(|v| v.replicas(GroupId(16)) == [NodeId(1)]).await.unwrap();
        join(&metadata, 2).await;
        join(&metadata, 3).await;
        let three = vec![NodeId(1), NodeId(2), NodeId(3)];
        let mut groups = raft.groups.subscribe();
        let done = |groups: &BTreeMap<GroupId, GroupStatus>| {
            let leaders = groups.values().filter(|s| s.leader == Some(NodeId(2))).count();
            groups.len() == 17 && groups.values().all(|s| s.voters == three) && leaders == 6
        };
        groups.wait_for(done).await.unwrap();
        groups.wait_for(|g| g.values().filter(|s| s.leads).count() == 6).await.unwrap();
        assert!(groups.borrow()[&GroupId::METADATA].leads);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_node_gets_the_metadata_while_a_transfer_hangs() {
        let (count, mut transfers) = watch::channel(0);
        let (raft, metadata) = raft(Some(count));
        let _placement = Placement::start(NodeId(1), Arc::new(Still), raft.clone(), metadata.clone());
        for node in 1..=3 {
            join(&metadata, node).await;
        }
        transfers.wait_for(|count| *count == 1).await.unwrap();
        join(&metadata, 4).await;
        let mut groups = raft.groups.subscribe();
        let added = groups.wait_for(|groups| groups[&GroupId::METADATA].learners == [NodeId(4)]);
        // The clock is paused, and moves on only when all tasks wait.
        tokio::time::timeout(LOOK_EVERY, added).await.expect("before the transfer times out").unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn the_level_rises_once_every_node_supports_it() {
        let (raft, metadata) = raft(None);
        join(&metadata, 1).await;
        join(&metadata, 2).await;
        let register = |incarnation, level| {
            let card = NodeCard { level, ..NodeCard::default() };
            metadata.propose(CommandBody::RegisterIncarnation { node: NodeId(2), incarnation, card })
        };
        register(Incarnation(2), Level::FIRST).await.unwrap();
        let _placement = Placement::start(NodeId(1), Arc::new(Still), raft.clone(), metadata.clone());
        // The controller has placed the groups, so it has seen all nodes. Then it checks them twice more.
        metadata.watch().wait_for(|v| !v.replicas(GroupId(16)).is_empty()).await.unwrap();
        tokio::time::sleep(2 * LOOK_EVERY).await;
        assert_eq!(metadata.view().level(), Level::FIRST, "node 2 supports only the first level");
        register(Incarnation(3), Level::SECOND).await.unwrap();
        metadata.watch().wait_for(|v| v.level() == Level::SECOND).await.unwrap();
    }

    /// One of four nodes leaves. The plan may want a new member to lead the groups that it leads.
    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_to_go_hands_on_to_a_member() {
        let (raft, metadata) = raft(None);
        for node in 1..=4 {
            join(&metadata, node).await;
        }
        let all = (1..=16).map(GroupId);
        let groups = all.clone().map(|group| (group, vec![NodeId(1), NodeId(2), NodeId(4)])).collect();
        metadata.propose(CommandBody::SetReplicas { groups }).await.unwrap();
        let voters = vec![NodeId(1), NodeId(2), NodeId(4)];
        let led = GroupStatus { leader: Some(NodeId(2)), leads: true, voters, ..GroupStatus::default() };
        raft.groups.send_modify(|groups| groups.extend(all.clone().map(|group| (group, led.clone()))));
        metadata.propose(CommandBody::LeaveNode { node: NodeId(2) }).await.unwrap();
        let _placement = Placement::start(NodeId(2), Arc::new(Still), raft.clone(), metadata.clone());
        let mut groups = raft.groups.subscribe();
        let handed_on = |groups: &BTreeMap<GroupId, GroupStatus>| {
            all.clone().all(|group| groups.get(&group).is_some_and(|it| !it.leads))
        };
        tokio::time::timeout(Duration::from_secs(3600), groups.wait_for(handed_on)).await.expect("in time").unwrap();
    }
}
