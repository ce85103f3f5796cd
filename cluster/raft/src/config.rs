//! What a node and a group are started with, and why starting may fail.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use rookery_base::clock::SharedClock;
use rookery_base::consensus::{Replicated, SnapshotFiles};
use rookery_base::disk::SharedDisk;
use rookery_base::ids::{GroupId, LogIndex, NodeId};
use rookery_base::limits;
use rookery_base::rng::SharedRng;
use rookery_net::SharedPeers;
use rookery_storage::log::GroupLog;
use tokio::runtime::Handle;

use crate::pulse::{IDLE_HEARTBEAT, Times};

/// Log bytes after which the metadata group makes a snapshot.
const META_SNAPSHOT_BYTES: u64 = 8 << 20;
/// Log bytes after which a session shard makes a snapshot, unless its last snapshot is larger than this.
const SHARD_SNAPSHOT_BYTES: u64 = 16 << 20;
/// Log bytes that stay behind a snapshot, so that a follower that lags a little need not get the whole snapshot.
const META_KEPT_BYTES: u64 = 256 << 10;
const SHARD_KEPT_BYTES: u64 = 4 << 20;
/// Installing a snapshot may take this long, besides its transfer.
const INSTALL: Duration = Duration::from_secs(60);
/// A leader that is no voter any more goes on this long, so that the change of members reaches all.
const REMOVED_LEADER_LEADS: Duration = Duration::from_secs(1);
/// How long a heartbeat may wait for its answer. Each follower gets the next one after that, so a lost packet, or a peer on
/// another continent, must not look like a failure.
const HEARTBEAT_ANSWER: Duration = Duration::from_secs(3);
/// How long a request for a vote may wait for its answer; longer than [`HEARTBEAT_ANSWER`], as openraft demands.
const VOTE_ANSWER: Duration = Duration::from_millis(3100);
/// How long openraft lets a leader take proposals after a majority answered it. `pulse` decides sooner whether it leads.
const CORE_LEASE: Duration = IDLE_HEARTBEAT.saturating_add(Duration::from_secs(8));
/// Messages waiting at a group's Raft core.
const CORE_QUEUE: u64 = 4096;

/// What all groups of a node share.
pub struct Settings {
    /// This node.
    pub node: NodeId,
    /// Connections to the others.
    pub peers: SharedPeers,
    /// The threads of the shards. The metadata group runs where [`Groups::start`](crate::Groups::start) is called (R18).
    pub shard_threads: Handle,
    /// The disk of the snapshots.
    pub disk: SharedDisk,
    /// Where snapshots are kept, one file per group. Created if missing.
    pub snapshots: PathBuf,
    /// Says when a leader has been silent for too long.
    pub clock: SharedClock,
    /// Keeps several nodes from standing for election at one time.
    pub rng: SharedRng,
}

/// One group's replica on this node.
pub struct GroupConfig {
    /// Which group.
    pub group: GroupId,
    /// Its log, opened and checked.
    pub log: Arc<dyn GroupLog>,
    /// Its state machine, empty: it is filled from snapshot and log.
    pub machine: Box<dyn Replicated>,
    /// The files that belong to its snapshots, if it has any.
    pub files: Option<Arc<dyn SnapshotFiles>>,
    /// Low end of the election timeout; over three heartbeats.
    pub election_min: Duration,
    /// High end of the election timeout; also how long a follower trusts a leader that it does not hear.
    pub election_max: Duration,
    /// Bytes of log after which a snapshot is made and the log purged.
    pub snapshot_bytes: u64,
    /// Bytes of log that stay behind a snapshot.
    pub kept_bytes: u64,
}

impl GroupConfig {
    /// The metadata group, with its times from `limits`.
    pub fn metadata(log: Arc<dyn GroupLog>, machine: Box<dyn Replicated>) -> Self {
        Self {
            group: GroupId::METADATA,
            log,
            machine,
            files: None,
            election_min: limits::META_ELECTION_MIN,
            election_max: limits::META_ELECTION_MAX,
            snapshot_bytes: META_SNAPSHOT_BYTES,
            kept_bytes: META_KEPT_BYTES,
        }
    }

