//! All Raft groups of a node behind one handle: [`Groups`], which implements [`Consensus`].

mod leaders;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use parking_lot::{Mutex, RwLock};
use rookery_base::consensus::{Applied, BoxFuture, Consensus, Flapped, GroupStatus, LogEnd, ProposeError};
use rookery_base::disk::SharedDisk;
use rookery_base::ids::{GroupId, LogIndex, NodeId};
use rookery_base::limits::{MAX_COMMAND_BYTES, MAX_ENTRY_COMMANDS, PROPOSE_TIMEOUT, PROPOSE_TOGETHER_BYTES};
use rookery_net::Purpose;
use rookery_proto::raft::CallKind;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::service::RoutesBuilder;

pub use self::leaders::Leader;
use crate::batcher::{Batcher, largest_command};
use crate::config::{GroupConfig, InitError, Settings, StartError};
use crate::net::service::RaftService;
use crate::net::wire::{self, Answer};
use crate::node_heartbeats::{self, NodeHeartbeats, Replicas};
use crate::peers::Peers;
use crate::reads::Rounds;
use crate::replica::Replica;
use crate::route::Route;

/// Between two tries to find a leader that answers a read.
const RETRY: std::time::Duration = std::time::Duration::from_millis(20);
/// How long a replica may take to tell its vote. After that, the leader asks a quorum instead.
const CORE_ANSWER: std::time::Duration = std::time::Duration::from_millis(50);

/// The Raft groups of a node. Cheap to clone; all clones are the same.
#[derive(Clone)]
pub struct Groups(Arc<Inner>);

pub(crate) struct Inner {
    me: NodeId,
    peers: Peers,
    disk: SharedDisk,
    snapshots: PathBuf,
    node_heartbeats: Arc<NodeHeartbeats>,
    groups: RwLock<BTreeMap<GroupId, Arc<Group>>>,
    /// Counts how often a group was added, removed or routed.
    changes: watch::Sender<u64>,
    closing: watch::Sender<bool>,
    /// While votes are withheld: the groups in which this node votes again.
    votes: RwLock<Option<BTreeSet<GroupId>>>,
}

/// A group that this node knows of, with or without a replica here.
struct Group {
    id: GroupId,
    replica: Option<Replica>,
    route: Arc<Route>,
    batcher: Batcher,
    reads: Rounds<Result<Option<u64>, ProposeError>>,
    confirmations: Rounds<Result<Answer, ProposeError>>,
    /// What the leader said of the group when it was last asked.
    reported: Mutex<GroupStatus>,
}

impl Inner {
    pub(crate) fn replica(&self, group: GroupId) -> Option<Replica> {
        self.groups.read().get(&group)?.replica.clone()
    }

    pub(crate) fn replicas(&self) -> Replicas {
        let groups = self.groups.read();
        groups.iter().filter_map(|(id, group)| Some((*id, group.replica.clone()?))).collect()
    }

    pub(crate) fn me(&self) -> NodeId {
        self.me
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(crate) fn node_heartbeats(&self) -> &NodeHeartbeats {
        &self.node_heartbeats
    }

    pub(crate) fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// Whether this node votes in `group`, and stands for election there.
    pub(crate) fn votes(&self, group: GroupId) -> bool {
        self.votes.read().as_ref().is_none_or(|groups| groups.contains(&group))
    }

    pub(crate) fn closing(&self) -> watch::Receiver<bool> {
        self.closing.subscribe()
    }

    fn group(&self, group: GroupId) -> Option<Arc<Group>> {
        self.groups.read().get(&group).cloned()
    }

    /// Replaces what is known of a group; what it proposes goes the new way from now on.
    fn put(&self, id: GroupId, replica: Option<Replica>, route: Arc<Route>) {
        let batcher = Batcher::start(id, replica.clone(), route.clone(), self.peers.clone());
        let (reads, confirmations, reported) = Default::default();
        self.groups.write().insert(id, Arc::new(Group { id, replica, route, batcher, reads, confirmations, reported }));
        self.changes.send_modify(|n| *n += 1);
    }
}

impl Groups {
    /// Starts with no group. The metadata group and the heartbeats run on the tokio runtime that this is called on,
    /// whatever runtime the callers of the other methods are on.
    pub fn start(settings: Settings) -> Self {
        let runtime = Handle::current();
        let node_heartbeats = Arc::new(NodeHeartbeats::new(settings.node, settings.clock, settings.rng));
        let inner = Arc::new(Inner {
            me: settings.node,
            peers: Peers::new(runtime.clone(), settings.shard_threads, settings.peers),
            disk: settings.disk,
            snapshots: settings.snapshots,
            node_heartbeats: node_heartbeats.clone(),
            groups: RwLock::default(),
            changes: watch::Sender::new(0),
            closing: watch::Sender::new(false),
            votes: RwLock::default(),
        });
        runtime.spawn(node_heartbeats::run(Arc::downgrade(&inner), node_heartbeats));
        Self(inner)
    }

