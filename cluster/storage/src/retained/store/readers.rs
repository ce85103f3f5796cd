//! The threads that read messages for workers, which must not wait for a disk. Brokers take turns.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rookery_base::ids::BrokerId;
use rookery_base::limits;
use rookery_base::quota::{Holder, Ledger, Limits};

use super::Shared;

/// Most threads. Each starts when it is first needed.
const THREADS: usize = 2;

/// Gets the store, or `None` if the read is refused.
pub(super) type Read = Box<dyn FnOnce(Option<&Shared>) + Send>;

pub(super) struct Readers {
    waiting: Mutex<Waiting>,
    wake: Condvar,
}

struct Waiting {
    reads: BTreeMap<BrokerId, VecDeque<(Holder, Read)>>,
    /// The brokers that have reads, in the order of their turns.
    turns: VecDeque<BrokerId>,
    ledger: Ledger,
    /// Threads that may still be started.
    unstarted: usize,
    closed: bool,
}

impl Waiting {
    /// Gives the read back if the namespace has its share.
    fn push(&mut self, broker: BrokerId, namespace: Holder, read: Read) -> Result<(), Read> {
        if self.closed || self.ledger.check(&namespace, 1).is_err() {
            return Err(read);
        }
        self.ledger.add(&namespace, 1);
        let reads = self.reads.entry(broker).or_default();
        if reads.is_empty() {
            self.turns.push_back(broker);
        }
        reads.push_back((namespace, read));
        Ok(())
    }

    fn pop(&mut self) -> Option<Read> {
        let broker = self.turns.pop_front()?;
        let reads = self.reads.get_mut(&broker)?;
        let (namespace, read) = reads.pop_front()?;
        if reads.is_empty() {
            self.reads.remove(&broker);
        } else {
            self.turns.push_back(broker);
        }
        self.ledger.subtract(&namespace, 1);
        Some(read)
    }
}

impl Readers {
    pub fn new(by_hand: bool) -> Self {
        let ledger = Ledger::new(Limits { node: limits::RETAINED_READS as u64, ..Limits::NONE });
        let unstarted = if by_hand { 0 } else { THREADS };
        let waiting = Waiting { reads: BTreeMap::new(), turns: VecDeque::new(), ledger, unstarted, closed: false };
        Self { waiting: Mutex::new(waiting), wake: Condvar::new() }
    }

    pub fn pop(&self) -> Option<Read> {
        self.waiting.lock().pop()
    }

    /// The threads end after their current read. Nobody waits for that, because the disk may hang.
    pub fn close(&self) {
        self.waiting.lock().closed = true;
        self.wake.notify_all();
        std::iter::from_fn(|| self.pop()).for_each(|read| read(None));
    }
}

impl Shared {
    pub(super) fn read_later(self: &Arc<Self>, broker: BrokerId, read: Read) {
        let namespace = self.table.read().namespace(broker);
        let mut waiting = self.readers.waiting.lock();
        if let Err(read) = waiting.push(broker, namespace, read) {
            drop(waiting);
            self.queue.lock().stats.reads_delayed += 1;
            return read(None);
        }
        if !self.readers.wake.notify_one() && waiting.unstarted > 0 {
            let shared = Arc::clone(self);
            match rookery_base::threads::spawn("retained-read", move || shared.serve_reads()) {
                Ok(_) => waiting.unstarted -= 1,
                Err(error) => {
                    tracing::error!(%error, "cannot start a thread to read retained messages; subscribers wait")
                }
            }
        }
    }

    fn serve_reads(&self) {
        let mut waiting = self.readers.waiting.lock();
        while !waiting.closed {
            match waiting.pop() {
                Some(read) => MutexGuard::unlocked(&mut waiting, || read(Some(self))),
                None => self.readers.wake.wait(&mut waiting),
            }
        }
    }
}
