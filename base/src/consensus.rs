//! What the rest of this crate needs of Raft, without naming openraft. The crate `rookery-raft` implements
//! [`Consensus`], drives one [`Replicated`] state machine per group, and stores through `log::GroupLog`.
//!
//! Commands and outcomes are opaque bytes, so that the consensus code is compiled once for all groups.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::clock::Moment;
use crate::ids::{GroupId, LogIndex, NodeId};

/// A boxed future, for traits that are used as objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A recent time in which a node answered heartbeats late again and again.
#[derive(Clone, Copy, Debug)]
pub struct Flapped {
    /// The first late answer.
    pub from: Moment,
    /// The last one.
    pub until: Moment,
}

/// A deterministic state machine that a Raft group replicates. The same log gives the same bytes on every replica.
pub trait Replicated: Send + 'static {
    /// Applies one command and gives its outcome, which goes to the proposer. An error means that this replica does not
    /// know the command (R17): the replica stops, and the cluster goes on.
    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, UnknownCommand>;

    /// Called after each run of `apply` calls, and once after [`Replicated::restore`]. From then on readers may see the
    /// state as of `index`.
    fn applied(&mut self, index: LogIndex);

    /// The whole state, to be restored elsewhere. Deterministic.
    fn snapshot(&self) -> Bytes;

    /// Replaces the state by one that [`Replicated::snapshot`] made.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), UnknownCommand>;
}

/// Files that belong to a group's snapshots, for what is too large to be in the state. Raft sees to it that a saved
/// snapshot has its files. A `snapshot` here is what [`Replicated::snapshot`] made.
pub trait SnapshotFiles: Send + Sync + 'static {
    /// Makes durable what `snapshot` needs and only memory has. Without a snapshot: all that is in memory. Blocks.
    fn flush(&self, snapshot: Option<&[u8]>) -> io::Result<()>;

    /// `snapshot` is the one that is saved now. What only earlier ones needed may go.
    fn saved(&self, snapshot: &[u8]) -> io::Result<()>;

    /// Copies what `snapshot`, or else the saved one, needs from the leader. Succeeds once nothing is missing but what
    /// the leader has lost too. The copy goes on if the caller gives up, and a later call copies only the rest.
    fn fetch(self: Arc<Self>, snapshot: Option<Bytes>, leader: NodeId) -> BoxFuture<'static, io::Result<()>>;

    /// Whether so much is in memory that no entry may be applied before a flush.
    fn is_full(&self) -> bool;

    /// Resolves when a snapshot would free memory or disk space.
    fn snapshot_due(&self) -> BoxFuture<'_, ()>;
}

/// A command or snapshot that is malformed, or of a version that this binary does not know.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown command or snapshot: {0}")]
pub struct UnknownCommand(pub String);

/// A committed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// Its position in the group's log.
    pub index: LogIndex,
    /// What the state machine answered.
    pub outcome: Bytes,
}

/// Why a proposal has no outcome.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was written: there is no leader, or it refused the command before appending it.
    #[error("the group has no leader that can write; nothing was written")]
    Unavailable,
    /// The command may have been written, or may still be.
    #[error("no response in time; the write may or may not have taken effect")]
    Unknown,
    /// The command is larger than `limits` allows for its group; nothing was written.
    #[error("the command is too large; nothing was written")]
    TooLarge,
    /// This replica stopped: it met an unknown command, or its store is damaged.
    #[error("this replica has stopped: {0}")]
    Stopped(String),
}

/// How one group looks from this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStatus {
    /// The leader as far as this node knows.
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: u64,
    /// Whether this node leads the group, in `term`.
    pub leads: bool,
    /// Whether this node holds a replica.
    pub replica: bool,
    /// Last index applied here.
    pub applied: LogIndex,
    /// Voters of the last membership known here.
    pub voters: Vec<NodeId>,
    /// Learners of the last membership known here.
    pub learners: Vec<NodeId>,
    /// Whether that membership has two sets of voters, which each need a majority. `voters` has both.
    pub joint: bool,
    /// Log index of that membership. It is committed once [`GroupStatus::applied`] has reached this index.
    pub members_at: LogIndex,
    /// Why the local replica stopped, if it did.
    pub stopped: Option<String>,
}

/// Where the log of a replica ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The term and the leader of its last entry, and the index. The greater one is newer.
    pub last: (u64, NodeId, LogIndex),
    /// The sets of voters at that point, which each need a majority.
    pub voters: Vec<Vec<NodeId>>,
}