    /// Adds the service that peers call to those of the server between nodes.
    pub fn add_service_to(&self, routes: &mut RoutesBuilder) {
        routes.add_service(RaftService::server(self.0.clone()));
    }

    /// Restores a replica from its snapshot and log, and starts it.
    pub fn add_group(&self, config: GroupConfig) -> BoxFuture<'_, Result<(), StartError>> {
        // The future of an `async fn` is compiled where it is awaited. This one contains all of openraft.
        Box::pin(self.start_replica(config))
    }

    async fn start_replica(&self, config: GroupConfig) -> Result<(), StartError> {
        let inner = &self.0;
        let id = config.group;
        let known = inner.group(id);
        if known.as_ref().is_some_and(|group| group.replica.is_some()) {
            return Err(StartError::Running(id));
        }
        let times = config.times();
        let snapshots = (inner.disk.clone(), inner.snapshots.clone());
        let start = Replica::start(inner.me, config, snapshots, inner.peers.clone(), inner.node_heartbeats.clone());
        // openraft's tasks run where they are started. The set ends the start if the caller gives up.
        let (threads, mut starting) = (inner.peers.threads(id), JoinSet::new());
        starting.spawn_on(start, threads);
        let Some(Ok(started)) = starting.join_next().await else {
            return Err(StartError::Replica { group: id, why: "its threads have exited".to_owned() });
        };
        let replica = started?;
        threads.spawn(replica.clone().watch());
        inner.node_heartbeats.add(id, times);
        inner.put(id, Some(replica), known.map_or_else(Arc::default, |group| group.route.clone()));
        inner.node_heartbeats.hurry();
        Ok(())
    }

    /// Stops the replica of a group that this node has left. Its log, vote and snapshot stay on disk: the node may
    /// become a member again, and must then not vote as if it had never been one.
    pub async fn remove_replica(&self, group: GroupId) {
        let Some(known) = self.0.group(group) else { return };
        let Some(replica) = &known.replica else { return };
        self.0.put(group, None, known.route.clone());
        self.0.node_heartbeats.remove(group);
        replica.leave().await;
    }

    /// Says where the other replicas of a group are: who is asked while the leader is not known, or does not answer.
    pub fn set_route(&self, group: GroupId, replicas: Vec<NodeId>) {
        if let Some(known) = self.0.group(group) {
            known.route.set(replicas);
            return;
        }
        let route = Arc::new(Route::default());
        route.set(replicas);
        self.0.put(group, None, route);
    }

    /// A hint that the process of `peer` has ended: the groups that it has led elect other leaders at once.
    pub fn note_lost(&self, peer: NodeId) {
        self.0.node_heartbeats.lost(peer);
    }

    /// Neither votes nor stands for election in any group until [`Groups::vote`].
    pub fn withhold_votes(&self) {
        *self.0.votes.write() = Some(BTreeSet::new());
    }

    /// Votes again: in `group`, or in all.
    pub fn vote(&self, group: Option<GroupId>) {
        match (&mut *self.0.votes.write(), group) {
            (Some(groups), Some(group)) => drop(groups.insert(group)),
            (votes, _) => *votes = None,
        }
        self.0.node_heartbeats.hurry();
    }

    /// Whether this node votes in `group`.
    pub fn votes(&self, group: GroupId) -> bool {
        self.0.votes(group)
    }

