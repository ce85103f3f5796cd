//! One group's replica on this node: what openraft is asked, in the words of [`rookery_base::consensus`].

mod members;
mod recovery;
mod succession;
mod votes;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::ClientWriteResult;
use openraft::{LinearizerOption, RaftMetrics, ReadPolicy, ServerState};
use rookery_base::blocking::blocking_io;
use rookery_base::consensus::{GroupStatus, ProposeError, SnapshotFiles};
use rookery_base::disk::SharedDisk;
use rookery_base::ids::{GroupId, LogIndex, NodeId};
use tokio::sync::{oneshot, watch};

use self::succession::Succession;
use crate::config::{GroupConfig, InitError, StartError};
use crate::log_sizes::LogSizes;
use crate::machine::{Machine, Signals};
use crate::net::client::Network;
use crate::net::wire::Answer;
use crate::node_heartbeats::NodeHeartbeats;
use crate::peers::Peers;
use crate::snapshot::SnapshotFile;
use crate::store::Store;
use crate::types::{Batch, Raft, StoredMembership, Types, Vote};

/// A majority confirms a read within this time, or the reader asks again: somebody else may lead by then.
const READ_ROUND: Duration = Duration::from_secs(2);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) me: NodeId,
    group: GroupId,
    pub(crate) raft: Raft,
    files: Option<Arc<dyn SnapshotFiles>>,
    peers: Peers,
    signals: Arc<Signals>,
    node_heartbeats: Arc<NodeHeartbeats>,
    catch_ups: watch::Sender<()>,
    succession: Arc<Succession>,
}

/// Where a replica stands.
pub(crate) enum Standing {
    Leads,
    /// The leader and its term, if the replica knows the leader. A leader that hands over names its successor.
    Follows(Option<(NodeId, u64)>),
    /// And why.
    Stopped(String),
}

/// The part of openraft's server metrics that node heartbeats go by. The rest changes with each entry that a follower gets.
#[derive(PartialEq)]
struct Role {
    vote: Vote,
    state: ServerState,
    leader: Option<u64>,
    members: Arc<StoredMembership>,
}

impl Role {
    fn of(metrics: &RaftServerMetrics<Types>) -> Self {
        let members = metrics.membership_config.clone();
        Self { vote: metrics.vote, state: metrics.state, leader: metrics.current_leader, members }
    }
}

/// A write handed to the Raft core.
pub(crate) struct Written(oneshot::Receiver<ClientWriteResult<Types>>);

impl Written {
    /// What became of it.
    pub(crate) async fn answer(self) -> Answer {
        match self.0.await {
            Ok(Ok(done)) => Answer::Done(done.log_id.index(), done.data.0),
            Ok(Err(ClientWriteError::ForwardToLeader(to))) => Answer::NotLeader(to.leader_id),
            Ok(Err(_)) | Err(_) => Answer::Unknown,
        }
    }
}

impl Replica {
    /// Restores the state and starts Raft. Then the caller must spawn [`Replica::watch`].
    pub(crate) async fn start(
        me: NodeId,
        config: GroupConfig,
        (disk, dir): (SharedDisk, PathBuf),
        peers: Peers,
        node_heartbeats: Arc<NodeHeartbeats>,
    ) -> Result<Self, StartError> {
        let group = config.group;
        let openraft = config.openraft()?;
        let file = open_snapshot(disk, dir, group, config.files.clone()).await?;
        check_gap(&config, &file)?;
        let signals = Arc::new(Signals::default());
        let sizes = LogSizes::new(config.snapshot_bytes, config.kept_bytes);
        let machine = Machine::new(group, config.machine, config.log.clone(), file, signals.clone(), sizes);
        let store = Store::new(config.log.clone());
        let (clock, log, progress) = (node_heartbeats.clock().clone(), config.log, store.progress());
        let network = Network { me, group, peers: peers.clone(), clock, log, progress, signals: signals.clone() };
        let catch_ups = store.catch_ups();
        let raft = Raft::new(me.0, openraft, network, store, machine).await;
        let raft = raft.map_err(|error| {
            let why = signals.stopped.lock().clone().unwrap_or_else(|| error.to_string());
            StartError::Replica { group, why }
        })?;
        let succession = Arc::default();
        Ok(Self { me, group, raft, files: config.files, peers, signals, node_heartbeats, catch_ups, succession })
    }

