//! The log of one ingest, as its callers see it.

use std::io;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Condvar, Mutex};
use rookery_base::ids::IngestId;
use rookery_base::quota::{Exceeded, Holder, Permit, Tier};
use rookery_metadata::Ingest;
use rookery_proto::ingest::Progress;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;

use super::files::{Found, SegmentId, Stage};
use super::quotas::DiskBytes;
use super::state::{Entry, Sealed, State};
use super::trial::{self, Trials};
use super::{Shared, copies, delivery, writer};
use crate::file_sizes;
use crate::frame::Frames;

/// The log of one ingest on this node.
pub struct Log {
    pub(super) id: IngestId,
    pub(super) shared: Arc<Shared>,
    this: Weak<Self>,
    pub(super) namespace: Holder,
    /// Changed only while `state` is locked.
    disk_bytes: Mutex<DiskBytes>,
    pub(super) state: Mutex<State>,
    /// The newest record that this node has seen.
    record: Mutex<Arc<Ingest>>,
    /// Wakes the writer.
    pub(super) to_write: Condvar,
    /// Wakes the delivery while it has nothing to do.
    pub(super) to_deliver: Notify,
    /// Ends its pause after a failure.
    pub(super) changed: Notify,
    /// Held while a plan is saved.
    planning: Mutex<()>,
    /// Held while a copy is changed.
    pub(super) copying: Mutex<()>,
    pub(super) trials: Trials,
    /// Its delivery and its trials.
    pub(super) task: OnceLock<AbortHandle>,
}

/// Why a request was not accepted. Its sender should repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Too much waits for its delivery, or the disk has just failed.
    #[error("the log of the ingest is full on this node")]
    Full,
    /// Too many requests wait for the disk.
    #[error("too many requests are in progress on this node")]
    Busy,
    /// The write failed.
    #[error("this node could not store the request")]
    Failed,
    /// See [`Logs::set_emptying`](super::Logs::set_emptying).
    #[error("this node is drained or is being removed, so use another node")]
    Drained,
}

/// The body of a request while it arrives.
pub struct Request {
    log: Arc<Log>,
    body: Vec<u8>,
    memory: Permit,
}

impl Log {
    pub(super) fn new(shared: &Arc<Shared>, record: Arc<Ingest>, state: State) -> Arc<Self> {
        let namespace = shared.parts.node.namespace(&record);
        Arc::new_cyclic(|this| Self {
            id: record.id,
            shared: shared.clone(),
            this: this.clone(),
            namespace,
            disk_bytes: Mutex::new(shared.quotas.disk_bytes(namespace)),
            state: Mutex::new(state),
            record: Mutex::new(record),
            to_write: Condvar::new(),
            to_deliver: Notify::new(),
            changed: Notify::new(),
            planning: Mutex::new(()),
            copying: Mutex::new(()),
            trials: Trials::default(),
            task: OnceLock::new(),
        })
    }

    /// Starts its writer and its delivery.
    pub(super) fn start(self: Arc<Self>) -> io::Result<Arc<Self>> {
        let written = self.clone();
        rookery_base::threads::spawn("ingest-log", move || writer::run(&written))?;
        let log = self.clone();
        let task = self.shared.parts.runtime.spawn(async move {
            tokio::select! {
                () = delivery::run(log.clone()) => {}
                never = trial::run(&log) => never,
            }
        });
        self.task.get_or_init(|| task.abort_handle());
        Ok(self)
    }

    /// Starts a log with the files of earlier runs.
    pub(super) fn resume(shared: &Arc<Shared>, id: IngestId, found: Found) -> io::Result<Arc<Self>> {
        let (Shared { parts, files, .. }, mut state) = (&**shared, State::default());
        for revision in found.plans {
            match files.read_plan(id, revision) {
                Ok(plan) => _ = state.plans.insert(revision, Arc::new(plan)),
                Err(error) => {
                    tracing::warn!(ingest = %id, %error, "the saved settings of an ingest cannot be read; the current ones are used")
                }
            }
        }
        let record = parts.node.ingest(id).or_else(|| state.plans.values().next_back().cloned());
        let record =
            record.ok_or_else(|| io::Error::other("the ingest was deleted, and its settings are not saved"))?;
        state.doubted =
            found.damaged.into_iter().filter(|id| id.node == parts.incarnation.node).map(|id| (id, 0)).collect();
        let log = Self::new(shared, record.clone(), state);
        // All are queued in the order of their markers before the delivery starts.
        for (id, stage) in found.segments {
            let bytes = files.open(id, stage)?.len()?;
            match stage {
                Stage::Sealed(revision) => log.update(|state| {
                    let plan = state.plans.get(&revision).unwrap_or(&record).clone();
                    state.inherit(inherited(shared, id, stage, bytes, plan));
                }),
                _ if id.node == parts.incarnation.node => log.adopt(id),
                _ => log.update(|state| state.set_copy(id, Some(bytes))),
            }
        }
        let log = log.start()?;
        log.refresh();
        Ok(log)
    }