    /// The shortest round trip to `peer` that was measured.
    pub fn round_trip(&self, peer: NodeId) -> Option<std::time::Duration> {
        self.0.peers.channels().distance(peer).map(|it| it.least)
    }

    /// Whether a replica of `group` runs on this node.
    pub fn has_replica(&self, group: GroupId) -> bool {
        self.0.replica(group).is_some()
    }

    /// Makes `members` the voters of a group that has never had any; several of them may call this, with the same `members`.
    pub async fn initialize(&self, group: GroupId, members: &[NodeId]) -> Result<(), InitError> {
        match self.0.replica(group) {
            Some(replica) => replica.initialize(members).await,
            None => Err(InitError::NoReplica(group)),
        }
    }

    /// Where the log of this node's replica ends. `None` unless it runs and has entries.
    pub fn log_end(&self, group: GroupId) -> Option<LogEnd> {
        self.0.replica(group)?.log_end()
    }

    /// Makes this node's replica the only voter, without a majority. Committed entries that it lacks are lost. The other
    /// voters must never have a majority again. [`Groups::log_end`] shows whether it has worked.
    pub async fn become_only_voter(&self, group: GroupId) {
        if let Some(replica) = self.0.replica(group) {
            Box::pin(replica.become_only_voter()).await;
        }
    }

    /// Stops all replicas and ends all streams to peers. Nothing that was acknowledged is lost.
    pub async fn shutdown(&self) {
        let _ = self.0.closing.send_replace(true);
        let groups: Vec<_> = self.0.groups.read().values().cloned().collect();
        for replica in groups.iter().filter_map(|group| group.replica.as_ref()) {
            replica.shutdown().await;
        }
        self.0.peers.close();
    }

    fn replica(&self, group: GroupId) -> Result<Replica, ProposeError> {
        self.0.replica(group).ok_or(ProposeError::Unavailable)
    }

    /// A read index of the leader, wherever it is. `None` if there is none to ask now.
    async fn read_index(&self, group: &Group, replica: &Replica) -> Result<Option<u64>, ProposeError> {
        let status = replica.status();
        if let Some(why) = status.stopped {
            return Err(ProposeError::Stopped(why));
        }
        let answer = match status.leader {
            Some(_) if status.leads => replica.read_index().await?,
            Some(leader) => {
                let link = self.0.peers.link(leader, Purpose::Control);
                let reply = link.call(group.id, CallKind::ReadIndex, Bytes::new(), false).within(PROPOSE_TIMEOUT).await;
                match reply.map(|body| wire::answer_from_bytes(&body)) {
                    Ok(Ok(answer)) => answer,
                    _ => Answer::Unknown,
                }
            }
            None => Answer::NotLeader(None),
        };
        Ok(match answer {
            Answer::Done(index, _) => Some(index),
            Answer::NotLeader(_) | Answer::Unknown => None,
        })
    }

    async fn read_point(&self, id: GroupId) -> Result<LogIndex, ProposeError> {
        let group = self.0.group(id).ok_or(ProposeError::Unavailable)?;
        let replica = self.replica(id)?;
        loop {
            match group.reads.share(self.read_index(&group, &replica)).await? {
                Some(index) => return replica.applied(index).await,
                None => sleep(RETRY).await,
            }
        }
    }
}

