//! Why a node cannot serve.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rookery_base::ids::{Incarnation, NodeId};
use rookery_cluster::backup::BackupError;
use rookery_cluster::join::JoinError;
use rookery_config::why_not;
use rookery_net::pki::PkiError;
use rookery_net::swim;
use rookery_raft::StartError;
use rookery_storage::log::LogOpenError;

/// The exit code of a node that is no longer part of its cluster. Starting it again does not help.
pub const GONE: u8 = 5;

/// Why a node cannot serve. Nothing was changed on disk, unless the text says so.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data folder has no node yet.
    #[error("{} has no data of a node yet: create a cluster with `rookery cluster init`, or join one with `rookery cluster join`", .0.display())]
    NoMember(PathBuf),
    /// The data folder belongs to a node already.
    #[error("{} belongs to a node of a cluster already; choose another data directory (node.data_dir)", .0.display())]
    Member(PathBuf),
    /// A new node needs an empty data folder.
    #[error(
        "{} is not empty ({name} is there), as if a restore had been interrupted: empty it, or choose another data \
         directory (node.data_dir)",
        data.display()
    )]
    NotEmpty {
        /// The data folder.
        data: PathBuf,
        /// A file or folder in it.
        name: &'static str,
    },
    /// Part of the data is in another folder.
    #[error("the recovery of {} was interrupted: run `rookery cluster recover --force` again to finish it", .0.display())]
    Recovering(PathBuf),
    /// There is nothing to recover.
    #[error(
        "{} has no copy of the cluster's metadata yet: recover from another node, or start this one if it was restored just now",
        .0.display()
    )]
    NoMetadata(PathBuf),
    /// A backup cannot be read or written.
    #[error("{}: {error}", file.display())]
    Backup {
        /// The file of the backup.
        file: PathBuf,
        /// What is wrong.
        error: BackupError,
    },
    /// The node's files cannot be read or written.
    #[error("cannot use the files in the data directory: {0}")]
    Files(io::Error),
    /// An administrator removed the node.
    #[error(
        "node {node} was removed from its cluster and serves no more; {}",
        after_removal(data, *has_frames)
    )]
    Removed {
        /// The node's number.
        node: NodeId,
        /// The node's data folder.
        data: PathBuf,
        /// Whether that folder may have frames of ingests that were not delivered.
        has_frames: bool,
    },
    /// Another process runs as this node.
    #[error(
        "another process runs as node {}, under incarnation {other}; this one stops: start no node from a copy of another's \
         data ({})",
        other.node,
        data.display()
    )]
    Superseded {
        /// The incarnation of the other process.
        other: Incarnation,
        /// This process's data folder.
        data: PathBuf,
    },
    /// The node has another region than the home that it belongs to.
    #[error(
        "this node belongs to the home {0:?}, so node.region must stay {0:?}; to move it, remove it from the cluster and let it join again"
    )]
    LeftHome(String),
    /// The named peer runs an incompatible release.
    #[error(
        "node {0} runs Rookery 0.1.0 or earlier, which cannot work beside this release: stop all nodes together, upgrade all of \
         them, and start them again; or upgrade node by node to 0.2.0 first"
    )]
    OldPeer(String),
    /// Certificates or keys cannot be used.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// There is no certificate for clients.
    #[error("no certificate for clients: {0}")]
    Certificate(String),
    /// The node could not join.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// A log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogOpenError),
    /// A Raft replica cannot start.
    #[error(transparent)]
    Replica(#[from] StartError),
    /// A port cannot be opened.
    #[error("cannot listen on {at} ({what}): {}", why_not(*at, error))]
    Port {
        /// Its setting.
        what: &'static str,
        /// Its address.
        at: SocketAddr,
        /// The system's error.
        error: io::Error,
    },
    /// The ports for clients cannot be opened.
    #[error("{0}")]
    Listen(io::Error),
    /// Failure detection cannot start.
    #[error(transparent)]
    Swim(#[from] swim::StartError),
    /// The new cluster could not be set up.
    #[error("the new cluster is not complete yet; the node continues initializing it at its next start: {0}")]
    Founding(String),
    /// The keys for the secrets in the metadata cannot be read.
    #[error("cluster.sealing_key: {0}")]
    SealingKey(String),
    /// A feature cannot start, or requests to URLs of tenants cannot be sent.
    #[error("{0}")]
    Feature(String),
    /// The system starts no thread.
    #[error("cannot start a thread: {0}")]
    Threads(io::Error),
}

fn after_removal(data: &Path, has_frames: bool) -> String {
    if !has_frames {
        return format!("to let this machine in again, empty {} and join anew", data.display());
    }
    format!(
        "keep {}: it has frames of ingests that may not have been delivered. To deliver them, stop another node, copy \
         these files into the directory `ingest` of its data directory without replacing any, and start it. Frames in \
         files that end in .damaged or .kept must be sent again",
        data.join("ingest").display()
    )
}
