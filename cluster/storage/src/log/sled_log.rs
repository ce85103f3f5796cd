//! The metadata group's log, on sled.
//!
//! sled stores the rows. Durability does not rely on sled: one thread makes everything that was queued durable with one
//! flush and one fdatasync, raises the high-water mark, and then calls the callers back in order.
//! `docs/internals/metadata-log.md` gives the reasons for each step.

mod database;
mod files;
pub mod fuzz;
mod mark;
mod open;
mod rows;
mod syncer;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use rookery_base::disk::{Disk, DiskLock, SharedDisk, SystemDisk};
use rookery_base::ids::LogIndex;

use self::database::remove_entries;
pub use self::database::{Database, RowChange, Rows, Tree};
use self::mark::{Mark, MarkFile};
use self::rows::{Purged, Truncations};
use self::syncer::Syncer;
use super::{Durable, FatalHook, GroupLog, LogOpenError, LogState};

/// Largest row, bytes. sled stores larger values in files that it never syncs.
const MAX_ROW_BYTES: usize = 64 << 10;

/// Settings of the metadata log.
#[derive(Clone)]
pub struct SledLogConfig {
    /// Size of sled's cache, bytes.
    pub cache_bytes: u64,
    /// When a database is opened, it is compacted if it is larger than this and many times larger than its rows, bytes.
    pub compact_above_bytes: u64,
    /// Path of the high-water mark; by default `mark` in the log's directory. Another disk is even safer.
    pub mark: Option<PathBuf>,
    /// Called once when the disk fails. The process must then end, because it is unknown what is on disk.
    pub fatal: FatalHook,
}

impl Default for SledLogConfig {
    fn default() -> Self {
        Self { cache_bytes: 32 << 20, compact_above_bytes: 64 << 20, mark: None, fatal: FatalHook::default() }
    }
}

/// A [`GroupLog`] on sled. [`SledLog::close`] or dropping it closes it.
pub struct SledLog {
    shared: Arc<Shared>,
    thread: Mutex<Option<JoinHandle<()>>>,
    by_hand: Mutex<Option<Syncer>>,
    dir: PathBuf,
}

struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    fatal: FatalHook,
}

struct State {
    store: Option<Arc<dyn Database>>,
    head: Head,
    /// Bounded by what the Raft layer has in progress, because callers cannot wait for space here.
    queue: Vec<(io::Result<()>, Durable)>,
    closing: bool,
    failed: Option<String>,
    _lock: Option<Box<dyn DiskLock>>,
}

/// The state of the log without its entries.
#[derive(Clone, Debug)]
struct Head {
    vote: Option<Bytes>,
    votes: u64,
    committed: Option<u64>,
    purged: Option<Purged>,
    /// Index of the first entry, if there is one.
    first: u64,
    /// Index after the last entry or the purge point.
    end: u64,
    /// Running checksum of the log up to `end`.
    chain: u32,
    truncations: Truncations,
}

impl Default for Head {
    fn default() -> Self {
        let truncations = Truncations::NONE;
        Head { vote: None, votes: 0, committed: None, purged: None, first: 0, end: 0, chain: 0, truncations }
    }
}

impl Head {
    /// Whether there are neither entries nor a purge point. Then the log may begin at any index.
    fn is_pristine(&self) -> bool {
        self.purged.is_none() && self.first == self.end
    }

    /// Index after the purge point.
    fn floor(&self) -> u64 {
        self.purged.as_ref().map_or(0, |p| p.upto + 1)
    }

    fn push(&mut self, index: u64, chain: u32) {
        if self.first == self.end {
            self.first = index;
        }
        self.end = index + 1;
        self.chain = chain;
    }

    fn purge_to(&mut self, purged: Purged) {
        self.first = self.first.max(purged.upto + 1);
        if self.end <= purged.upto + 1 {
            self.end = purged.upto + 1;
            self.chain = purged.chain;
        }
        self.purged = Some(purged);
    }

    fn mark(&self) -> Mark {
        Mark {
            serial: 0,
            votes: self.votes,
            vote_crc: open::vote_crc(self.vote.as_ref()),
            end: self.end,
            chain: self.chain,
            truncations: self.truncations.count,
        }
    }
}

impl SledLog {
    /// Opens the log in `dir`, checks every row, and compares the log with the high-water mark, which is on `disk`.
    /// sled itself always uses the machine's disk. Creates the directory if it is missing.
    pub fn open(dir: &Path, disk: SharedDisk, cfg: SledLogConfig) -> Result<SledLog, LogOpenError> {
        let io = |e| LogOpenError::io(dir, e);
        SystemDisk.create_dir_all(dir).map_err(io)?;
        let lock_path = dir.join("lock");
        let lock = SystemDisk.lock(&lock_path).map_err(|e| match e.kind() {
            io::ErrorKind::WouldBlock => LogOpenError::InUse { path: lock_path.clone() },
            _ => LogOpenError::io(&lock_path, e),
        })?;
        let open = |mark: Option<&Mark>| open::store(dir, &cfg, mark).map(|(sled, head)| (Arc::new(sled) as _, head));
        let (mut log, mut syncer) = Self::open_with(dir, &*disk, &cfg, Some(lock), open)?;
        let shared = log.shared.clone();
        let run = move || {
            while shared.wait() {
                syncer.turn(&shared);
            }
        };
        *log.thread.get_mut() = Some(std::thread::Builder::new().name("meta-log-sync".into()).spawn(run).map_err(io)?);
        Ok(log)
    }

