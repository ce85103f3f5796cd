//! openraft's log storage over a [`GroupLog`].

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{OptionalSend, RaftTypeConfig};
use rookery_base::ids::LogIndex;
use rookery_storage::log::{Durable, GroupLog};
use tokio::sync::{oneshot, watch};

use crate::codec;
use crate::types::{Entry, LogId, Types, Vote};

/// Bytes of entries at which an AppendEntries is full. The gRPC message has room for one more entry, and for calls of
/// other groups.
const READ_BYTES: usize = 2 << 20;
/// Most entries that are looked up at a time while [`READ_BYTES`] is not reached.
const READ_ENTRIES: usize = 16;

/// The log of one group.
#[derive(Clone)]
pub(crate) struct Store {
    log: Arc<dyn GroupLog>,
    appended: watch::Sender<u64>,
    appended_bytes: Arc<AtomicUsize>,
    committed: watch::Sender<u64>,
    catch_ups: watch::Sender<()>,
}

/// How far a log has come.
#[derive(Clone)]
pub(crate) struct Progress {
    /// The index of the last entry that was appended.
    pub(crate) appended: watch::Receiver<u64>,
    /// The bytes of all entries that were appended since the replica started. It wraps.
    pub(crate) appended_bytes: Arc<AtomicUsize>,
    /// The index of the last entry that was committed since the replica started.
    pub(crate) committed: watch::Receiver<u64>,
    /// Changes when the followers need all entries now: the leader hands its group over, or a follower wants to read.
    pub(crate) catch_ups: watch::Receiver<()>,
}

impl Store {
    pub(crate) fn new(log: Arc<dyn GroupLog>) -> Self {
        let appended = watch::Sender::new(log.state().last.map_or(0, |last| last.0));
        Self {
            log,
            appended,
            appended_bytes: Arc::default(),
            committed: watch::Sender::new(0),
            catch_ups: watch::Sender::new(()),
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        Progress {
            appended: self.appended.subscribe(),
            appended_bytes: self.appended_bytes.clone(),
            committed: self.committed.subscribe(),
            catch_ups: self.catch_ups.subscribe(),
        }
    }

    /// See [`Progress::catch_ups`].
    pub(crate) fn catch_ups(&self) -> watch::Sender<()> {
        self.catch_ups.clone()
    }

    fn read(&self, from: u64, to: u64) -> io::Result<Vec<Entry>> {
        if from >= to {
            return Ok(Vec::new());
        }
        let entries = self.log.read(LogIndex(from), LogIndex(to))?;
        entries.iter().map(|(index, bytes)| decode(*index, bytes)).collect()
    }

    fn log_id_at(&self, index: LogIndex) -> io::Result<Option<LogId>> {
        Ok(self.read(index.0, index.0 + 1)?.pop().map(|entry| entry.log_id))
    }

    fn purged(&self) -> io::Result<Option<LogId>> {
        match self.log.state().purged {
            Some((_, bytes)) => Ok(Some(codec::log_id_from_bytes(&bytes)?)),
            None => Ok(None),
        }
    }
}

fn decode(index: LogIndex, bytes: &Bytes) -> io::Result<Entry> {
    let entry = codec::entry_from_bytes(bytes)
        .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index}: {e}")))?;
    if entry.log_id.index() != index.0 {
        let found = entry.log_id.index();
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("log entry {index} says it is {found}")));
    }
    Ok(entry)
}

/// Returns when what `write` has the log do is on disk.
async fn on_disk(write: impl FnOnce(Durable)) -> io::Result<()> {
    let (tx, rx) = oneshot::channel();
    write(Box::new(move |result| drop(tx.send(result))));
    rx.await.unwrap_or_else(|_| Err(io::Error::other("the raft log was closed before that was on disk")))
}

/// A completion whose error is only logged: after an I/O error the log fails every later write, which is
/// waited for.
fn unwatched(what: &'static str) -> Durable {
    Box::new(move |result| {
        if let Err(error) = result {
            tracing::error!(%error, what, "the raft log could not be written");
        }
    })
}

