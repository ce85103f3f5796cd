//! The logs of a node: one for each ingest for which it has accepted something.
//!
//! Each log has a thread that writes (`writer`) and a task that delivers (`delivery`). They meet in `state`. `files`
//! has the names on the disk, `copies` what the node keeps for other nodes, and `quotas` what tenants share.
//! `trial` tries destinations while there is nothing to deliver, and `deleted` discards what cannot be delivered.
//!
//! No key is used for two segments: a log never appends to a segment of an earlier run, and each run has a new epoch.

mod backlog;
mod copies;
mod deleted;
mod delivery;
mod files;
mod one;
mod quotas;
pub mod rebuild;
mod state;
mod trial;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::disk::SharedDisk;
use rookery_base::headroom::Headroom;
use rookery_base::ids::{Incarnation, IngestId, NodeId};
use rookery_base::quota::Holder;
use rookery_base::rng::SharedRng;
use rookery_base::threads::LazyHandle;
use rookery_metadata::{Ingest, Undelivered};
use rookery_proto::ingest::{CopyRequest, Progress, SegmentName};

pub use self::backlog::has_frames;
pub use self::deleted::Deleted;
use self::files::{Files, Found};
pub use self::one::{Log, Refused, Request};
pub use self::quotas::Memory;
use self::quotas::Quotas;
use crate::store::Store;

/// The pause between two checks whether a log has stopped.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The rest of the node, as its logs see it.
pub trait Node: Send + Sync + 'static {
    /// The current record of an ingest. `None`: it was deleted.
    fn ingest(&self, id: IngestId) -> Option<Arc<Ingest>>;
    /// The namespace of an ingest, as quotas count it.
    fn namespace(&self, ingest: &Ingest) -> Holder;
    /// The destination of an ingest, or why it cannot be used. May read files.
    fn store(&self, ingest: &Ingest) -> Result<Arc<dyn Store>, String>;
    /// Free bytes on the disk of the logs, beyond its reserve.
    fn spare_bytes(&self) -> u64;
    /// Whether frames need a copy on a second node, even without the setting `replicated`.
    fn requires_copies(&self, ingest: &Ingest) -> bool;
    /// The live peers, with the preferred holder of copies first.
    fn others(&self) -> Vec<NodeId>;
    /// Whether a node was removed from the cluster for good.
    fn was_removed(&self, node: NodeId) -> bool;
    /// Has another node call [`Logs::copy`]. Ends within a time limit.
    fn copy(&self, to: NodeId, request: CopyRequest) -> BoxFuture<'static, Result<(), String>>;
    /// Has another node call [`Logs::release`], if it can be reached. Ends within a time limit.
    fn release(&self, to: NodeId, through: SegmentName) -> BoxFuture<'static, ()>;
}

/// Whether a second node must have each frame before it is acknowledged.
fn is_replicated(node: &dyn Node, ingest: &Ingest) -> bool {
    ingest.settings.replicated || node.requires_copies(ingest)
}

/// What the logs are started with.
pub struct Parts {
    /// The rest of the node.
    pub node: Arc<dyn Node>,
    /// This run of the node.
    pub incarnation: Incarnation,
    /// The first part of all keys after the prefix.
    pub region: String,
    /// The folder of the logs. It is created with the first frame.
    pub folder: PathBuf,
    /// Bytes that one log may have before it is full.
    pub backlog_bytes: u64,
    /// The memory of all logs.
    pub memory: Memory,
    /// The memory for conversions that need more.
    pub headroom: Headroom,
    /// The disk.
    pub disk: SharedDisk,
    /// The clock.
    pub clock: SharedClock,
    /// The source of random bytes.
    pub rng: SharedRng,
    /// Runs the deliveries. They end with it.
    pub runtime: LazyHandle,
}

/// What all logs of a node use.
struct Shared {
    parts: Parts,
    files: Files,
    quotas: Quotas,
    /// The logs whose callers wait for room. Any other log may make it.
    await_room: Mutex<BTreeMap<IngestId, Weak<Log>>>,
    /// See [`Logs::set_emptying`].
    is_emptying: AtomicBool,
    /// See [`Logs::take_short_of_memory`]. With the bytes that its requests held.
    short_of_memory: Mutex<Option<(u64, IngestId)>>,
    /// The logs of earlier runs that could not be opened. `None` if they could not even be listed.
    unread: Mutex<Option<Vec<Undelivered>>>,
}

/// The logs of a node.
pub struct Logs {
    shared: Arc<Shared>,
    /// `None` once the node stops.
    all: Mutex<Option<BTreeMap<IngestId, Arc<Log>>>>,
}