    /// A session shard, with its times from `limits`.
    pub fn shard(group: GroupId, log: Arc<dyn GroupLog>, machine: Box<dyn Replicated>) -> Self {
        Self {
            group,
            log,
            machine,
            files: None,
            election_min: limits::SHARD_ELECTION_MIN,
            election_max: limits::SHARD_ELECTION_MAX,
            snapshot_bytes: SHARD_SNAPSHOT_BYTES,
            kept_bytes: SHARD_KEPT_BYTES,
        }
    }

    pub(crate) fn times(&self) -> Times {
        Times { election_min: self.election_min, election_max: self.election_max }
    }

    pub(crate) fn openraft(&self) -> Result<Arc<Config>, StartError> {
        let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
        let config = Config {
            cluster_name: format!("group {}", self.group),
            // `pulse` says when to send heartbeats and when to elect. These are deadlines of calls, which openraft
            // derives from them.
            enable_tick: false,
            enable_elect: false,
            heartbeat_interval: ms(HEARTBEAT_ANSWER),
            election_timeout_min: ms(VOTE_ANSWER),
            election_timeout_max: ms(CORE_LEASE),
            install_snapshot_timeout: ms(INSTALL),
            // The log reader limits a message by bytes.
            max_payload_entries: 1024,
            // openraft counts entries, whose sizes differ too much. `LogSizes` decides both by bytes.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(CORE_QUEUE),
            removed_leader_step_down: StepDownPolicy::After(ms(REMOVED_LEADER_LEADS)),
            enable_pre_vote: Some(true),
            // A node whose data was restored from an older copy lacks entries that it had confirmed. It does not vote
            // before the leader has sent them again, see `Groups::vote`.
            allow_log_reversion: Some(true),
            // The state machine is in memory and the committed index is a hint: a restarted leader must be
            // elected again before it serves.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        config.validate().map(Arc::new).map_err(|e| StartError::Times { group: self.group, why: e.to_string() })
    }
}

/// Why a replica did not start. Nothing was changed on disk.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another replica of the group runs here already.
    #[error("group {0} is running on this node already")]
    Running(GroupId),
    /// The times contradict each other.
    #[error("the times of group {group} do not fit together: {why}")]
    Times {
        /// Which group.
        group: GroupId,
        /// Which rule is broken.
        why: String,
    },
    /// The snapshot cannot be used.
    #[error(
        "snapshot {} cannot be used: {source}; if the other replicas are healthy, remove this node from the cluster, \
         delete its data directory and let it join again under a new node id; deleting the file alone loses data",
        .path.display()
    )]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
    /// The log begins after what the snapshot covers.
    #[error(
        "the log of group {group} was purged up to entry {purged}, but snapshot {} ends at {}: it was lost or \
         replaced by an older one; restore it, or remove this node from the cluster and let it join again under a new \
         node id",
        .path.display(),
        .snapshot.map_or("nothing".to_owned(), |index| format!("entry {index}"))
    )]
    Gap {
        /// Which group.
        group: GroupId,
        /// The file.
        path: PathBuf,
        /// Where the log was purged up to.
        purged: LogIndex,
        /// Where the snapshot ends.
        snapshot: Option<LogIndex>,
    },
    /// The log cannot be read, or the state machine does not know what is in it.
    #[error("the replica of group {group} cannot start: {why}")]
    Replica {
        /// Which group.
        group: GroupId,
        /// What is wrong.
        why: String,
    },
}

/// Why a group was not initialized.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InitError {
    /// This node holds no replica of it.
    #[error("this node holds no replica of group {0}")]
    NoReplica(GroupId),
    /// The group has a log or a vote already.
    #[error("group {0} is initialized already; nothing was changed")]
    Already(GroupId),
    /// This node is not among the members.
    #[error("this node is not among the first members of group {0}; nothing was changed")]
    NotMember(GroupId),
    /// The replica stopped.
    #[error("the replica has stopped: {0}")]
    Stopped(String),
}