impl Consensus for Groups {
    fn propose(&self, group: GroupId, command: Bytes) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        Box::pin(async move {
            if command.len() > largest_command(group) {
                return Err(ProposeError::TooLarge);
            }
            let known = self.0.group(group).ok_or(ProposeError::Unavailable)?;
            let (index, mut outcomes) = known.batcher.propose(vec![command]).await?;
            let outcome = outcomes.pop().ok_or(ProposeError::Unknown)?;
            Ok(Applied { index, outcome })
        })
    }

    fn propose_all(&self, group: GroupId, commands: Vec<Bytes>) -> BoxFuture<'_, Result<Vec<Bytes>, ProposeError>> {
        Box::pin(async move {
            let (last, first) = commands
                .split_last()
                .map_or((0, 0), |(last, before)| (last.len(), before.iter().map(Bytes::len).sum::<usize>()));
            if last > MAX_COMMAND_BYTES || first > PROPOSE_TOGETHER_BYTES || commands.len() > MAX_ENTRY_COMMANDS {
                return Err(ProposeError::TooLarge);
            }
            if commands.is_empty() {
                return Ok(Vec::new());
            }
            let known = self.0.group(group).ok_or(ProposeError::Unavailable)?;
            Ok(known.batcher.propose(commands).await?.1)
        })
    }

    fn linearize(&self, group: GroupId) -> BoxFuture<'_, Result<LogIndex, ProposeError>> {
        // Nothing is written by a read, so one that takes too long is merely unavailable.
        let read = timeout(PROPOSE_TIMEOUT, self.read_point(group));
        Box::pin(async move { read.await.unwrap_or(Err(ProposeError::Unavailable)) })
    }

    fn confirm_leadership(&self, group: GroupId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let (known, replica) = (self.0.group(group).ok_or(ProposeError::Unavailable)?, self.replica(group)?);
            match timeout(PROPOSE_TIMEOUT, known.confirmations.share(replica.read_index())).await {
                Ok(Ok(Answer::Done(..))) => Ok(()),
                Ok(Err(stopped)) => Err(stopped),
                _ => Err(ProposeError::Unavailable),
            }
        })
    }

    fn follows(&self, group: GroupId, leader: NodeId) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async move {
            // A replica that was put back from an older copy may have forgotten a later vote.
            let replica = self.0.replica(group).filter(|_| self.0.votes(group))?;
            timeout(CORE_ANSWER, replica.follows(leader)).await.ok()?
        })
    }

    fn leads_with(&self, group: GroupId, follower: NodeId, term: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(replica) = self.0.replica(group) else { return false };
            timeout(CORE_ANSWER, replica.leads_with(follower, term)).await.unwrap_or(false)
        })
    }

    fn flapped(&self, group: GroupId, member: NodeId) -> Option<Flapped> {
        self.0.node_heartbeats.flapped(group, member)
    }

    fn status(&self, group: GroupId) -> GroupStatus {
        let Some(known) = self.0.group(group) else { return GroupStatus::default() };
        match &known.replica {
            Some(replica) => replica.status(),
            None => GroupStatus { leader: known.route.known(), applied: LogIndex(0), ..known.reported.lock().clone() },
        }
    }

    fn changed(&self, group: GroupId, seen: GroupStatus) -> BoxFuture<'_, GroupStatus> {
        Box::pin(async move {
            let mut changes = self.0.changes.subscribe();
            loop {
                let now = self.status(group);
                if now != seen {
                    return now;
                }
                let replica = self.0.replica(group);
                let elsewhere = async {
                    match &replica {
                        Some(replica) => replica.changed(&seen).await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    now = elsewhere => return now,
                    // The sender lives as long as `self`.
                    _ = changes.changed() => {}
                }
            }
        })
    }

    fn leader_changed(&self, group: GroupId, seen: GroupStatus) -> BoxFuture<'_, GroupStatus> {
        Box::pin(async move {
            let mut changes = self.0.changes.subscribe();
            loop {
                let replica = self.0.replica(group);
                let role_changed = OptionFuture::from(replica.as_ref().map(Replica::role_changed));
                let now = self.status(group);
                if (now.leader, now.leads) != (seen.leader, seen.leads) {
                    return now;
                }
                tokio::select! {
                    Some(()) = role_changed => {}
                    _ = changes.changed() => {}
                }
            }
        })
    }

    fn change_membership(
        &self,
        group: GroupId,
        voters: Vec<NodeId>,
        learners: Vec<NodeId>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move { self.replica(group)?.change_membership(&voters, &learners).await })
    }

    fn transfer_leader(&self, group: GroupId, to: NodeId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move { self.replica(group)?.transfer_leader(to).await })
    }

    fn resign(&self, group: GroupId, successor: NodeId) {
        let status = self.status(group);
        if status.leads {
            self.0.node_heartbeats.hand_over(group, status.term);
            crate::node_heartbeats::transfer(&self.0, group, successor);
        }
    }
}
