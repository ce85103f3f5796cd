//! The log of all session shards of a node, in segment files. One write and one fdatasync store everything that all
//! groups have queued.
//!
//! Rules and their reasons:
//! 1. A single thread writes, one batch at a time. So a crash can damage only the last batch. If an undamaged
//!    batch follows a damaged one, the log is damaged and does not open.
//! 2. Checksums include the segment's number, a random salt and the batch's number. So old bytes never look valid, and
//!    no client can publish a message that looks like a batch.
//! 3. Votes, purge points and truncations are records in the same log. Each segment begins with the current ones of all
//!    groups.
//! 4. The oldest segment is deleted when it has no live entries any more. If a few live entries keep too much disk
//!    space occupied, they are written again.
//! 5. After a failed write or sync, all later writes fail, and the process must end.
//! 6. Callbacks come in the order of the writes, after their batch is on disk.
//! 7. A high-water mark beside the directory says up to which batch the log was certainly on disk. A log that ends
//!    earlier does not open. Writing the mark costs a sync, so it is written only with votes, with new segments, and
//!    when the log is closed.
//! 8. All file access uses [`rookery_base::disk`], so that tests can tear writes, flip bits and lose data.

mod bounds;
mod cleaner;
mod format;
mod group;
mod locations;
mod mark;
mod replay;
mod scan;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use rookery_base::disk::{DiskFile, DiskLock, SharedDisk};
use rookery_base::ids::{GroupId, LogIndex};
use rookery_base::rng::{SharedRng, SystemRng};
use tokio::sync::watch;

use self::format::Record;
use self::group::{Found, Group, Groups, Segments};
use self::mark::{Mark, mark_path};
use self::writer::{Start, Writer};
use super::{Durable, FatalHook, GroupLog, LogOpenError, LogState};

/// Largest entry, bytes: half of the largest write.
const MAX_ENTRY_BYTES: usize = 17 << 20;
const _: () = assert!(rookery_base::limits::MAX_SHARD_COMMAND_BYTES + 1024 < MAX_ENTRY_BYTES);

/// Settings of the segment log.
#[derive(Clone)]
pub struct SegmentLogConfig {
    /// A new segment begins when the last one has this many bytes. Between 4 KiB and 1 GiB.
    pub segment_bytes: u64,
    /// Bytes of each group's latest entries that are cached for readers.
    pub cache_bytes_per_group: usize,
    /// Largest write, bytes, so that no caller waits long for the others' data.
    pub write_bytes: usize,
    /// Starts no thread; the caller uses [`SegmentLog::turn`] instead. For the simulator.
    pub by_hand: bool,
    /// Called once when the disk fails. The process must then end, because it is unknown what is on disk.
    pub fatal: FatalHook,
    /// Makes the segments' salts.
    pub rng: SharedRng,
}

impl Default for SegmentLogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            cache_bytes_per_group: 1 << 20,
            write_bytes: 4 << 20,
            by_hand: false,
            fatal: FatalHook::default(),
            rng: Arc::new(SystemRng),
        }
    }
}

/// Size and counters of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentLogStats {
    /// Number of segment files.
    pub segments: u64,
    /// Their size, bytes.
    pub bytes: u64,
    /// Bytes of entries that were neither purged nor truncated.
    pub live_bytes: u64,
    /// Batches since the log was opened, each with one write and one fdatasync.
    pub batches: u64,
    /// Entries that were written again to free a segment, since the log was opened.
    pub moved: u64,
    /// Whether something is queued or being written.
    pub is_busy: bool,
}

/// The log of all session shards of this node. [`SegmentLog::close`] or dropping it closes it. After that, the groups'
/// logs return errors.
pub struct SegmentLog {
    shared: Arc<Shared>,
    writer: Arc<Mutex<Option<Writer>>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    /// See [`SegmentLog::new_segments`].
    new_segments: watch::Sender<()>,
}

struct State {
    groups: Groups,
    segments: Segments,
    /// Bounded by what the Raft layers have in progress, because callers cannot wait for space here.
    queue: VecDeque<Item>,
    /// Approximate size of the queued records, bytes.
    queue_bytes: usize,
    /// Number of the last item that was queued.
    queued: u64,
    committed_unwritten: BTreeSet<GroupId>,
    closing: bool,
    failed: Option<String>,
    stats: SegmentLogStats,
    lock: Option<Box<dyn DiskLock>>,
}

/// An entry of the write queue.
enum Item {
    /// A change to be written.
    Write(GroupId, Record),
    /// A callback, to be called when everything before it is durable.
    Tell(io::Result<()>, Durable),
}

/// A segment file.
struct Segment {
    file: Arc<dyn DiskFile>,
    len: u64,
    /// Bytes of its live entries.
    live: u64,
}