impl LogEnd {
    /// Whether the voters that are not lost can elect a leader.
    pub fn has_majority(&self, is_lost: impl Fn(NodeId) -> bool) -> bool {
        self.voters.iter().all(|voters| 2 * voters.iter().filter(|node| !is_lost(**node)).count() > voters.len())
    }
}

/// The Raft groups as seen from one node. Cheap to clone behind an `Arc`.
pub trait Consensus: Send + Sync + 'static {
    /// Proposes a command to `group`, here or at its leader, and waits until the leader has applied it. A command is
    /// forwarded at most once, never in a ring. It must carry a request ID, so that the caller may send the same bytes
    /// again after [`ProposeError::Unknown`].
    fn propose(&self, group: GroupId, command: Bytes) -> BoxFuture<'_, Result<Applied, ProposeError>>;

    /// Proposes several commands in one Raft entry, which is cheaper than an entry for each. The replicas apply them in
    /// this order, without other commands in between. Returns their outcomes. At most `limits::MAX_ENTRY_COMMANDS`, of
    /// which all but the last have at most `limits::PROPOSE_TOGETHER_BYTES` together. An error concerns all of them.
    fn propose_all(&self, group: GroupId, commands: Vec<Bytes>) -> BoxFuture<'_, Result<Vec<Bytes>, ProposeError>> {
        let all: Vec<_> = commands.into_iter().map(|command| self.propose(group, command)).collect();
        Box::pin(async move { Ok(try_join_all(all).await?.into_iter().map(|applied| applied.outcome).collect()) })
    }

    /// A linearizable read point: returns once this node has applied everything that was committed in
    /// `group` when the call began (ReadIndex, Raft §6.4).
    fn linearize(&self, group: GroupId) -> BoxFuture<'_, Result<LogIndex, ProposeError>>;

    /// On the leader only: waits until a quorum round that began after this call has confirmed that this node still
    /// leads. `Unavailable` on other nodes (R2).
    fn confirm_leadership(&self, group: GroupId) -> BoxFuture<'_, Result<(), ProposeError>>;

    /// The term in which the replica here follows `leader`, at a moment after this call. `None` if it does not.
    fn follows(&self, _group: GroupId, _leader: NodeId) -> BoxFuture<'_, Option<u64>> {
        Box::pin(async { None })
    }

    /// Whether this node leads `group` in `term`, and is a majority together with `follower`. If `follower` got this
    /// term from [`Consensus::follows`], then no later leader had been elected when it asked for the term (R2).
    fn leads_with(&self, _group: GroupId, _follower: NodeId, _term: u64) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }

    /// On the leader only: whether `member` has flapped while most members of `group` answered steadily.
    fn flapped(&self, _group: GroupId, _member: NodeId) -> Option<Flapped> {
        None
    }

    /// The current status of `group`.
    fn status(&self, group: GroupId) -> GroupStatus;

    /// Waits until the status of `group` differs from `seen`, and gives the new one.
    fn changed(&self, group: GroupId, seen: GroupStatus) -> BoxFuture<'_, GroupStatus>;

    /// As [`Consensus::changed`], but may go on waiting while `leader` and `leads` are as in `seen`. So the entries of a busy
    /// group need not wake the caller.
    fn leader_changed(&self, group: GroupId, seen: GroupStatus) -> BoxFuture<'_, GroupStatus> {
        self.changed(group, seen)
    }

    /// On the leader only: makes exactly `voters` the voters and `learners` the learners. New voters are first added as
    /// learners, and get their votes once they have caught up. The caller may give up at any time; the next change goes
    /// on from there.
    fn change_membership(
        &self,
        group: GroupId,
        voters: Vec<NodeId>,
        learners: Vec<NodeId>,
    ) -> BoxFuture<'_, Result<(), ProposeError>>;

    /// On the leader only: hands leadership of `group` to `to` if it is a voter that answers and has caught up.
    /// After [`ProposeError::Unavailable`] nothing has changed.
    fn transfer_leader(&self, group: GroupId, to: NodeId) -> BoxFuture<'_, Result<(), ProposeError>>;

    /// On the leader only: gives up the leadership of `group` at once. If `successor` does not take it, the voters hold
    /// an election.
    fn resign(&self, _group: GroupId, _successor: NodeId) {}
}

/// The groups, shared.
pub type SharedConsensus = Arc<dyn Consensus>;