impl Logs {
    /// Goes on delivering what earlier runs have left on the disk. Blocks while it reads their open segments.
    pub fn start(parts: Parts) -> Self {
        let files = Files::new(parts.disk.clone(), parts.folder.clone());
        let quotas = Quotas::new(parts.backlog_bytes, parts.memory, parts.headroom.clone());
        let shared = Arc::new(Shared {
            parts,
            files,
            quotas,
            await_room: Mutex::default(),
            is_emptying: false.into(),
            short_of_memory: Mutex::default(),
            unread: Mutex::default(),
        });
        let (mut all, mut unread) = (BTreeMap::new(), Vec::new());
        let resume = |(id, found): (IngestId, Found)| match Log::resume(&shared, id, found.clone()) {
            Ok(log) => _ = all.insert(id, log),
            Err(error) => {
                tracing::error!(ingest = %id, %error, "the log of an ingest is not delivered until this node starts again; its files stay");
                let error = Some(format!("the node cannot read the log until it starts again: {error}"));
                let bytes = shared.files.bytes_of(&found.segments);
                unread.extend((!found.segments.is_empty()).then_some(Undelivered {
                    ingest: id,
                    bytes,
                    copies_of: None,
                    error,
                }));
            }
        };
        // Damaged files of a deleted ingest need no log.
        let needs_log = |(id, found): &(IngestId, Found)| {
            !found.segments.is_empty() || !found.plans.is_empty() || shared.parts.node.ingest(*id).is_some()
        };
        let listed = shared.files.list();
        let is_listed = listed.is_ok();
        match listed {
            Ok(found) => found.into_iter().filter(needs_log).for_each(resume),
            Err(error) => {
                tracing::error!(%error, "the logs of ingests cannot be listed, and are not delivered until this node starts again")
            }
        }
        *shared.unread.lock() = is_listed.then_some(unread);
        Self { shared, all: Mutex::new(Some(all)) }
    }

    /// The log of an ingest. `None` if there is no such ingest, or the node stops.
    pub fn of(&self, id: IngestId) -> Option<Arc<Log>> {
        let mut all = self.all.lock();
        let all = all.as_mut()?;
        if let Some(log) = all.get(&id) {
            return Some(log.clone());
        }
        let started = Log::new(&self.shared, self.shared.parts.node.ingest(id)?, state::State::default()).start();
        let log =
            started.inspect_err(|error| tracing::error!(%error, "no thread starts for the log of an ingest")).ok()?;
        all.insert(id, log.clone());
        Some(log)
    }

    fn known(&self) -> Vec<Arc<Log>> {
        self.all.lock().iter().flat_map(BTreeMap::values).cloned().collect()
    }

    /// The log of an ingest, if it has one.
    fn find(&self, id: IngestId) -> Option<Arc<Log>> {
        self.all.lock().as_ref()?.get(&id).cloned()
    }

    /// The metadata has changed.
    pub fn refresh(&self) {
        self.known().iter().for_each(Log::refresh);
        if let Some(all) = &mut *self.all.lock() {
            all.retain(|_, log| !log.has_ended());
        }
    }

    /// What each log has done, and what it has yet to do.
    pub fn progress(&self) -> Vec<(IngestId, Progress)> {
        self.known().iter().map(|log| (log.id, log.progress())).collect()
    }

    /// Of the ingests that the node's [`Memory::bodies`] had no room for since the last call, the one that held the most.
    pub fn take_short_of_memory(&self) -> Option<IngestId> {
        self.shared.short_of_memory.lock().take().map(|(_, id)| id)
    }

    /// Appends frames to this node's copy of a segment of `from`. Returns when they are on the disk.
    ///
    /// A request without frames says that `from` is sure of only `offset` bytes of a segment that it has delivered. A
    /// longer copy is then kept for the operator.
    ///
    /// # Errors
    /// Why they may not be there.
    pub async fn copy(&self, from: NodeId, request: CopyRequest) -> io::Result<()> {
        let name = request.segment.unwrap_or_default();
        if request.frames.is_empty() {
            let Some(log) = self.find(IngestId(name.ingest)) else { return Ok(()) };
            return self
                .shared
                .parts
                .runtime
                .spawn_blocking(move || copies::keep(&log, from, name, request.offset))
                .await?;
        }
        let log = self.of(IngestId(name.ingest)).ok_or_else(|| io::Error::other("it does not know the ingest"))?;
        let append = move || copies::append(&log, from, name, request.offset, &request.frames);
        self.shared.parts.runtime.spawn_blocking(append).await?
    }

    /// `from` has delivered its segments up to this one.
    pub fn release(&self, from: NodeId, through: SegmentName) {
        if let Some(log) = self.find(IngestId(through.ingest)) {
            self.shared.parts.runtime.spawn_blocking(move || copies::release(&log, from, through));
        }
    }

    /// Takes no more frames, seals all segments, and waits until they are delivered, or their delivery fails. The caller
    /// should set a time limit: what is left is delivered after the next start.
    pub async fn stop(&self) {
        let all = self.close();
        while !all.iter().all(|log| log.is_at_rest()) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    fn close(&self) -> Vec<Arc<Log>> {
        let all = self.all.lock().take().unwrap_or_default();
        all.into_values().inspect(|log| log.close()).collect()
    }
}

impl Drop for Logs {
    fn drop(&mut self) {
        self.close();
    }
}
