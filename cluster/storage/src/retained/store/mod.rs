//! The retained messages of a node: an append-only file with one writer, and its index in memory.
//! `docs/internals/retained.md` has the reasons.
//!
//! Rules:
//! 1. Nobody holds a lock of the table or of a queue while using the disk, or while walking over all records.
//! 2. A message stays in memory until it is on disk. After that, it is read from the cache or from the file.
//! 3. A crash can only tear the last batch, which is then cut off. Damage before an undamaged batch is skipped, because
//!    each record is complete in itself. But then the store is not [`Store::sound`], because acknowledged messages may
//!    be lost.
//! 4. After a failed sync, nothing is appended to the file any more. All records are copied to a new file, and this is
//!    repeated until it succeeds. Publishes are acknowledged only then.
//! 5. When less than half of the file is still needed, the records are copied to a new one, piece by piece. On a
//!    disk that runs low, that happens as soon as a fifth is obsolete.
//! 6. The index file only makes a start faster. The file of records is complete without it.

mod copies;
mod file;
mod format;
mod index;
mod lag_file;
mod open;
mod read;
mod readers;
mod stats;
#[cfg(test)]
mod tests;
mod time;
mod version_file;
mod writer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, RwLock, RwLockWriteGuard};
use rookery_base::clock::{Moment, SharedClock, UnixMillis};
use rookery_base::disk::{DiskFile, SharedDisk};
use rookery_base::ids::BrokerId;
use rookery_base::limits;
use rookery_base::quota::Holder;
use rookery_base::rng::SharedRng;
use tokio::sync::{oneshot, watch};

use self::copies::Copies;
pub use self::copies::ImportError;
use self::readers::Readers;
pub use self::stats::StoreStats;
use self::time::ClusterTime;
pub use self::time::{Meeting, PeerTime};
use self::version_file::Versions;
use self::writer::{FileState, Writer};
pub use super::table::unstored::Unstored;
use super::table::{CHANGES_AT_ONCE, Topics};
use super::{AnonymousLimit, Bounds, CopyEffect, Lag, Record, RetainedFull, Source, Table, Totals};
use crate::log::LogOpenError;

/// Called when everything that was stored so far is on disk.
pub type Durable = Box<dyn FnOnce() + Send>;

/// Deleted brokers that are remembered, because messages of them may still arrive. Fewer brokers are deleted in that
/// time.
const REMOVED: usize = 4096;
/// See [`Store::written`].
const WRITTEN_STEP: u64 = 1 << 20;
/// Pause after a disk error.
const RETRY: Duration = Duration::from_millis(500);

/// Settings of a store.
#[derive(Clone)]
pub struct StoreConfig {
    /// The clock.
    pub clock: SharedClock,
    /// Makes the salts of the files.
    pub rng: SharedRng,
    /// Starts no thread; the caller uses [`Store::turn`] instead. For tests.
    pub by_hand: bool,
    /// A file is rewritten if it is larger than this, and has twice as many bytes as are needed. It also grows by at
    /// least this much between two index files.
    pub compact_least: u64,
    /// The least time between two rounds of writes for which nobody waits. Each round costs a sync.
    pub linger: Duration,
    /// The memory that the namespaces share for the index, bytes. Their space on disk follows from it.
    pub memory: usize,
    /// The size of the cache of messages, bytes.
    pub cache: usize,
    /// See [`Store::borrowed_disk`]. Stores on the same disk share it.
    pub borrowed_disk: Arc<AtomicU64>,
}

impl StoreConfig {
    /// The settings of a node.
    pub fn new(clock: SharedClock, rng: SharedRng) -> Self {
        Self {
            clock,
            rng,
            by_hand: false,
            compact_least: 8 << 20,
            linger: Duration::from_secs(2),
            memory: limits::RETAINED_NODE_BYTES,
            cache: limits::RETAINED_CACHE_BYTES,
            borrowed_disk: Arc::default(),
        }
    }
}

/// A record to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The broker.
    pub broker: BrokerId,
    /// The topic.
    pub topic: Arc<str>,
    /// The record.
    pub record: Record,
}

/// The retained messages of this node. Cheap to clone. Close it with [`Store::close`].
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
    writer: Arc<Mutex<Option<Writer>>>,
    thread: Arc<Mutex<Option<JoinHandle<()>>>>,
}