impl RaftLogReader<Types> for Store {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let from = match range.start_bound() {
            Bound::Included(n) => *n,
            Bound::Excluded(n) => n.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(n) => n.saturating_add(1),
            Bound::Excluded(n) => *n,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        match self.log.state().vote {
            Some(bytes) => Ok(Some(codec::vote_from_bytes(&bytes)?)),
            None => Ok(None),
        }
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut all = Vec::new();
        let (mut next, mut size, mut count) = (start, 0, 2);
        while next < end {
            let to = end.min(next + count);
            let entries = self.log.read(LogIndex(next), LogIndex(to))?;
            for (index, bytes) in &entries {
                all.push(decode(*index, bytes)?);
                size += bytes.len();
                if size >= READ_BYTES {
                    return Ok(all);
                }
            }
            if (entries.len() as u64) < to - next {
                break;
            }
            // As many as fit if they are like the earlier ones: what is read beyond that is read in vain.
            (next, count) = (to, ((READ_BYTES - size) * all.len() / size).clamp(1, READ_ENTRIES) as u64);
        }
        Ok(all)
    }
}

impl RaftLogStorage<Types> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let purged = self.purged()?;
        let last = match self.log.state().last {
            Some(index) => self.log_id_at(index)?,
            None => None,
        };
        Ok(LogState { last_purged_log_id: purged, last_log_id: last.or(purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        on_disk(|durable| self.log.save_vote(codec::vote_to_bytes(vote), durable)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.log.save_committed(committed.map(|id| LogIndex(id.index())));
        self.committed.send_replace(committed.map_or(0, |id| id.index()));
        Ok(())
    }

    /// The log keeps only the index, as a hint. The hint may be too low. It may also be higher than the last entry on
    /// disk, because openraft saves it while entries are still being written. In that case the last entry on disk is
    /// committed: truncations are waited for, so the entries on disk are not those of an old leader.
    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        let state = self.log.state();
        let Some(hint) = state.committed else { return Ok(None) };
        let purged = self.purged()?;
        let last = state.last.map_or(0, |last| last.0);
        match self.log_id_at(LogIndex(hint.0.min(last)))? {
            Some(id) => Ok(Some(id).max(purged)),
            None => Ok(purged),
        }
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = <Types as RaftTypeConfig>::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let encoded = |entry: Entry| (LogIndex(entry.log_id.index()), codec::entry_to_bytes(&entry));
        let entries: Vec<_> = entries.into_iter().map(encoded).collect();
        let last = entries.last().map(|(index, _)| index.0);
        self.appended_bytes.fetch_add(entries.iter().map(|(_, bytes)| bytes.len()).sum(), Ordering::Relaxed);
        self.log.append(entries, Box::new(move |result| callback.io_completed(result)));
        if let Some(last) = last {
            self.appended.send_replace(last);
        }
        Ok(())
    }

    /// Returns when the truncation is on disk. Otherwise a crash could bring back entries of an old leader, although
    /// the new leader's entries were committed already, or a snapshot contradicts them.
    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        on_disk(|durable| self.log.truncate_after(last.map(|id| LogIndex(id.index())), durable)).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.log.purge(LogIndex(upto.index()), codec::log_id_to_bytes(&upto), unwatched("purge"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::EntryPayload;
    use openraft::vote::RaftLeaderId;
    use rookery_storage::log::MemLog;

    use super::*;
    use crate::types::{Batch, LeaderId};

    #[tokio::test]
    async fn large_entries_are_read_in_portions_that_fit_a_message() {
        let (log, payload) = (MemLog::new(), EntryPayload::Normal(Batch(vec![vec![0; READ_BYTES * 3 / 4].into()])));
        let entry = |index| Entry { log_id: LogId::new(LeaderId::new(1, 1), index), payload: payload.clone() };
        let entries = (0..5).map(|index| (LogIndex(index), codec::entry_to_bytes(&entry(index))));
        log.append(entries.collect(), Box::new(|result| result.unwrap()));
        let mut store = Store::new(Arc::new(log));
        assert_eq!(store.limited_get_log_entries(0, 5).await.unwrap().len(), 2);
        assert_eq!(store.limited_get_log_entries(4, 9).await.unwrap().len(), 1);
    }

    #[tokio::test]
    async fn a_truncation_returns_when_it_is_on_disk() {
        let log = MemLog::new();
        log.append(vec![(LogIndex(0), Bytes::from_static(b"old"))], Box::new(|result| result.unwrap()));
        let mut store = Store::new(Arc::new(log.clone()));
        log.hold(true);
        let mut truncation = Box::pin(store.truncate_after(None));
        assert!((&mut truncation).now_or_never().is_none());
        assert_eq!(log.release(1), 1);
        truncation.await.unwrap();
    }
}