    /// Asks for snapshots and purges the log when the state machine says so. Tells `node_heartbeats` when the role of
    /// the replica or the members change. Ends with the Raft core.
    pub(crate) async fn watch(self) {
        let mut metrics = self.raft.server_metrics();
        let mut role = None;
        loop {
            let latest = Some(Role::of(&metrics.borrow_and_update()));
            if role != latest {
                role = latest;
                self.node_heartbeats.hurry();
                self.announce_role().await;
            }
            let for_files = OptionFuture::from(self.files.as_ref().map(|files| files.snapshot_due()));
            let goes_on = tokio::select! {
                Some(()) = for_files => self.raft.trigger().snapshot().await.is_ok(),
                () = self.signals.snapshot_due.notified() => self.raft.trigger().snapshot().await.is_ok(),
                () = self.signals.snapshot_saved.notified() => self.purge().await,
                changed = metrics.changed() => changed.is_ok(),
            };
            if !goes_on {
                return self.announce_role().await;
            }
        }
    }

    /// Wakes those who wait for [`Replica::role_changed`], as soon as the status shows the change. openraft updates the
    /// server metrics before the metrics that the status is made of.
    async fn announce_role(&self) {
        let server = self.raft.server_metrics();
        let is_current = |metrics: &RaftMetrics<Types>| {
            let server = server.borrow_watched();
            (metrics.state, metrics.current_leader) == (server.state, server.current_leader)
        };
        // After an error, the metrics do not change any more.
        let _ = self.raft.metrics().wait_until(is_current).await;
        self.signals.role_changed.notify_waiters();
    }

    /// Resolves at the first change of the role or the leader after this call.
    pub(crate) fn role_changed(&self) -> impl Future<Output = ()> {
        self.signals.role_changed.notified()
    }

    /// Purges what the last snapshot allows. False if the replica has stopped.
    async fn purge(&self) -> bool {
        let Some(upto) = self.signals.purge.lock().upto else { return true };
        // openraft purges no further than the snapshot that it has heard of.
        let knows = |metrics: &RaftMetrics<Types>| metrics.snapshot.is_some_and(|id| id.index() >= upto);
        self.raft.metrics().wait_until(knows).await.is_ok() && self.raft.trigger().purge_log(upto).await.is_ok()
    }

    /// Copies from `leader` the messages that `snapshot` needs; with `None`, those of the saved snapshot. A snapshot may be
    /// installed only afterwards. Otherwise this replica would confirm entries whose messages it does not have.
    pub(crate) async fn fetch_files(&self, snapshot: Option<Bytes>, leader: NodeId) -> io::Result<()> {
        let Some(files) = self.files.clone() else { return Ok(()) };
        files.fetch(snapshot, leader).await
    }

    pub(crate) fn status(&self) -> GroupStatus {
        self.status_of(&self.raft.metrics().borrow_watched())
    }

    /// The part of the status that a proposal goes by.
    pub(crate) fn standing(&self) -> Standing {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        match self.stopped_of(&metrics) {
            // Proposals that were queued before find the leader like those of any other node.
            Some(_) if self.signals.left.load(Ordering::Acquire) => Standing::Follows(None),
            Some(why) => Standing::Stopped(why),
            None if self.leads_by(&metrics) && self.node_heartbeats.holds(self.group) => Standing::Leads,
            None => {
                let leader = metrics.current_leader.map(NodeId).filter(|leader| *leader != self.me);
                Standing::Follows(
                    leader.map(|leader| (leader, metrics.current_term)).or_else(|| self.successor_by(&metrics)),
                )
            }
        }
    }

    fn leads_by(&self, metrics: &RaftMetrics<Types>) -> bool {
        metrics.state == ServerState::Leader && metrics.current_leader == Some(self.me.0)
    }

    fn stopped_of(&self, metrics: &RaftMetrics<Types>) -> Option<String> {
        let why = self.signals.stopped.lock().clone();
        match &metrics.running_state {
            Ok(()) => why,
            Err(fatal) => Some(why.unwrap_or_else(|| fatal.to_string())),
        }
    }

    fn status_of(&self, metrics: &RaftMetrics<Types>) -> GroupStatus {
        let (leads, stopped) = (self.leads_by(metrics), self.stopped_of(metrics));
        let members = metrics.membership_config.membership();
        GroupStatus {
            leader: if stopped.is_some() { None } else { metrics.current_leader.map(NodeId) },
            term: metrics.current_term,
            leads: leads && stopped.is_none(),
            replica: true,
            applied: LogIndex(metrics.last_applied.map_or(0, |id| id.index())),
            voters: members.voter_ids().map(NodeId).collect(),
            learners: members.non_write_voter_ids().map(NodeId).collect(),
            joint: members.get_joint_config().len() > 1,
            members_at: LogIndex(metrics.membership_config.log_id().map_or(0, |id| id.index())),
            stopped,
        }
    }