struct Shared {
    clock: SharedClock,
    disk: SharedDisk,
    dir: PathBuf,
    copies: RwLock<Copies>,
    table: RwLock<Table>,
    /// The file of the table's generation. Lock the table first.
    file: Mutex<Option<Arc<dyn DiskFile>>>,
    readers: Readers,
    /// The limits of brokers that have their own.
    bounds: RwLock<BTreeMap<BrokerId, Bounds>>,
    removed: RwLock<Removed>,
    time: ClusterTime,
    queue: Mutex<Queue>,
    wake: Condvar,
    /// See [`Store::written`].
    written: watch::Sender<u64>,
    /// See [`Store::set_spare_disk`].
    spare_disk: AtomicU64,
    /// See [`Store::set_anonymous_limits_of_peers`].
    limits_of_peers: RwLock<BTreeMap<BrokerId, AnonymousLimit>>,
    /// See [`Table::awaits_rewrite`]. It is changed with the table locked.
    is_rewrite_awaited: AtomicBool,
    /// See [`Store::borrowed_disk`].
    borrowed_disk: Arc<AtomicU64>,
    sound: AtomicBool,
    complete: AtomicBool,
    /// The cluster's time when the node last had all messages.
    caught_up: Mutex<Option<UnixMillis>>,
}

/// Brokers that were deleted recently, or belong to another cell.
#[derive(Default)]
struct Removed {
    all: BTreeSet<BrokerId>,
    in_order: VecDeque<BrokerId>,
}

/// Work and news for the writer, besides the table's unwritten records. Whoever locks both locks the table first.
#[derive(Default)]
struct Queue {
    has_news: bool,
    removed: Vec<BrokerId>,
    /// The versions of all copies, if they have changed.
    versions: Option<Versions>,
    caught_up: Option<UnixMillis>,
    /// The node has caught up, but what it has copied may not be on disk yet.
    has_unwritten_copies: bool,
    /// A lag behind this node's wall clock that is not on disk yet.
    lag: Option<Lag>,
    /// Records whose memory the writer is to free.
    garbage: Vec<Arc<Topics>>,
    waiters: Vec<Durable>,
    /// While publishes wait for the disk: when the first of them began to wait, or when the last ones were answered.
    waiting_since: Option<Moment>,
    /// A reader has found damage.
    damaged: bool,
    /// When one last did, unless the node has compared its messages with all members since.
    lost_at: Option<Moment>,
    /// The table has set records aside that are in the file.
    outdated: bool,
    closing: bool,
    stats: StoreStats,
}

impl Store {
    /// Opens the store in `dir`, and reads its index. Creates the directory if it is missing.
    ///
    /// # Errors
    /// `InUse`, or an error of the operating system. Damage is not an error, see [`Store::sound`].
    pub fn open(dir: &Path, disk: SharedDisk, config: StoreConfig) -> Result<Store, LogOpenError> {
        let (folder, opened) = open::open(dir, disk, &config)?;
        let file = FileState::of(&opened);
        let unread = |source| LogOpenError::Io { path: dir.to_path_buf(), source };
        let lag = lag_file::read(&folder).map_err(unread)?;
        let copies = Copies::new(version_file::read(&folder).map_err(unread)?, &opened.table);
        let shared = Arc::new(Shared {
            disk: folder.disk.clone(),
            dir: dir.to_owned(),
            copies: RwLock::new(copies),
            clock: config.clock.clone(),
            time: ClusterTime::new(config.clock.clone(), opened.caught_up, lag, opened.table.latest()),
            table: RwLock::new(opened.table),
            file: Mutex::new(opened.current.map(|current| current.file)),
            readers: Readers::new(config.by_hand),
            bounds: RwLock::default(),
            removed: RwLock::default(),
            queue: Mutex::default(),
            wake: Condvar::new(),
            written: watch::Sender::new(0),
            spare_disk: AtomicU64::new(u64::MAX),
            limits_of_peers: RwLock::default(),
            is_rewrite_awaited: AtomicBool::new(false),
            borrowed_disk: config.borrowed_disk.clone(),
            sound: AtomicBool::new(opened.caught_up.is_some() && !opened.damaged),
            complete: AtomicBool::new(false),
            caught_up: Mutex::new(opened.caught_up),
        });
        let by_hand = config.by_hand;
        let writer = Writer::new(folder, file, config, Arc::clone(&shared));
        let store = Store { shared, writer: Arc::new(Mutex::new(Some(writer))), thread: Arc::default() };
        if !by_hand {
            store.start().map_err(|e| LogOpenError::Io { path: dir.to_path_buf(), source: e })?;
        }
        Ok(store)
    }