impl SegmentLog {
    /// Opens the log in `dir`, and reads and checks every segment. Creates the directory if it is missing.
    pub fn open(dir: &Path, disk: SharedDisk, cfg: SegmentLogConfig) -> Result<SegmentLog, LogOpenError> {
        let io = |e| LogOpenError::io(dir, e);
        disk.create_dir_all(dir).map_err(io)?;
        let lock_path = dir.join("lock");
        let lock = disk.lock(&lock_path).map_err(|e| match e.kind() {
            io::ErrorKind::WouldBlock => LogOpenError::InUse { path: lock_path.clone() },
            _ => LogOpenError::io(&lock_path, e),
        })?;
        let path = mark_path(dir);
        let promised = Mark::open(&*disk, &path)?;
        let found = replay::replay(dir, &*disk)?;
        let mark = match promised {
            Some((mark, next)) => {
                mark::check(dir, found.next_batch, next)?;
                mark
            }
            None if found.current.is_some() => {
                return Err(LogOpenError::damaged(
                    &path,
                    "the high-water mark",
                    "it is missing, although there is a log",
                ));
            }
            None => Mark::create(&*disk, &path).map_err(|e| LogOpenError::io(&path, e))?,
        };
        let state = State {
            groups: found.groups,
            segments: found.segments,
            queue: VecDeque::new(),
            queue_bytes: 0,
            queued: 0,
            committed_unwritten: BTreeSet::new(),
            closing: false,
            failed: None,
            stats: SegmentLogStats::default(),
            lock: Some(lock),
        };
        let shared =
            Arc::new(Shared { state: Mutex::new(state), wake: Condvar::new(), new_segments: watch::Sender::default() });
        let by_hand = cfg.by_hand;
        let (written, current, next_batch) = (found.written, found.current, found.next_batch);
        let start = Start { written, current, next_batch, mark };
        let writer = Writer::new(dir, disk, cfg, shared.clone(), start).map_err(io)?;
        let log = SegmentLog { shared, writer: Arc::new(Mutex::new(Some(writer))), thread: Mutex::new(None) };
        if !by_hand {
            log.start().map_err(io)?;
        }
        Ok(log)
    }

    fn start(&self) -> io::Result<()> {
        let (shared, writer) = (self.shared.clone(), self.writer.lock().take());
        let Some(mut writer) = writer else { return Ok(()) };
        let run = move || {
            while !writer.finished() {
                if !writer.turn() {
                    shared.wait();
                }
            }
        };
        *self.thread.lock() = Some(rookery_base::threads::spawn("segment-log", run)?);
        Ok(())
    }

    /// The log of one group. It is empty if the group is unknown.
    pub fn group(&self, group: GroupId) -> Arc<dyn GroupLog> {
        Arc::new(GroupHandle { shared: self.shared.clone(), group })
    }

    /// All groups that have data.
    pub fn groups(&self) -> Vec<GroupId> {
        self.shared.state.lock().groups.keys().copied().collect()
    }

    /// Deletes all data of a group whose replica has left this node.
    pub fn remove(&self, group: GroupId, durable: Durable) {
        self.shared.write(durable, |state| {
            let State { groups, segments, .. } = state;
            if let Some(gone) = groups.remove(&group) {
                gone.release(segments);
                state.push(group, Record::Remove);
            }
            Ok(())
        });
    }

    /// Size and counters of the log.
    pub fn stats(&self) -> SegmentLogStats {
        let state = self.shared.state.lock();
        let sum = |of: fn(&Segment) -> u64| state.segments.values().map(of).sum();
        SegmentLogStats {
            segments: state.segments.len() as u64,
            bytes: sum(|s| s.len),
            live_bytes: sum(|s| s.live),
            is_busy: state.stats.is_busy || !state.queue.is_empty(),
            ..state.stats
        }
    }

    /// Changes whenever the log has begun another segment.
    pub fn new_segments(&self) -> watch::Receiver<()> {
        self.shared.new_segments.subscribe()
    }

    /// Writes one batch, if the log has no thread (`by_hand`). False if there was nothing to do.
    pub fn turn(&self) -> bool {
        self.writer.lock().as_mut().is_some_and(Writer::turn)
    }

    /// Writes the queue, ends the thread, and releases the directory. Later writes fail.
    pub fn close(&self) {
        self.shared.state.lock().closing = true;
        self.shared.wake.notify_all();
        let thread = self.thread.lock().take();
        if let Some(thread) = thread.filter(|t| t.thread().id() != std::thread::current().id()) {
            // The thread only panics if a caller's callback does. There is nothing left to do here.
            let _ = thread.join();
        }
        if let Some(writer) = self.writer.lock().as_mut() {
            while !writer.finished() {
                writer.turn();
            }
        }
        self.shared.state.lock().lock = None;
    }
}

impl Drop for SegmentLog {
    fn drop(&mut self) {
        self.close();
    }
}

impl Shared {
    /// Waits until the writer has something to do.
    fn wait(&self) {
        let mut state = self.state.lock();
        while state.queue.is_empty() && !state.closing {
            self.wake.wait(&mut state);
        }
    }