    /// Resolves when the status is another than `seen`. Never, once stopped and seen so.
    pub(crate) async fn changed(&self, seen: &GroupStatus) -> GroupStatus {
        let mut metrics = self.raft.metrics();
        loop {
            let now = self.status_of(&metrics.borrow_and_update());
            if now != *seen {
                return now;
            }
            if metrics.changed().await.is_err() {
                let now = GroupStatus { stopped: Some(self.stopped()), leader: None, leads: false, ..now };
                if now != *seen {
                    return now;
                }
                return std::future::pending().await;
            }
        }
    }

    /// Why it stopped, for one that did.
    fn stopped(&self) -> String {
        self.status().stopped.unwrap_or_else(|| "it was shut down".to_owned())
    }

    /// Hands commands to the Raft core, in the order of these calls.
    pub(crate) async fn write(&self, commands: Vec<Bytes>) -> Result<Written, ProposeError> {
        self.node_heartbeats.used(self.group);
        let (responder, done) = ProgressResponder::complete_only();
        let Some((batch, responder)) = self.succession.hold(Batch(commands), responder) else {
            return Ok(Written(done));
        };
        match self.raft.client_write_ff(batch, Some(responder)).await {
            Ok(()) => Ok(Written(done)),
            Err(_) => Err(ProposeError::Stopped(self.stopped())),
        }
    }

    /// A read index that a fresh quorum round confirmed; only where this node leads.
    pub(crate) async fn read_index(&self) -> Result<Answer, ProposeError> {
        if !self.node_heartbeats.holds(self.group) {
            return Ok(Answer::NotLeader(None));
        }
        self.node_heartbeats.used(self.group);
        let confirmed = LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(READ_ROUND);
        match self.raft.get_read_linearizer(confirmed).await {
            Ok(linearizer) => Ok(Answer::Done(linearizer.read_log_id().index(), Vec::new())),
            Err(RaftError::APIError(error)) => {
                Ok(Answer::NotLeader(openraft::TryAsRef::try_as_ref(&error).and_then(leader_in)))
            }
            Err(RaftError::Fatal(_)) => Err(ProposeError::Stopped(self.stopped())),
        }
    }

    /// Sends the followers the entries and commits that were held back to save requests.
    pub(crate) fn let_followers_catch_up(&self) {
        self.catch_ups.send_replace(());
    }

    /// Waits until `index` is applied here.
    pub(crate) async fn applied(&self, index: u64) -> Result<LogIndex, ProposeError> {
        match self.raft.wait(None).applied_index_at_least(Some(index), "read").await {
            Ok(metrics) => Ok(LogIndex(metrics.last_applied.map_or(index, |id| id.index()))),
            Err(_) => Err(ProposeError::Stopped(self.stopped())),
        }
    }

    pub(crate) async fn initialize(&self, members: &[NodeId]) -> Result<(), InitError> {
        let members: BTreeMap<u64, ()> = members.iter().map(|id| (id.0, ())).collect();
        match self.raft.initialize(members).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Err(InitError::Already(self.group)),
            // The only invalid list is an empty one.
            Err(RaftError::APIError(InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_))) => {
                Err(InitError::NotMember(self.group))
            }
            Err(RaftError::Fatal(_)) => Err(InitError::Stopped(self.stopped())),
        }
    }

    /// Shuts the replica down, because its node has left the group.
    pub(crate) async fn leave(&self) {
        self.signals.left.store(true, Ordering::Release);
        self.shutdown().await;
    }

    pub(crate) async fn shutdown(&self) {
        self.signals.is_shut_down.store(true, Ordering::Release);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(group = %self.group, %error, "the raft core did not stop cleanly");
        }
    }
}

fn leader_in(to: &openraft::errors::ForwardToLeader<Types>) -> Option<u64> {
    to.leader_id
}

async fn open_snapshot(
    disk: SharedDisk,
    dir: PathBuf,
    group: GroupId,
    files: Option<Arc<dyn SnapshotFiles>>,
) -> Result<SnapshotFile, StartError> {
    let path = dir.join(format!("{group}.snap"));
    let opened = blocking_io(move || SnapshotFile::open_with(disk, &dir, group, files)).await;
    opened.map_err(|source| StartError::Snapshot { path, source })
}

/// openraft would go on with an empty state where the snapshot of a purged log is missing.
fn check_gap(config: &GroupConfig, file: &SnapshotFile) -> Result<(), StartError> {
    let Some((purged, _)) = config.log.state().purged else { return Ok(()) };
    let snapshot = file.last_log_id().map(|id| LogIndex(id.index()));
    if snapshot >= Some(purged) {
        return Ok(());
    }
    Err(StartError::Gap { group: config.group, path: file.path().to_owned(), purged, snapshot })
}