    fn start(&self) -> io::Result<()> {
        let (shared, writer) = (Arc::clone(&self.shared), self.writer.lock().take());
        let Some(mut writer) = writer else { return Ok(()) };
        let run = move || {
            while !writer.finished() {
                match writer.turn() {
                    writer::Turn::Worked => {}
                    writer::Turn::Idle => shared.wait(writer.lingers_until()),
                    writer::Turn::Refused => shared.pause(),
                }
            }
        };
        *self.thread.lock() = Some(rookery_base::threads::spawn("retained", run)?);
        Ok(())
    }

    /// Sets a broker's limits. Messages that it has already stay. Call this for each existing broker.
    pub fn bound(&self, broker: BrokerId, bounds: Bounds) {
        self.shared.bounds.write().insert(broker, bounds);
    }

    /// See [`Table::assign`]. Call this for each existing broker.
    pub fn assign(&self, broker: BrokerId, namespace: Holder) {
        self.shared.table.write().assign(broker, namespace);
    }

    /// Sets how many bytes the disk has free above its low watermark.
    pub fn set_spare_disk(&self, bytes: u64) {
        self.shared.spare_disk.store(bytes, Ordering::Relaxed);
        let table = self.shared.table.read();
        let is_awaited = table.awaits_rewrite(bytes);
        self.shared.is_rewrite_awaited.store(is_awaited, Ordering::Relaxed);
        // Refused publishes do not wake the writer.
        if is_awaited {
            self.shared.tell(|_| {});
        }
    }

    /// Whether messages may be refused because of that number.
    pub fn is_disk_short(&self) -> bool {
        self.shared.table.read().is_disk_short(self.shared.spare_disk.load(Ordering::Relaxed))
    }

    /// The limits that anonymous clients have reached because of that number.
    pub fn anonymous_limits(&self) -> BTreeMap<BrokerId, AnonymousLimit> {
        self.shared.table.read().anonymous_limits(self.shared.spare_disk.load(Ordering::Relaxed))
    }

    /// Sets the limits that they have reached on other nodes. Those apply here too, because every node stores every message.
    pub fn set_anonymous_limits_of_peers(&self, limits: BTreeMap<BrokerId, AnonymousLimit>) {
        *self.shared.limits_of_peers.write() = limits;
    }

    /// The bytes that running compactions take on disk. At least as many are freed when they end.
    pub fn borrowed_disk(&self) -> u64 {
        self.shared.borrowed_disk.load(Ordering::Relaxed)
    }

    /// Checks that the broker may store this message. Its first bytes are the encoded [`Publisher`](super::Publisher).
    /// Under a ceiling, the caller's `unstored` messages count too, and this one is added to them.
    ///
    /// # Errors
    /// [`RetainedFull`].
    pub fn room(
        &self,
        broker: BrokerId,
        topic: &str,
        message: &[u8],
        unstored: &Mutex<Unstored>,
    ) -> Result<(), RetainedFull> {
        let bounds = self.shared.bounds.read().get(&broker).copied().unwrap_or_default();
        let table = self.shared.table.read();
        let room = |bounds| table.room(broker, topic, message.len(), bounds);
        // Far from the limits, the publisher does not matter.
        room(Bounds { leaves_reserve: true, ..bounds }).or_else(|_| room(table.bounds_for(broker, message, bounds)))?;
        table.room_on_disk(broker, topic, message, || {
            let own = table.anonymous_limit(broker, self.shared.spare_disk.load(Ordering::Relaxed));
            own.max(self.shared.limits_of_peers.read().get(&broker).copied())
        })?;
        if bounds.messages_ceiling.min(bounds.bytes_ceiling) < usize::MAX {
            unstored.lock().add(&table, broker, topic, message.len(), bounds)?;
        }
        Ok(())
    }

