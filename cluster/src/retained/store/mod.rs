//! A table of retained messages that is also stored on disk, in an append-only file with one writer.
//! `docs/internals/retained.md` has the reasons.
//!
//! Rules:
//! 1. All reads use memory. The file is read once, at the start.
//! 2. The write queue contains topics, not records. The writer takes the topic's current record when its turn comes. So
//!    a topic that changes all the time costs one entry for each sync, and the table's size bounds the queue.
//! 3. A crash can only tear the last batch, which is then cut off. Damage before an undamaged batch is skipped, because
//!    each record is complete in itself. But then the store is not [`Store::sound`], because acknowledged messages may
//!    be lost.
//! 4. After a failed write or sync, the file is not used any more. The whole table is written to a new file, and this
//!    is repeated until it succeeds. Publishes are acknowledged only then.
//! 5. When less than half of the file is still needed, the table is written to a new one, piece by piece.

mod format;
mod open;
mod read;
#[cfg(test)]
mod tests;
mod time;
mod writer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, RwLock};

use self::time::ClusterTime;
pub use self::time::{Meeting, PeerTime};
use self::writer::Writer;
use super::table::EXPIRE_AT_ONCE;
use super::{Bounds, CopyEffect, Record, RetainedFull, Source, Table, Totals};
use crate::clock::{Moment, SharedClock, UnixMillis};
use crate::disk::SharedDisk;
use crate::ids::BrokerId;
use crate::log::LogOpenError;
use crate::quota::Holder;
use crate::rng::SharedRng;

/// Called when everything that was stored so far is on disk.
pub type Durable = Box<dyn FnOnce() + Send>;

/// Deleted brokers that are remembered, because messages of them may still arrive. Fewer brokers are deleted in that
/// time.
const REMOVED: usize = 4096;
/// Pause after a disk error, before the table is written to a new file.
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
    /// A file is rewritten if it is larger than this, and has twice as many bytes as are needed.
    pub compact_least: u64,
    /// The memory that the namespaces share, bytes.
    pub memory: usize,
}

impl StoreConfig {
    /// The settings of a node.
    pub fn new(clock: SharedClock, rng: SharedRng) -> Self {
        Self { clock, rng, by_hand: false, compact_least: 8 << 20, memory: crate::limits::RETAINED_NODE_BYTES }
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

/// Counters since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Messages and tombstones that replaced a topic's record.
    pub taken: u64,
    /// Batches written, each with one sync.
    pub batches: u64,
    /// How often the table was written to a new file.
    pub rewritten: u64,
    /// Writes and syncs that failed.
    pub disk_errors: u64,
    /// Messages that expired.
    pub expired: u64,
    /// Tombstones that were removed.
    pub forgotten: u64,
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
    table: RwLock<Table>,
    /// The limits of brokers that have their own.
    bounds: RwLock<BTreeMap<BrokerId, Bounds>>,
    removed: RwLock<Removed>,
    time: ClusterTime,
    queue: Mutex<Queue>,
    wake: Condvar,
    sound: AtomicBool,
    complete: AtomicBool,
    /// Whether a new file is being written, which has a part of the table already.
    rewriting: AtomicBool,
    peers_refuse: AtomicBool,
    /// The cluster's time when the node last had all messages.
    caught_up: Mutex<Option<UnixMillis>>,
}

/// Brokers that were deleted recently.
#[derive(Default)]
struct Removed {
    all: BTreeSet<BrokerId>,
    in_order: VecDeque<BrokerId>,
}

#[derive(Default)]
struct Queue {
    items: Vec<Item>,
    waiters: Vec<Durable>,
    /// While publishes wait for the disk: when the first of them began to wait, or when the last ones were answered.
    waiting_since: Option<Moment>,
    rewrite: bool,
    closing: bool,
    stats: StoreStats,
}

/// An entry of the write queue.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Item {
    Topic(BrokerId, Arc<str>),
    Removed(BrokerId),
    CaughtUp,
}

