//! Errors when a log is opened.

use std::io;
use std::path::{Path, PathBuf};

/// Why a log cannot be opened. Nothing on disk was changed. The replica must not use the log: if a log has lost entries
/// that the node had confirmed, the cluster could lose acknowledged writes.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    /// A file or record is damaged: it has a wrong checksum, a gap, or an unknown version.
    #[error("{} is damaged: {record}: {what}; {advice}", file.display())]
    Damaged {
        /// The damaged file.
        file: PathBuf,
        /// The record, or its byte offset.
        record: String,
        /// The damage.
        what: String,
        /// What the operator should do.
        advice: &'static str,
    },
    /// The log is undamaged, but older than what this node has already confirmed to others.
    #[error("{} has lost data: it holds {found}, but this node had confirmed {promised}; {advice}", file.display())]
    BehindItself {
        /// The log.
        file: PathBuf,
        /// The end of the log.
        found: String,
        /// The end according to the high-water mark.
        promised: String,
        /// What the operator should do.
        advice: &'static str,
    },
    /// The log is open already, in this process or another one.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The lock file.
        path: PathBuf,
    },
    /// The operating system returned an error.
    #[error("{}: {source}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error.
        source: io::Error,
    },
}

/// Advice for a replica whose log cannot be used. If an operator did this on most nodes, data that only those nodes had
/// would be lost.
pub(crate) const REJOIN: &str = "nothing was changed; if the other nodes still serve clients, they have this data: \
 remove this node there (`rookery cluster remove`), move its data directory away and join it again; if they report the \
 same error, delete nothing, and restore the data directories of all nodes from copies of the same moment";

impl LogOpenError {
    /// Whether the disk was full. In that case nothing is damaged.
    pub fn is_full_disk(&self) -> bool {
        let full = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
        matches!(self, LogOpenError::Io { source, .. } if full.contains(&source.kind()))
    }

    pub(crate) fn damaged(file: &Path, record: impl Into<String>, what: impl Into<String>) -> LogOpenError {
        LogOpenError::Damaged { file: file.to_path_buf(), record: record.into(), what: what.into(), advice: REJOIN }
    }

    pub(crate) fn io(path: &Path, source: io::Error) -> LogOpenError {
        LogOpenError::Io { path: path.to_path_buf(), source }
    }
}