    /// Stores records and calls `post`. No page can be read between the two. Calls `durable` when the records, or later
    /// ones that replaced them, are on disk.
    pub fn take(&self, writes: &[Write], source: Source, durable: Option<Durable>, post: impl FnOnce()) {
        let now = self.shared.clock.now();
        let mut table = self.shared.table.write();
        post();
        let removed = self.shared.removed.read();
        let mut taken = 0;
        for Write { broker, topic, record } in writes.iter().filter(|write| !removed.all.contains(&write.broker)) {
            self.shared.time.hybrid.fetch_max(record.stamp.time.0, Ordering::AcqRel);
            let forgettable = record.message.is_none() && !table.remembers(*broker, topic, Bounds::default());
            if !forgettable && table.merge(now, *broker, topic, record.clone(), source) {
                taken += 1;
            }
        }
        drop((removed, table));
        self.shared.tell(|queue| {
            queue.stats.taken += taken;
            if let Some(durable) = durable {
                queue.waiting_since.get_or_insert(now);
                queue.waiters.push(durable);
            }
        });
    }

    /// Whether so much waits for the disk that whoever brings more must wait until it is written, even at QoS 0.
    pub fn is_backlogged(&self) -> bool {
        self.shared.table.read().backlog() > limits::RETAINED_BACKLOG_BYTES
    }

    /// Calls `durable` when everything that was stored so far is on disk.
    pub fn when_written(&self, durable: impl FnOnce() + Send + 'static) {
        self.take(&[], Source::Copied, Some(Box::new(durable)), || {});
    }

    /// Waits until everything that was stored so far is on disk.
    ///
    /// # Errors
    /// The store was closed before.
    pub async fn flush(&self) -> io::Result<()> {
        let (done, written) = oneshot::channel();
        self.when_written(move || _ = done.send(()));
        written.await.map_err(|_| io::Error::other("the store is closed"))
    }

    /// Stores records that were copied from a peer, and gives their effect.
    pub fn copy(&self, writes: &[Write]) -> CopyEffect {
        let mut effect = CopyEffect::NONE;
        for some in writes.chunks(CHANGES_AT_ONCE) {
            let table = self.shared.table.read();
            let effects = some.iter().map(|write| table.effect_of(write.broker, &write.topic, &write.record));
            effect = effects.fold(effect, CopyEffect::and);
            drop(table);
            // An old message loses its tombstone as soon as it expires, so nodes could hand it back and forth for ever.
            let (mut some, now) = (some.to_vec(), self.shared_time());
            let expired = some.iter_mut().filter(|write| now.is_some_and(|now| write.record.gone(now)));
            expired.for_each(|write| write.record.message = None);
            self.take(&some, Source::Copied, None, || {});
        }
        effect
    }

    /// The brokers that have records.
    pub fn brokers(&self) -> Vec<BrokerId> {
        self.shared.table.read().brokers(BrokerId(0)).collect()
    }

    /// To be called regularly. Messages expire, and tombstones that all other members have had since `since` are
    /// removed.
    pub fn tick(&self, since: Option<Moment>) {
        let (now, cluster) = (self.shared.clock.now(), self.cluster_time());
        let expired = self.shared.in_steps(|table| table.expire(now, cluster));
        let forgotten = self.shared.in_steps(|table| table.forget_tombstones(since, now, cluster));
        let mut queue = self.shared.queue.lock();
        queue.stats.expired += expired;
        queue.stats.forgotten += forgotten;
        queue.lost_at.take_if(|at| Some(*at) < since);
    }

    /// Whether a message was found damaged a short while ago, and a peer's copy may still come.
    pub fn awaits_repair(&self) -> bool {
        let lost_at = self.shared.queue.lock().lost_at;
        lost_at.is_some_and(|at| self.shared.clock.now().since(at) < limits::RETAINED_REPAIR_WAIT)
    }

    /// Whether the file contains everything that this node ever acknowledged. False if it was damaged, and until the
    /// node has caught up with the others for the first time.
    pub fn sound(&self) -> bool {
        self.shared.sound.load(Ordering::Acquire)
    }

    /// The node now has all retained messages. Call this again from time to time.
    pub fn caught_up(&self) {
        self.shared.time.serve();
        let now = Some(self.cluster_time());
        *self.shared.caught_up.lock() = now;
        self.shared.tell(|queue| {
            queue.has_unwritten_copies |= !self.shared.complete.swap(true, Ordering::AcqRel);
            if queue.lost_at.is_none() {
                self.shared.sound.store(true, Ordering::Release);
                queue.caught_up = now;
            }
        });
    }