    /// As [`SledLog::open`], with `database` in place of sled. Starts no thread; the caller uses [`SledLog::turn`]
    /// instead. For the simulator.
    pub fn open_by_hand(
        dir: &Path,
        disk: &dyn Disk,
        cfg: &SledLogConfig,
        database: Arc<dyn Database>,
    ) -> Result<SledLog, LogOpenError> {
        let open = |mark: Option<&Mark>| open::recover(&*database, dir, mark).map(|(head, _)| (database.clone(), head));
        let (mut log, syncer) = Self::open_with(dir, disk, cfg, None, open)?;
        *log.by_hand.get_mut() = Some(syncer);
        Ok(log)
    }

    fn open_with(
        dir: &Path,
        disk: &dyn Disk,
        cfg: &SledLogConfig,
        lock: Option<Box<dyn DiskLock>>,
        open: impl FnOnce(Option<&Mark>) -> Result<(Arc<dyn Database>, Head), LogOpenError>,
    ) -> Result<(SledLog, Syncer), LogOpenError> {
        let mark_path = cfg.mark.clone().unwrap_or_else(|| dir.join("mark"));
        let found = MarkFile::open(disk, &mark_path)?;
        let (store, head) = open(found.as_ref().map(|(_, mark)| mark))?;
        let mut mark = match found {
            Some((file, _)) => file,
            None => MarkFile::create(disk, &mark_path).map_err(|e| LogOpenError::io(&mark_path, e))?,
        };
        // The Raft layer now sees what was found, so from now on it counts as confirmed.
        mark.write(head.mark()).map_err(|e| LogOpenError::io(&mark_path, e))?;
        let state = State {
            store: Some(store),
            head: Head { truncations: Truncations { lowest_end: u64::MAX, ..head.truncations }, ..head },
            queue: Vec::new(),
            closing: false,
            failed: None,
            _lock: lock,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), wake: Condvar::new(), fatal: cfg.fatal.clone() });
        let log = SledLog { shared, thread: Mutex::new(None), by_hand: Mutex::new(None), dir: dir.to_path_buf() };
        Ok((log, Syncer { mark, fatal_told: false }))
    }

    /// Makes the queue durable, if the log has no thread. False if there was nothing to do.
    pub fn turn(&self) -> bool {
        self.by_hand.lock().as_mut().is_some_and(|syncer| syncer.turn(&self.shared))
    }

    /// Makes the queue durable, ends the thread, and releases the directory. Later writes fail.
    pub fn close(&self) {
        self.shared.state.lock().closing = true;
        self.shared.wake.notify_all();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread.filter(|t| t.thread().id() != std::thread::current().id()) {
            // The thread only panics if a caller's callback does. There is nothing left to do here.
            let _ = thread.join();
        }
        self.turn();
        let state = &mut *self.shared.state.lock();
        state.store = None;
        state._lock = None;
    }

    /// Changes rows with `act`, which must keep `Head` consistent with them. Then queues the callback for the next
    /// sync.
    fn write(&self, durable: Durable, act: impl FnOnce(&dyn Database, &mut Head) -> io::Result<()>) {
        let mut state = self.shared.state.lock();
        let store = match state.store.clone() {
            Some(store) if !state.closing => store,
            _ => {
                drop(state);
                return durable(Err(io::Error::other("the log is closed")));
            }
        };
        let result = match &state.failed {
            Some(why) => Err(io::Error::other(why.clone())),
            None => act(&*store, &mut state.head),
        };
        if let Err(e) = &result
            && e.kind() != io::ErrorKind::InvalidInput
        {
            state.failed.get_or_insert_with(|| e.to_string());
        }
        state.queue.push((result, durable));
        drop(state);
        self.shared.wake.notify_one();
    }
}

impl Drop for SledLog {
    fn drop(&mut self) {
        self.close();
    }
}

impl GroupLog for SledLog {
    fn state(&self) -> LogState {
        let head = &self.shared.state.lock().head;
        LogState {
            vote: head.vote.clone(),
            committed: head.committed.map(LogIndex),
            purged: head.purged.as_ref().map(|p| (LogIndex(p.upto), p.log_id.clone())),
            last: (head.first < head.end).then(|| LogIndex(head.end - 1)),
        }
    }

