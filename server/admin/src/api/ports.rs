//! What actions need from the rest of the node.

use bytes::Bytes;
use rookery_base::consensus::{BoxFuture, GroupStatus};
use rookery_base::distance::RoundTrip;
use rookery_base::ids::{BrokerId, CellId, ClusterId, GroupId, LogIndex, NodeId};
use rookery_base::topics::NamedQueue;
use rookery_cluster::backup::Retained;
use rookery_delivery::ingest::IngestPort;
use rookery_net::membership::Member;
use rookery_shard::BackupEntry;

/// Waits until a committed change is in force on every live node (P2).
pub trait Everywhere: Send + Sync + 'static {
    /// Resolves when every live node has applied the metadata up to `index` or has lost its lease. An error names the
    /// nodes that did neither in time. The change is committed in any case.
    fn everywhere(&self, index: LogIndex) -> BoxFuture<'_, Result<(), Vec<NodeId>>>;
    /// The same for the nodes that serve in a home, with or without a lease of the cluster. False if that is not confirmed.
    fn in_home(&self, _home: CellId, _index: LogIndex) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
    /// Waits until the live nodes of a home serve the broker that was created at `index`. False if none does in time.
    fn served_in_home(&self, _home: CellId, _index: LogIndex) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

/// The cluster as this node sees it.
pub trait ClusterView: Send + Sync + 'static {
    /// This node.
    fn me(&self) -> NodeId;
    /// Whether this node can serve clients; if not, why.
    fn ready(&self) -> Readiness;
    /// Whether the Raft groups of this node have all their replicas and a leader; if not, what is missing.
    fn settled(&self) -> Readiness;
    /// The Raft groups, by id.
    fn groups(&self) -> Vec<(GroupId, GroupStatus)>;
    /// The members as the failure detector sees them.
    fn members(&self) -> Vec<Member>;
    /// The round trips between nodes as far as this node knows them, each with the node that measured it.
    fn round_trips(&self) -> Vec<(NodeId, RoundTrip)>;
    /// Problems that clients may notice soon, with what to do.
    fn warnings(&self) -> Vec<String>;
    /// Gives the shards a named queue that the metadata has at the index `as_of`. False if some have not confirmed.
    fn set_queue(&self, _queue: NamedQueue, _as_of: LogIndex) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
    /// Removes a deleted queue from the shards. False if some have not confirmed.
    fn end_queue(&self, _queue: NamedQueue) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
    /// Adds a message that has passed no worker to the usage of its broker.
    fn count_received(&self, _broker: BrokerId, _bytes: u64) {}
    /// The ingests on this node.
    fn ingests(&self) -> Option<&dyn IngestPort> {
        None
    }
    /// Tries the destination of a push subscription from this node, within a time limit.
    fn try_push<'a>(&'a self, _push: &'a rookery_metadata::Push) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("this node runs no push subscriptions".to_owned()) })
    }
    /// A part of a backup, or why it cannot be made.
    fn backup(&self, _asked: BackupAsked) -> BoxFuture<'_, Result<BackupPart, BackupFailure>> {
        Box::pin(async { Err(BackupFailure::Unavailable("this node makes no backups".to_owned())) })
    }
    /// Stores data of a broker that is being restored. After an error, the same call may succeed later.
    fn restore(&self, _data: RestoredData) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Err("this node restores no brokers".to_owned()) })
    }
}

/// `Ok`, or the reason why not, in a few words.
pub type Readiness = Result<(), String>;

/// The part of a backup that a caller asks for.
pub struct BackupAsked {
    /// The key that encrypts private keys in the backup.
    pub seal: [u8; 32],
    /// The `next` of the previous part; empty for the first part.
    pub after: Bytes,
    /// For the first part: the only broker that the backup has. Later parts find it in `after`.
    pub broker: Option<BrokerId>,
}

/// A part of a backup.
pub struct BackupPart {
    /// The cluster that the backup is made of.
    pub cluster: ClusterId,
    /// How many session shards it has.
    pub shards: u32,
    /// The entries for the file, see `rookery_cluster::backup`.
    pub items: Vec<Bytes>,
    /// Where the next part begins; empty after the last one.
    pub next: Bytes,
}

/// Why a part of a backup cannot be made. The texts are for people.
#[derive(Debug)]
pub enum BackupFailure {
    /// The caller may ask for the same part again.
    Unavailable(String),
    /// The caller must begin a new backup.
    Interrupted(String),
}

/// Records of a backup for the shards and the store of retained messages.
pub struct RestoredData {
    /// The broker that gets them, whichever they name.
    pub broker: BrokerId,
    pub entries: Vec<BackupEntry>,
    pub retained: Vec<Retained>,
}