    /// Seals an open segment that this run has not written, and has it delivered.
    pub(super) fn adopt(&self, id: SegmentId) {
        let files = &self.shared.files;
        let bytes = files.mend(id).unwrap_or_else(|error| {
            tracing::warn!(segment = %id, %error, "the end of a segment cannot be checked now; its delivery checks it");
            0
        });
        let plan = self.plan_to_seal();
        let sealed = inherited(&self.shared, id, files.seal(id, &plan), bytes, plan);
        self.update(|state| {
            // The data folder may be an older copy.
            state.doubted.extend(sealed.is_copied.then_some((id, bytes)));
            state.inherit(sealed);
        });
        self.to_deliver.notify_one();
    }

    /// Appends frames, even if the log is full: the caller must then stop until [`Log::when_room`]. If the disk fails,
    /// they wait for it. `done` is called with `true` once they are on the disk, and with `false` if the log was closed
    /// before or is being emptied.
    pub fn append(&self, frames: Frames, done: Box<dyn FnOnce(bool) + Send>) {
        self.enter(frames, true, done);
    }

    /// Appends frames for a caller that keeps them until they are on the disk, and can try again.
    ///
    /// # Errors
    /// Why not all of them are in the log.
    pub async fn write(&self, frames: Frames) -> Result<(), String> {
        let why = if self.shared.is_emptying() {
            "this node is drained or is being removed"
        } else if self.is_full() {
            "the log of the ingest is full"
        } else {
            let (tell, told) = oneshot::channel();
            self.enter(frames, false, Box::new(move |is_written| _ = tell.send(is_written)));
            if told.await == Ok(true) {
                return Ok(());
            }
            "the log of the ingest is closed"
        };
        Err(self.state.lock().write_error.clone().unwrap_or_else(|| why.to_owned()))
    }

    fn enter(&self, mut frames: Frames, is_patient: bool, done: Box<dyn FnOnce(bool) + Send>) {
        let mut state = self.state.lock();
        if state.is_closed || self.shared.is_emptying() {
            drop(state);
            return done(false);
        }
        let users = std::mem::take(&mut frames.users);
        // The clock is read under the lock, so that the times in a segment are in order.
        let frames = frames.at(self.shared.parts.clock.wall()).into();
        state.waiting.push_back(Entry { frames, users, is_patient, done });
        self.to_write.notify_one();
    }

    /// Begins a request.
    ///
    /// # Errors
    /// The log is full, or is being emptied.
    pub fn request(self: &Arc<Self>) -> Result<Request, Refused> {
        if self.shared.is_emptying() {
            return Err(Refused::Drained);
        }
        if self.is_full() {
            return Err(self.refuse(Refused::Full));
        }
        let memory = self.shared.quotas.body_bytes.permit(self.holder());
        Ok(Request { log: self.clone(), body: Vec::new(), memory })
    }

    fn holder(&self) -> Holder {
        self.namespace.client(&self.id)
    }

    fn refuse_for_memory(&self, Exceeded(tier): Exceeded) -> Refused {
        // The limits of the other tiers are fixed, so more memory would not help.
        if tier == Tier::Node {
            let held = self.shared.quotas.body_bytes.held(&self.holder());
            let mut largest = self.shared.short_of_memory.lock();
            *largest = largest.max(Some((held, self.id)));
        }
        self.refuse(Refused::Busy)
    }

    fn refuse(&self, why: Refused) -> Refused {
        self.state.lock().counted.refused_requests += 1;
        why
    }

    /// Whether callers should send nothing for now.
    pub fn is_full(&self) -> bool {
        self.lacks_room(&self.state.lock())
    }

    fn lacks_room(&self, state: &State) -> bool {
        state.is_full(self.shared.parts.backlog_bytes) || self.shared.quotas.is_full(&self.namespace)
    }

    /// Calls `then` once the log is not full, or closed.
    pub fn when_room(&self, then: Box<dyn FnOnce() + Send>) {
        self.update(|state| state.await_room.push(then));
    }

