//! The logs of Raft groups: [`GroupLog`] and its implementations.

#[cfg(test)]
mod kill_tests;
mod mem;
mod open_error;
pub mod segment;
mod sled_log;
#[cfg(test)]
mod suite;
mod two_slots;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
pub use mem::MemLog;
pub use open_error::LogOpenError;
use rookery_base::ids::LogIndex;
pub use segment::{SegmentLog, SegmentLogConfig, SegmentLogStats};
pub use sled_log::{Database, RowChange, Rows, SledLog, SledLogConfig, Tree, fuzz};

/// Called once for each write, in the order of the writes: when it is on disk (fdatasync), or with the error.
pub type Durable = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The state of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last saved vote, as the Raft layer encoded it.
    pub vote: Option<Bytes>,
    /// The last known committed index. It is a hint that is not synced with each change.
    pub committed: Option<LogIndex>,
    /// The last purged index, and the Raft layer's encoding of its log ID.
    pub purged: Option<(LogIndex, Bytes)>,
    /// Index of the last entry. `None` if there are no entries.
    pub last: Option<LogIndex>,
}

/// The log of one Raft group. Entries are opaque bytes, within the bounds of `limits` and a header of the Raft
/// layer. The log checksums each entry, and never has a gap.
///
/// Readers see a write as soon as the call returns. Its [`Durable`] is called later, in the order of all appends and
/// votes, on which pipelined syncs rely. After one I/O error, all later writes fail.
pub trait GroupLog: Send + Sync + 'static {
    /// The current state of the log.
    fn state(&self) -> LogState;
    /// Appends entries, which must directly follow the last entry or the purge point. Otherwise `InvalidInput`.
    fn append(&self, entries: Vec<(LogIndex, Bytes)>, durable: Durable);
    /// Saves the vote.
    fn save_vote(&self, vote: Bytes, durable: Durable);
    /// Saves the committed index, which a crash may lose.
    fn save_committed(&self, committed: Option<LogIndex>);
    /// The existing entries of `from..to` (exclusive). A wrong checksum gives `InvalidData` with the file and the
    /// record.
    fn read(&self, from: LogIndex, to: LogIndex) -> io::Result<Vec<(LogIndex, Bytes)>>;
    /// A hint that the entries up to and including `upto` will hardly be read again, and need not be cached.
    fn uncache(&self, _upto: LogIndex) {}
    /// Removes all entries after `last` (all, if `None`). This is durable before any later append.
    fn truncate_after(&self, last: Option<LogIndex>, durable: Durable);
    /// Removes all entries up to and including `upto`, and saves the Raft layer's log ID of that entry.
    fn purge(&self, upto: LogIndex, log_id: Bytes, durable: Durable);
}

/// No index and no counter is larger than this, so that additions cannot overflow, even with damaged data.
const MOST_NUMBER: u64 = u64::MAX / 2;

/// Checks that the entries have the indexes `next`, `next + 1` and so on, and that the last one has a successor.
fn check_consecutive(next: u64, entries: &[(LogIndex, Bytes)]) -> io::Result<()> {
    if let Some((last, _)) = entries.last().filter(|(last, _)| last.0 >= MOST_NUMBER) {
        let what = format!("entry {last}: the index is too large");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, what));
    }
    match (next..).zip(entries).find(|(expected, (found, _))| *expected != found.0) {
        None => Ok(()),
        Some((expected, (found, _))) => {
            let what = format!("entry {found} is out of order: the next index is {expected}");
            Err(io::Error::new(io::ErrorKind::InvalidInput, what))
        }
    }
}

/// Checks that no entry has more than `most` bytes.
fn check_sizes(most: usize, entries: &[(LogIndex, Bytes)]) -> io::Result<()> {
    match entries.iter().find(|(_, bytes)| bytes.len() > most) {
        None => Ok(()),
        Some((index, bytes)) => {
            let what = format!("entry {index} has {} bytes, but the limit is {most}", bytes.len());
            Err(io::Error::new(io::ErrorKind::InvalidInput, what))
        }
    }
}

/// Calls a caller back. If the callback panics, the log's thread must go on for the other callers.
fn tell(durable: Durable, result: io::Result<()>) {
    if rookery_base::panics::catch(|| durable(result)).is_err() {
        tracing::error!("a callback of a log write panicked");
    }
}

/// Called once when a log's disk has failed. The process must then end: after a failed sync it is unknown what is on
/// disk, and a later sync may succeed without those bytes.
#[derive(Clone, Default)]
pub struct FatalHook(Option<Arc<Hook>>);

type Hook = dyn Fn(&str) + Send + Sync;

impl FatalHook {
    /// Calls `hook` with the error.
    pub fn new(hook: impl Fn(&str) + Send + Sync + 'static) -> FatalHook {
        FatalHook(Some(Arc::new(hook)))
    }

    fn call(&self, why: &str) {
        tracing::error!(error = why, "the log's disk has failed; the process must exit");
        if let Some(hook) = &self.0 {
            hook(why);
        }
    }
}