    fn append(&self, entries: Vec<(LogIndex, Bytes)>, durable: Durable) {
        self.write(durable, |store, head| {
            let next = if head.is_pristine() { entries.first().map_or(0, |e| e.0.0) } else { head.end };
            super::check_consecutive(next, &entries)?;
            super::check_sizes(MAX_ROW_BYTES - 64, &entries)?;
            let mut batch = Vec::with_capacity(entries.len());
            let mut after = head.clone();
            for (LogIndex(index), entry) in &entries {
                after.push(*index, rows::chain(after.chain, *index, entry));
                batch.push((index.to_be_bytes().to_vec(), Some(rows::encode_row(*index, after.chain, entry))));
            }
            if !entries.is_empty() {
                store.change_log(batch)?;
            }
            *head = after;
            Ok(())
        });
    }

    fn save_vote(&self, vote: Bytes, durable: Durable) {
        self.write(durable, |store, head| {
            store.insert_meta(rows::VOTE, rows::encode_vote(head.votes + 1, &vote))?;
            head.votes += 1;
            head.vote = Some(vote);
            Ok(())
        });
    }

    fn save_committed(&self, committed: Option<LogIndex>) {
        let mut state = self.shared.state.lock();
        state.head.committed = committed.map(|c| c.0);
        let Some(store) = state.store.as_ref().filter(|_| state.failed.is_none()) else { return };
        if let Err(e) = store.insert_meta(rows::COMMITTED, rows::encode_committed(committed.map(|c| c.0))) {
            tracing::warn!(error = %e, "cannot save the committed index");
        }
    }

    fn read(&self, from: LogIndex, to: LogIndex) -> io::Result<Vec<(LogIndex, Bytes)>> {
        let store = self.shared.state.lock().store.clone().ok_or_else(|| io::Error::other("the log is closed"))?;
        let mut out: Vec<(LogIndex, Bytes)> = Vec::new();
        if from >= to {
            return Ok(out);
        }
        for row in store.log_rows(&from.0.to_be_bytes()[..]..&to.0.to_be_bytes()[..]) {
            let (key, value) = row?;
            let bad = |what: &str| {
                let file = self.dir.join(files::DB).join("db");
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("{}: row {}: {what}", file.display(), key.escape_ascii()),
                )
            };
            let index = rows::decode_index(&key).map_err(bad)?;
            if out.last().is_some_and(|(before, _)| before.0 + 1 != index) {
                return Err(bad("the row before it is missing"));
            }
            out.push((LogIndex(index), rows::decode_row(&key, &value).map_err(bad)?.1));
        }
        Ok(out)
    }

    fn truncate_after(&self, last: Option<LogIndex>, durable: Durable) {
        self.write(durable, |store, head| {
            let end = last.map_or(0, |l| l.0.saturating_add(1)).max(head.first);
            if end >= head.end {
                return Ok(());
            }
            let chain = match (end > head.first, &head.purged) {
                (true, _) => stored_chain(store, end - 1)?,
                (false, purged) => purged.as_ref().map_or(0, |p| p.chain),
            };
            let truncations = Truncations {
                count: head.truncations.count + 1,
                lowest_end: head.truncations.lowest_end.min(if end > head.first { end } else { head.floor() }),
            };
            let mut batch = vec![(rows::TRUNCATIONS.to_vec(), Some(truncations.encode()))];
            batch.extend((end..head.end).map(|index| (index.to_be_bytes().to_vec(), None)));
            store.change_log(batch)?;
            (head.end, head.chain, head.truncations) = (end, chain, truncations);
            if head.purged.is_none() && head.end == head.first {
                (head.first, head.end) = (0, 0);
            }
            Ok(())
        });
    }

    fn purge(&self, upto: LogIndex, log_id: Bytes, durable: Durable) {
        self.write(durable, |store, head| {
            if head.purged.as_ref().is_some_and(|p| p.upto >= upto.0) {
                return Ok(());
            }
            if head.purged.is_none() && head.first < head.end && upto.0 + 1 < head.first {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    "the purge would leave a gap before the first entry",
                ));
            }
            let held = (head.first..head.end).contains(&upto.0);
            let chain = if held { stored_chain(store, upto.0)? } else { rows::chain(0, upto.0, &log_id) };
            let purged = Purged { upto: upto.0, chain, log_id };
            store.insert_meta(rows::PURGED, purged.encode())?;
            remove_entries(store, head.first, upto.0.saturating_add(1))?;
            head.purge_to(purged);
            Ok(())
        });
    }
}

fn stored_chain(store: &dyn Database, index: u64) -> io::Result<u32> {
    let key = index.to_be_bytes();
    let value = store.get(Tree::Log, &key)?;
    let row = value.ok_or("it is missing").and_then(|v| rows::decode_row(&key, &v));
    row.map(|(chain, _)| chain)
        .map_err(|what| io::Error::new(io::ErrorKind::InvalidData, format!("row {index}: {what}")))
}