    /// Whether the node has caught up since its start.
    pub fn complete(&self) -> bool {
        self.shared.complete.load(Ordering::Acquire)
    }

    /// Whether the node has caught up, and its disk has every acknowledged message.
    pub fn has_all_on_disk(&self) -> bool {
        let queue = self.shared.queue.lock();
        self.complete() && self.sound() && !queue.has_unwritten_copies
    }

    /// Size of the table.
    pub fn totals(&self) -> Totals {
        self.shared.table.read().totals()
    }

    /// Size of one broker's part.
    pub fn totals_of(&self, broker: BrokerId) -> Totals {
        self.shared.table.read().totals_of(broker)
    }

    /// See [`Table::short_of_memory`].
    pub fn short_of_memory(&self) -> Option<BrokerId> {
        self.shared.table.read().short_of_memory()
    }

    /// For how long publishes, here or on other nodes, have been waiting for this disk. `None` if none waits.
    pub fn disk_wait(&self) -> Option<Duration> {
        let since = self.shared.queue.lock().waiting_since?;
        Some(self.shared.clock.now().since(since))
    }

    /// The bytes of changes that were written since the store was opened. The receiver is woken once for each MiB.
    pub fn written(&self) -> watch::Receiver<u64> {
        self.shared.written.subscribe()
    }

    /// Counters since the store was opened.
    pub fn stats(&self) -> StoreStats {
        self.shared.queue.lock().stats
    }

    /// Does one piece of work, if the store has no thread (`by_hand`). False if there was nothing to do, or the disk
    /// failed.
    pub fn turn(&self) -> bool {
        let reads = std::iter::from_fn(|| self.shared.readers.pop()).map(|read| read(Some(&self.shared))).count();
        self.writer.lock().as_mut().is_some_and(|writer| matches!(writer.turn(), writer::Turn::Worked)) || reads > 0
    }

    /// Writes the queue to disk if possible, ends the thread, and releases the directory.
    pub fn close(&self) {
        self.shared.readers.close();
        self.record_lag();
        self.shared.tell(|queue| queue.closing = true);
        if let Some(thread) = self.thread.lock().take() {
            // The thread only panics if a caller's callback does. There is nothing left to do here.
            let _ = thread.join();
        }
        if let Some(mut writer) = self.writer.lock().take() {
            while !writer.finished() && matches!(writer.turn(), writer::Turn::Worked) {}
        }
    }
}

impl Removed {
    fn forget(&mut self, broker: BrokerId) {
        if self.all.remove(&broker) {
            self.in_order.retain(|it| *it != broker);
        }
    }

    fn add(&mut self, broker: BrokerId) {
        if !self.all.insert(broker) {
            return;
        }
        self.in_order.push_back(broker);
        if self.in_order.len() > REMOVED
            && let Some(oldest) = self.in_order.pop_front()
        {
            self.all.remove(&oldest);
        }
    }
}

impl Shared {
    /// Changes the queue, and wakes the writer.
    fn tell(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.queue.lock();
        change(&mut queue);
        queue.has_news = true;
        drop(queue);
        self.wake.notify_one();
    }

    fn count_written(&self, bytes: u64) {
        self.written.send_if_modified(|written| {
            let before = std::mem::replace(written, *written + bytes);
            before / WRITTEN_STEP != *written / WRITTEN_STEP
        });
    }

    /// Repeats `step` until it changes no record, and gives the number of changes. Publishers get the lock in between.
    fn in_steps(&self, step: impl Fn(&mut Table) -> usize) -> u64 {
        let (mut table, mut all) = (self.table.write(), 0);
        while let changes @ 1.. = step(&mut table) {
            all += changes as u64;
            RwLockWriteGuard::bump(&mut table);
        }
        all
    }

    /// Waits for news, but not beyond `until`. It may return early.
    fn wait(&self, until: Option<Moment>) {
        let mut queue = self.queue.lock();
        if queue.has_news || queue.closing {
            return;
        }
        match until {
            Some(until) => _ = self.wake.wait_for(&mut queue, until.since(self.clock.now())),
            None => self.wake.wait(&mut queue),
        }
    }

    /// Pauses after a disk error.
    fn pause(&self) {
        let mut queue = self.queue.lock();
        if !queue.closing {
            self.wake.wait_for(&mut queue, RETRY);
        }
    }
}