    /// Makes a change, which readers see at once, and queues its callback.
    fn write(&self, durable: Durable, act: impl FnOnce(&mut State) -> io::Result<()>) {
        let mut state = self.state.lock();
        if state.closing {
            drop(state);
            return durable(Err(io::Error::other("the log is closed")));
        }
        let result = match &state.failed {
            Some(why) => Err(io::Error::other(why.clone())),
            None => act(&mut state),
        };
        state.queued += 1;
        state.queue.push_back(Item::Tell(result, durable));
        drop(state);
        self.wake.notify_one();
    }
}

impl State {
    /// Queues a change, and gives its number.
    fn push(&mut self, group: GroupId, record: Record) -> u64 {
        self.queued += 1;
        self.queue_bytes += record.size();
        self.queue.push_back(Item::Write(group, record));
        self.queued
    }
}

/// The log of one group.
struct GroupHandle {
    shared: Arc<Shared>,
    group: GroupId,
}

impl GroupLog for GroupHandle {
    fn state(&self) -> LogState {
        let state = self.shared.state.lock();
        let Some(Group { bounds, .. }) = state.groups.get(&self.group) else { return LogState::default() };
        LogState {
            vote: bounds.vote.clone(),
            committed: bounds.committed.map(LogIndex),
            purged: bounds.purged.as_ref().map(|(upto, id)| (LogIndex(*upto), id.clone())),
            last: (bounds.first < bounds.end).then(|| LogIndex(bounds.end - 1)),
        }
    }

    fn append(&self, entries: Vec<(LogIndex, Bytes)>, durable: Durable) {
        self.shared.write(durable, |state| {
            let bounds = state.groups.get(&self.group).map(|g| &g.bounds);
            let next = bounds.filter(|b| !b.is_pristine()).map(|b| b.end);
            super::check_consecutive(next.unwrap_or(entries.first().map_or(0, |e| e.0.0)), &entries)?;
            super::check_sizes(MAX_ENTRY_BYTES, &entries)?;
            for (LogIndex(index), bytes) in entries {
                let record = Record::Entry(index, bytes.clone());
                let item = state.push(self.group, record.clone());
                state.groups.entry(self.group).or_default().push(item, &record, &bytes);
            }
            Ok(())
        });
    }

    fn save_vote(&self, vote: Bytes, durable: Durable) {
        self.shared.write(durable, |state| {
            state.groups.entry(self.group).or_default().bounds.vote = Some(vote.clone());
            state.push(self.group, Record::Vote(vote));
            Ok(())
        });
    }

    fn save_committed(&self, committed: Option<LogIndex>) {
        let state = &mut *self.shared.state.lock();
        state.groups.entry(self.group).or_default().bounds.committed = committed.map(|c| c.0);
        state.committed_unwritten.insert(self.group);
    }

    fn read(&self, from: LogIndex, to: LogIndex) -> io::Result<Vec<(LogIndex, Bytes)>> {
        let state = self.shared.state.lock();
        let Some(group) = state.groups.get(&self.group) else { return Ok(Vec::new()) };
        let found = group.find(from.0, to.0);
        // If a segment is deleted meanwhile, its open file can still be read.
        let file_of = |found: &Found| match found {
            Found::At(location) => state.segments.get(&location.segment).map(|s| s.file.clone()),
            Found::Here(_) => None,
        };
        let found: Vec<_> = found.into_iter().map(|(index, found)| (index, file_of(&found), found)).collect();
        drop(state);
        let mut out = Vec::with_capacity(found.len());
        for (index, file, found) in found {
            let bytes = match (found, file) {
                (Found::Here(bytes), _) => bytes,
                (Found::At(location), Some(file)) => writer::read_entry(&*file, self.group, index, location)?,
                (Found::At(location), None) => return Err(no_segment(location.segment)),
            };
            out.push((LogIndex(index), bytes));
        }
        Ok(out)
    }

    fn uncache(&self, upto: LogIndex) {
        if let Some(group) = self.shared.state.lock().groups.get_mut(&self.group) {
            group.cached_from = upto.0 + 1;
        }
    }

    fn truncate_after(&self, last: Option<LogIndex>, durable: Durable) {
        self.shared.write(durable, |state| {
            let end = last.map_or(0, |last| last.0.saturating_add(1));
            let State { groups, segments, .. } = state;
            if let Some(group) = groups.get_mut(&self.group).filter(|g| end < g.bounds.end) {
                group.truncate(end, segments);
                state.push(self.group, Record::Truncate(end));
            }
            Ok(())
        });
    }

    fn purge(&self, upto: LogIndex, log_id: Bytes, durable: Durable) {
        self.shared.write(durable, |state| {
            let State { groups, segments, .. } = state;
            let group = groups.entry(self.group).or_default();
            if group.bounds.may_purge(upto.0)? {
                group.purge(upto.0, &log_id, segments);
                state.push(self.group, Record::Purge(upto.0, log_id));
            }
            Ok(())
        });
    }
}

fn no_segment(segment: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("segment {segment} is missing"))
}
