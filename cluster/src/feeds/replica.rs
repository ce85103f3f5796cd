//! This node's replicas of shards, as feeds read them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::consensus::{Replicated, UnknownCommand};
use rookery_base::ids::{GroupId, LogIndex};
use rookery_shard::{Effect, Machine, News, Observer, Queued, ShardState, ShardView};
use rookery_storage::messages::MessageStore;
use rookery_storage::retained::Lag;
use tokio::sync::Notify;

use super::pins::Pins;
use super::source::Source;

/// Is told what a replica has applied, see [`Observer::applied`].
pub type OnApplied = Box<dyn FnMut(ShardView, Vec<Effect>) + Send>;

/// The replicas of this node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Sources {
    slots: Arc<Mutex<BTreeMap<GroupId, Slot>>>,
    leftovers: Arc<Notify>,
}

#[derive(Default)]
struct Slot {
    replica: Option<Replica>,
    /// Wakes the shard's dispatcher.
    woken: Arc<Notify>,
    /// The lag of the time in the shard's cell.
    lag: Lag,
}

/// One replica: a state machine for Raft, whose state others can read. Cheap to clone.
#[derive(Clone)]
pub struct Replica {
    /// Lock order: this lock first, then the lock of `source` or of `pins`.
    pub(super) machine: Arc<Mutex<Machine<Watcher>>>,
    pub(super) source: Arc<Source>,
    pub(super) pins: Arc<Mutex<Pins>>,
}

pub(super) struct Watcher {
    source: Arc<Source>,
    on_applied: OnApplied,
    leftovers: Arc<Notify>,
}

impl Sources {
    pub(super) fn set_lag(&self, shards: &[GroupId], lag: Lag) {
        let mut slots = self.slots.lock();
        for shard in shards {
            slots.entry(*shard).or_default().lag = lag;
        }
    }

    pub(super) fn lag(&self, shard: GroupId) -> Lag {
        self.slots.lock().get(&shard).map(|slot| slot.lag).unwrap_or_default()
    }

    /// Adds an empty replica, in place of an earlier one of its shard. See [`Machine::new`] for `seed`.
    pub fn add(&self, shard: GroupId, store: Arc<MessageStore>, seed: u64, on_applied: OnApplied) -> Replica {
        let source = Arc::new(Source::new(store, self.waker(shard)));
        let watcher = Watcher { source: source.clone(), on_applied, leftovers: self.leftovers.clone() };
        let machine = Arc::new(Mutex::new(Machine::new(watcher, seed)));
        let replica = Replica { machine, source, pins: Arc::default() };
        self.slots.lock().entry(shard).or_default().replica.insert(replica).clone()
    }

    /// Removes a replica that has left this node.
    pub fn remove(&self, shard: GroupId) {
        self.slots.lock().entry(shard).or_default().replica = None;
    }

    /// Reads the state of a shard. `None` if this node has no replica of it.
    pub fn read<T>(&self, shard: GroupId, read: impl FnOnce(&ShardState) -> T) -> Option<T> {
        self.replica(shard).map(|replica| replica.read(read))
    }

    /// Resolves when [`ShardState::leftovers`] of a replica has changed since the last call. For one caller.
    pub async fn leftovers_changed(&self) {
        self.leftovers.notified().await;
    }

    /// This node's replica of a shard.
    pub fn replica(&self, shard: GroupId) -> Option<Replica> {
        self.slots.lock().get(&shard)?.replica.clone()
    }

    pub(super) fn waker(&self, shard: GroupId) -> Arc<Notify> {
        self.slots.lock().entry(shard).or_default().woken.clone()
    }
}

impl Replica {
    /// Reads the state, which may be in the middle of an entry. The replica applies nothing in the meantime.
    pub fn read<T>(&self, read: impl FnOnce(&ShardState) -> T) -> T {
        read(self.machine.lock().state())
    }
}

impl Replicated for Replica {
    fn apply(&mut self, index: LogIndex, command: &[u8]) -> Result<Bytes, UnknownCommand> {
        self.machine.lock().apply(index, command)
    }

    fn applied(&mut self, index: LogIndex) {
        self.machine.lock().applied(index);
    }

    fn snapshot(&self) -> Bytes {
        self.machine.lock().snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), UnknownCommand> {
        let mut machine = self.machine.lock();
        self.pins.lock().drop_open();
        machine.restore(snapshot)
    }
}

impl Observer for Watcher {
    fn applied(&mut self, _index: LogIndex, view: ShardView, effects: Vec<Effect>) {
        self.source.set_filters(view.filters.as_ref());
        (self.on_applied)(view, effects);
    }

    fn queued(&mut self, queued: &Queued, state: &ShardState) {
        self.source.store.add_all(queued.by_body());
        self.source.queued(queued, state);
    }

    fn changed(&mut self, news: News) {
        if news.has_leftovers {
            self.leftovers.notify_one();
        }
        self.source.changed(news);
    }

    fn finished(&mut self, bytes: u64) {
        self.source.store.note_finished(bytes);
    }
}