impl Store {
    /// Opens the store in `dir`, and reads its file. Creates the directory if it is missing.
    ///
    /// # Errors
    /// `InUse`, or an error of the operating system. Damage is not an error, see [`Store::sound`].
    pub fn open(dir: &Path, disk: SharedDisk, config: StoreConfig) -> Result<Store, LogOpenError> {
        let opened = open::open(dir, &disk, &config)?;
        let shared = Arc::new(Shared {
            clock: config.clock.clone(),
            time: ClusterTime::new(config.clock.clone(), opened.caught_up, opened.table.latest()),
            table: RwLock::new(opened.table),
            bounds: RwLock::default(),
            removed: RwLock::default(),
            queue: Mutex::default(),
            wake: Condvar::new(),
            sound: AtomicBool::new(opened.sound),
            complete: AtomicBool::new(false),
            rewriting: AtomicBool::new(false),
            peers_refuse: AtomicBool::new(false),
            caught_up: Mutex::new(opened.caught_up),
        });
        let by_hand = config.by_hand;
        let writer = Writer::new(dir, disk, config, Arc::clone(&shared), opened.file);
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
                    writer::Turn::Idle => shared.wait(),
                    writer::Turn::Refused => shared.pause(),
                }
            }
        };
        *self.thread.lock() = Some(std::thread::Builder::new().name("retained".into()).spawn(run)?);
        Ok(())
    }

    /// Whether a live peer of version 0.0.1 would now refuse messages of this node, because its wall clock is behind.
    pub fn peers_refuse(&self) -> bool {
        self.shared.peers_refuse.load(Ordering::Acquire)
    }

    /// See [`Store::peers_refuse`].
    pub fn set_peers_refuse(&self, refuse: bool) {
        self.shared.peers_refuse.store(refuse, Ordering::Release);
    }

    /// Sets a broker's limits. Messages that it has already stay. Call this for each existing broker.
    pub fn bound(&self, broker: BrokerId, bounds: Bounds) {
        self.shared.bounds.write().insert(broker, bounds);
    }

    /// See [`Table::assign`]. Call this for each existing broker.
    pub fn assign(&self, broker: BrokerId, namespace: Holder) {
        self.shared.table.write().assign(broker, namespace);
    }

    /// Checks that the broker may store this message.
    ///
    /// # Errors
    /// [`RetainedFull`].
    pub fn room(&self, broker: BrokerId, topic: &str, bytes: usize) -> Result<(), RetainedFull> {
        let bounds = self.shared.bounds.read().get(&broker).copied().unwrap_or_default();
        self.shared.table.read().room(broker, topic, bytes, bounds)
    }

    /// Stores records and calls `post`. No page can be read between the two. Calls `durable` when the records, or later
    /// ones that replaced them, are on disk.
    pub fn take(&self, writes: &[Write], source: Source, durable: Option<Durable>, post: impl FnOnce()) {
        let now = self.shared.clock.now();
        let mut table = self.shared.table.write();
        post();
        let removed = self.shared.removed.read();
        let mut items = Vec::new();
        let mut taken = 0;
        for Write { broker, topic, record } in writes.iter().filter(|write| !removed.all.contains(&write.broker)) {
            self.shared.time.hybrid.fetch_max(record.stamp.time.0, Ordering::AcqRel);
            let forgettable = record.message.is_none() && !table.remembers(*broker, topic, Bounds::default());
            if !forgettable && table.merge(now, *broker, topic, record.clone(), source) {
                taken += 1;
                if table.queue(*broker, topic) {
                    items.push(Item::Topic(*broker, Arc::clone(topic)));
                }
            }
        }
        // The table is still locked. So whoever finds a record in the table finds its topic in the queue.
        self.shared.push(items, durable, taken);
    }

    /// Stores records that were copied from a peer, and gives their effect.
    pub fn copy(&self, writes: &[Write]) -> CopyEffect {
        let effect = {
            let table = self.shared.table.read();
            let removed = |write: &Write| table.removes(write.broker, &write.topic, &write.record);
            let lacking = |write: &&Write| table.lacks(write.broker, &write.topic, &write.record);
            let gained = writes.iter().filter(lacking).map(|write| write.record.stamp.time).min();
            CopyEffect { agrees: !writes.iter().any(removed), gained }
        };
        self.take(writes, Source::Copied, None, || {});
        effect
    }

    /// Deletes the messages of a deleted broker, in memory and on disk. From now on, none is accepted.
    pub fn remove(&self, broker: BrokerId) {
        self.shared.bounds.write().remove(&broker);
        let mut table = self.shared.table.write();
        self.shared.removed.write().add(broker);
        if table.remove(broker) {
            self.shared.push(vec![Item::Removed(broker)], None, 0);
        }
    }

    /// The brokers that have records.
    pub fn brokers(&self) -> Vec<BrokerId> {
        self.shared.table.read().brokers().collect()
    }

    /// To be called regularly. Messages expire, and tombstones that all other members have had since `since` are
    /// removed.
    pub fn tick(&self, since: Option<Moment>) {
        let (now, cluster) = (self.shared.clock.now(), self.cluster_time());
        let mut expired = 0;
        // Publishers wait for this lock, so it is released between the steps.
        loop {
            let some = self.shared.table.write().expire(now, cluster);
            expired += some;
            if some < EXPIRE_AT_ONCE {
                break;
            }
        }
        let forgotten = {
            let mut table = self.shared.table.write();
            // The file that is being written may already contain a message that was deleted later, so the tombstone is
            // still needed.
            let since = since.filter(|_| !self.shared.rewriting.load(Ordering::Acquire));
            table.forget_tombstones(since, now, cluster)
        };
        let mut queue = self.shared.queue.lock();
        queue.stats.expired += expired as u64;
        queue.stats.forgotten += forgotten as u64;
    }

    /// Whether the file contains everything that this node ever acknowledged. False if it was damaged, and until the
    /// node has caught up with the others for the first time.
    pub fn sound(&self) -> bool {
        self.shared.sound.load(Ordering::Acquire)
    }

    /// The node now has all retained messages. Call this again from time to time.
    pub fn caught_up(&self) {
        if !self.shared.complete.swap(true, Ordering::AcqRel) && !self.sound() {
            self.shared.queue.lock().rewrite = true;
        }
        self.shared.sound.store(true, Ordering::Release);
        self.shared.time.serve();
        *self.shared.caught_up.lock() = Some(self.cluster_time());
        self.shared.push(vec![Item::CaughtUp], None, 0);
    }

    /// Whether the node has caught up since its start.
    pub fn complete(&self) -> bool {
        self.shared.complete.load(Ordering::Acquire)
    }

    /// Size of the table.
    pub fn totals(&self) -> Totals {
        self.shared.table.read().totals()
    }

    /// Size of one broker's part.
    pub fn totals_of(&self, broker: BrokerId) -> Totals {
        self.shared.table.read().totals_of(broker)
    }

    /// For how long publishes, here or on other nodes, have been waiting for this disk. `None` if none waits.
    pub fn disk_wait(&self) -> Option<Duration> {
        let since = self.shared.queue.lock().waiting_since?;
        Some(self.shared.clock.now().since(since))
    }

    /// Counters since the store was opened.
    pub fn stats(&self) -> StoreStats {
        self.shared.queue.lock().stats
    }

    /// Does one piece of work, if the store has no thread (`by_hand`). False if there was nothing to do, or the disk
    /// failed.
    pub fn turn(&self) -> bool {
        self.writer.lock().as_mut().is_some_and(|writer| matches!(writer.turn(), writer::Turn::Worked))
    }

    /// Writes the queue to disk if possible, ends the thread, and releases the directory.
    pub fn close(&self) {
        self.shared.queue.lock().closing = true;
        self.shared.wake.notify_all();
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
    fn push(&self, items: Vec<Item>, durable: Option<Durable>, taken: u64) {
        let mut queue = self.queue.lock();
        queue.stats.taken += taken;
        queue.items.extend(items);
        if durable.is_some() {
            queue.waiting_since.get_or_insert_with(|| self.clock.now());
        }
        queue.waiters.extend(durable);
        drop(queue);
        self.wake.notify_one();
    }

    fn wait(&self) {
        let mut queue = self.queue.lock();
        while queue.items.is_empty() && queue.waiters.is_empty() && !queue.rewrite && !queue.closing {
            self.wake.wait(&mut queue);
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