    /// Changes the state, charges the namespace for its bytes, and tells those who wait for room if there is some now.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let bytes = state.counted.backlog_bytes + state.counted.copied_bytes;
        let has_freed = self.disk_bytes.lock().set(bytes);
        if !state.await_room.is_empty() {
            // Before the check: another log may make room right after it.
            self.shared.await_room.lock().insert(self.id, self.this.clone());
        }
        let has_room = state.is_closed || !self.lacks_room(&state);
        let waiting = if has_room { std::mem::take(&mut state.await_room) } else { Vec::new() };
        drop(state);
        waiting.into_iter().for_each(|then| then());
        if has_freed {
            let logs = std::mem::take(&mut *self.shared.await_room.lock());
            logs.values().filter_map(Weak::upgrade).for_each(|log| log.wake());
        }
        result
    }

    fn wake(&self) {
        self.update(|_| ());
    }

    /// The current record of the ingest, or its last one if it was deleted.
    pub(super) fn record(&self) -> Arc<Ingest> {
        let mut known = self.record.lock();
        if let Some(current) = self.shared.parts.node.ingest(self.id).filter(|it| it.modified_on > known.modified_on) {
            *known = current;
            self.changed.notify_one();
        }
        known.clone()
    }

    /// The current record, once it is on the disk.
    fn plan(&self) -> io::Result<Arc<Ingest>> {
        let (_alone, record) = (self.planning.lock(), self.record());
        if !self.state.lock().plans.contains_key(&record.modified_on) {
            self.shared.files.save_plan(&record)?;
            self.state.lock().plans.insert(record.modified_on, record.clone());
        }
        Ok(record)
    }

    /// As [`Log::plan`]. If the disk fails, the segment must be sealed all the same.
    pub(super) fn plan_to_seal(&self) -> Arc<Ingest> {
        self.plan().unwrap_or_else(|_| self.record())
    }

    /// Checks that the disk has room for a new segment, and saves what its delivery needs.
    pub(super) fn prepare_segment(&self) -> io::Result<()> {
        self.check_room(self.record().settings.seal_bytes)?;
        self.plan().map(drop)
    }

    /// Checks that the disk and the namespace have room for `bytes`.
    pub(super) fn check_room(&self, bytes: u64) -> io::Result<()> {
        let (spare, quotas) = (self.shared.parts.node.spare_bytes(), &self.shared.quotas);
        let why = if spare <= bytes {
            "the disk is nearly full, and its reserve is not for ingests".to_owned()
        } else if spare - bytes < quotas.must_leave(&self.namespace) {
            "the rest of the disk is reserved for the ingests of other namespaces".to_owned()
        } else if quotas.is_overfull(&self.namespace) {
            "the ingests of the namespace or its account have too much on the disk".to_owned()
        } else {
            return Ok(());
        };
        Err(io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// The metadata has changed.
    pub(super) fn refresh(self: &Arc<Self>) {
        let parts = &self.shared.parts;
        let revision = self.record().modified_on;
        if parts.node.ingest(self.id).is_none() {
            self.close();
        }
        let state = self.state.lock();
        // The seal age may be shorter now.
        self.to_write.notify_one();
        // If the ingest is deleted, the next start knows only the destination that is saved.
        if state.plans.last_key_value().is_some_and(|(saved, _)| *saved < revision) {
            let log = self.clone();
            parts.runtime.spawn_blocking(move || log.plan_to_seal());
        }
        if state.copies.keys().any(|id| parts.node.was_removed(id.node)) {
            let log = self.clone();
            parts.runtime.spawn_blocking(move || copies::take_over(&log));
        }
    }

    pub(super) fn close(&self) {
        self.update(|state| state.is_closed = true);
        self.to_write.notify_one();
    }

    /// Whether it is closed, and has delivered all that it can deliver now.
    pub(super) fn is_at_rest(&self) -> bool {
        let state = self.state.lock();
        state.writer_has_ended && (state.sealed.is_empty() || state.delivery_error.is_some())
    }

    pub(super) fn has_ended(&self) -> bool {
        self.state.lock().delivery_has_ended
    }

    pub(super) fn progress(&self) -> Progress {
        let record = self.record();
        let tried = self.trials.outcome(&record);
        let state = self.state.lock();
        let mut progress = state.progress(self.shared.parts.clock.now(), self.lacks_room(&state));
        if let Some(Err(error)) = tried.filter(|_| progress.error.is_empty()) {
            progress.error = error;
        }
        progress.users = state.users.list();
        progress.has_older_views = state.sealed.front().is_some_and(|oldest| oldest.plan.views != record.views);
        file_sizes::keep_only(&mut progress, &record.views);
        progress
    }
}

fn inherited(shared: &Shared, id: SegmentId, stage: Stage, bytes: u64, plan: Arc<Ingest>) -> Sealed {
    let is_copied = super::is_replicated(&*shared.parts.node, &plan) && id.node == shared.parts.incarnation.node;
    let clock = &shared.parts.clock;
    let age_ms = shared.files.first_time(id, stage).map_or(0, |first| clock.wall().0.saturating_sub(first.0));
    Sealed { id, stage, bytes, plan, since: clock.now(), age_ms, is_inherited: true, is_copied }
}

impl Request {
    /// Adds a part of the body.
    ///
    /// # Errors
    /// The requests of the ingest have their share of the memory.
    pub fn extend(&mut self, part: &[u8]) -> Result<(), Refused> {
        self.memory.try_grow(part.len() as u64).map_err(|exceeded| self.log.refuse_for_memory(exceeded))?;
        self.body.extend_from_slice(part);
        Ok(())
    }

    /// What has arrived.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Appends the body as one frame, and waits until it is on the disk.
    ///
    /// # Errors
    /// It is not in the log.
    pub async fn commit(self) -> Result<(), Refused> {
        let (Self { log, body, memory }, mut frames) = (self, Frames::default());
        frames.push_http(&body);
        drop(body);
        let (tell, told) = oneshot::channel();
        // The memory counts until the writer is done, even if the sender does not wait that long.
        let done = move |is_written| {
            drop(memory);
            let _ = tell.send(is_written);
        };
        log.enter(frames, false, Box::new(done));
        if told.await == Ok(true) { Ok(()) } else { Err(log.refuse(Refused::Failed)) }
    }
}
