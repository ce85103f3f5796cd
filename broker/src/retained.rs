//! Connects a worker to the node's store of retained messages.
//!
//! Writing to the store and posting the same publishes to the other workers is one atomic operation ([`Store::take`]).
//! So the mailbox has a page after all publishes that are in the page. Newer publishes may overtake a page that is read
//! from disk, and this worker's own ones do not go through the mailbox. So when the page is handled, it is compared with
//! the store again.

use std::fmt;
use std::sync::Arc;
use std::task::Poll;

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::{Holder, Replicas};
use rookery_storage::retained::store::{Durable, Store, Unstored, Write};
use rookery_storage::retained::{Cursor, Page, Pages, Record, Source, Time};

use super::Services;
use super::core::{Batch, ConnKey, Effect, Input, Retaining, Unkept};
use super::mailbox::Mail;
use super::worker::{Shared, WorkerConfig};

/// The store, as the core uses it.
pub(super) struct Keeper {
    store: Store,
    services: Arc<dyn Services>,
    unstored: Mutex<Unstored>,
}

impl Keeper {
    pub(super) fn of(config: &WorkerConfig) -> Option<Self> {
        let store = config.services.store()?;
        Some(Self { store, services: config.services.clone(), unstored: Mutex::default() })
    }
}

impl fmt::Debug for Keeper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper").finish_non_exhaustive()
    }
}

impl Retaining for Keeper {
    fn replicas(&self) -> Arc<Replicas> {
        self.services.replicas()
    }

    fn time(&self) -> Time {
        self.store.next_time()
    }

    fn admit(&self, broker: BrokerId, topic: &str, bytes: Option<&[u8]>) -> Result<(Time, UnixMillis), Unkept> {
        if let Some(bytes) = bytes {
            self.store.room(broker, topic, bytes, &self.unstored)?;
        }
        Ok((self.store.next_time(), self.store.cluster_time()))
    }

    fn flushed(&self) {
        *self.unstored.lock() = Unstored::default();
    }

    fn may_match(&self, broker: BrokerId, filter: &str) -> bool {
        self.store.may_match(broker, filter)
    }

    fn record(&self, broker: BrokerId, topic: &str) -> Poll<Option<Record>> {
        self.store.poll_record(broker, topic)
    }
}

impl Shared {
    /// Sends the batches for the store, each with the preceding batches for other workers. Returns the other effects.
    pub(super) fn keep_retained(&self, effects: Vec<Effect>) -> Vec<Effect> {
        let to_store = |effect: &Effect| matches!(effect, Effect::Send { to: Holder::Store, .. });
        if !effects.iter().any(to_store) {
            return effects;
        }
        let (mut siblings, mut others) = (Vec::new(), Vec::new());
        for effect in effects {
            match effect {
                Effect::Send { to: Holder::Store, batch } => self.keep_batch(std::mem::take(&mut siblings), batch),
                Effect::Send { to: Holder::Worker(_), .. } => siblings.push(effect),
                other => others.push(other),
            }
        }
        siblings.append(&mut others);
        siblings
    }

    /// Sends a batch to the store. `siblings`: batches for other workers, which are posted in the same atomic
    /// operation.
    pub(super) fn keep_batch(&self, siblings: Vec<Effect>, batch: Batch) {
        let post = || siblings.into_iter().for_each(|effect| self.perform_one(effect));
        let Some(store) = self.config.services.store() else { return post() };
        let node = self.config.incarnation.node;
        let writes = batch.runs.iter().flat_map(|run| {
            let broker = run.broker;
            run.records(node).map(move |(topic, record)| Write { broker, topic, record })
        });
        let writes: Vec<Write> = writes.collect();
        let durable = batch.runs.iter().flat_map(|run| &run.retained).any(|retained| retained.durable);
        let (through, waits) = (batch.seq, self.storing.get());
        // Batches are accepted in order. A batch with only QoS 0 need not be on disk, but has to wait for earlier
        // batches.
        if !durable && waits == 0 && !store.is_backlogged() {
            store.take(&writes, Source::Published, None, post);
            return self.mailbox().post(Mail::Stored { batches: 0, through });
        }
        self.storing.set(waits + 1);
        let mailbox = self.mailbox();
        let tell: Durable = Box::new(move || mailbox.post(Mail::Stored { batches: 1, through }));
        store.take(&writes, Source::Published, Some(tell), post);
    }

    /// The store has accepted all batches up to `through`.
    pub(super) fn stored(&self, batches: usize, through: u64) {
        self.storing.set(self.storing.get() - batches);
        self.step(Input::Accepted { from: Holder::Store, through });
    }

    pub(super) fn read_retained(
        &self,
        conn: ConnKey,
        broker: BrokerId,
        filter: Arc<str>,
        after: Option<Cursor>,
        most: Pages,
    ) {
        let mailbox = self.mailbox();
        let Some(store) = self.config.services.store() else { return };
        let wanted = Arc::clone(&filter);
        store.page(broker, &wanted, after, most, move |page| {
            mailbox.post(Mail::Retained { conn, broker, filter, page })
        });
    }

    pub(super) fn on_retained(&self, conn: ConnKey, broker: BrokerId, filter: &str, mut page: Page) {
        // Writes this worker's latest publishes to the store, so that the page can be updated.
        self.flush();
        if let Some(store) = self.config.services.store() {
            store.renew(broker, &mut page);
        }
        self.step(Input::Retained { conn, filter, page });
    }
}
