//! openraft's state machine around a [`Replicated`] object.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use rookery_base::blocking::{blocking_io, run_blocking};
use rookery_base::consensus::{Replicated, SnapshotFiles, UnknownCommand};
use rookery_base::ids::{GroupId, LogIndex};
use rookery_storage::log::GroupLog;
use tokio::sync::Notify;

use crate::log_sizes::{LogSizes, Purge};
use crate::snapshot::SnapshotFile;
use crate::types::{Batch, Entry, LogId, Outcomes, Snapshot, SnapshotMeta, StoredMembership, Types, command_bytes};

/// How often a snapshot that came from the leader is written, and how long after it failed.
const INSTALL_TRIES: u32 = 60;
const INSTALL_PAUSE: Duration = Duration::from_secs(1);
/// How long after one of its own could not be written a replica makes another.
const BUILD_PAUSE: Duration = Duration::from_secs(5);

/// Entries applied before readers are told and proposers answered, at most.
const RUN: usize = 64;

/// What the machine tells the rest of its group.
#[derive(Default)]
pub(crate) struct Signals {
    /// A snapshot is due.
    pub(crate) snapshot_due: Notify,
    /// A snapshot was saved, so `purge` has changed.
    pub(crate) snapshot_saved: Notify,
    /// The replica has another role or leader, or has stopped.
    pub(crate) role_changed: Notify,
    /// What the last saved snapshot allows.
    pub(crate) purge: Mutex<Purge>,
    /// Why the machine stopped, in words for the operator.
    pub(crate) stopped: Mutex<Option<String>>,
    /// Whether the replica was shut down because its node has left the group.
    pub(crate) left: AtomicBool,
    /// Whether it was shut down for any reason. openraft does not stop the state machine.
    pub(crate) is_shut_down: AtomicBool,
}

impl Signals {
    fn stop(&self, group: GroupId, why: String) -> io::Error {
        tracing::error!(%group, why, "this replica stops; the others continue");
        let error = io::Error::new(io::ErrorKind::InvalidData, why.clone());
        self.stopped.lock().get_or_insert(why);
        self.role_changed.notify_waiters();
        error
    }
}

/// The state machine of one replica. In memory: rebuilt at start from the snapshot and the log.
pub(crate) struct Machine {
    group: GroupId,
    /// Locked only to make it `Sync`; openraft calls from one task.
    state: Mutex<Box<dyn Replicated>>,
    applied: Option<LogId>,
    membership: StoredMembership,
    log: Arc<dyn GroupLog>,
    file: SnapshotFile,
    signals: Arc<Signals>,
    sizes: LogSizes,
}

/// Bytes counted for each entry besides its commands: many small entries must make a snapshot due as well.
const ENTRY_COST: u64 = 64;

impl Machine {
    pub(crate) fn new(
        group: GroupId,
        state: Box<dyn Replicated>,
        log: Arc<dyn GroupLog>,
        file: SnapshotFile,
        signals: Arc<Signals>,
        sizes: LogSizes,
    ) -> Self {
        Self {
            group,
            state: Mutex::new(state),
            applied: None,
            membership: StoredMembership::default(),
            log,
            file,
            signals,
            sizes,
        }
    }

    fn apply_batch(&mut self, index: LogIndex, batch: &Batch) -> io::Result<Outcomes> {
        let state = self.state.get_mut();
        let outcomes: Result<Vec<Bytes>, UnknownCommand> =
            guard(|| batch.0.iter().map(|command| state.apply(index, command)).collect());
        match outcomes {
            Ok(outcomes) => Ok(Outcomes(outcomes)),
            Err(error) => Err(self.signals.stop(self.group, format!("log entry {index}: {error}"))),
        }
    }

    fn apply_entry(&mut self, entry: Entry) -> io::Result<Outcomes> {
        let (log_id, bytes) = (entry.log_id, command_bytes(&entry) as u64);
        let outcomes = match entry.payload {
            EntryPayload::Blank => Outcomes::default(),
            EntryPayload::Normal(batch) => self.apply_batch(LogIndex(log_id.index()), &batch)?,
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(log_id), membership);
                Outcomes::default()
            }
        };
        self.sizes.add(log_id.index(), bytes + ENTRY_COST);
        self.applied = Some(log_id);
        Ok(outcomes)
    }

    /// Makes the applied entries visible to readers, then answers their proposers.
    fn finish_run(&mut self, run: &mut Vec<(ApplyResponder<Types>, Outcomes)>) -> io::Result<()> {
        let Some(applied) = self.applied else { return Ok(()) };
        let state = self.state.get_mut();
        guard(|| {
            state.applied(LogIndex(applied.index()));
            Ok(())
        })
        .map_err(|error| self.signals.stop(self.group, error.to_string()))?;
        run.drain(..).for_each(|(responder, outcomes)| responder.send(outcomes));
        // Only other replicas need an entry after it was applied.
        if self.membership.nodes().count() == 1 {
            self.log.uncache(LogIndex(applied.index()));
        }
        if self.sizes.is_due() {
            self.signals.snapshot_due.notify_one();
        }
        Ok(())
    }

    fn restore(&mut self, meta: &SnapshotMeta, bytes: &Bytes) -> io::Result<()> {
        let index = LogIndex(meta.last_log_id.map_or(0, |id| id.index()));
        let state = self.state.get_mut();
        guard(|| {
            run_blocking(|| state.restore(bytes))?;
            state.applied(index);
            Ok(())
        })
        .map_err(|error| self.signals.stop(self.group, format!("snapshot up to {index}: {error}")))?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.sizes.restored(meta.last_log_id.map(|id| id.index()));
        self.note_size(bytes);
        Ok(())
    }

    fn note_size(&mut self, snapshot: &Bytes) {
        // Only the segment log is made for long logs.
        if self.group != GroupId::METADATA {
            self.sizes.set_state_bytes(snapshot.len());
        }
    }
}

/// Moves what is in memory to disk, when snapshots do not free it fast enough. Fails only if the replica is shut down.
async fn make_room(group: GroupId, files: Arc<dyn SnapshotFiles>, signals: &Signals) -> io::Result<()> {
    while !signals.is_shut_down.load(Ordering::Acquire) {
        let files = files.clone();
        let Err(error) = blocking_io(move || files.flush(None)).await else { return Ok(()) };
        tracing::error!(%group, %error, "cannot write queued messages to disk; this replica waits, and tries again");
        tokio::time::sleep(INSTALL_PAUSE).await;
    }
    Err(io::Error::other("the replica was shut down"))
}

/// A panic in one group's state machine stops that replica, as an unknown command does.
fn guard<T>(f: impl FnOnce() -> Result<T, UnknownCommand>) -> Result<T, UnknownCommand> {
    rookery_base::panics::catch(f).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().map(|s| (*s).to_owned());
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default();
        Err(UnknownCommand(format!("the state machine panicked: {text}")))
    })
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut run = Vec::new();
        let mut count = 0;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            if let Some(files) = self.file.files().filter(|files| files.is_full()).cloned() {
                self.finish_run(&mut run)?;
                make_room(self.group, files, &self.signals).await?;
            }
            match self.apply_entry(entry) {
                Ok(outcomes) => run.extend(responder.map(|responder| (responder, outcomes))),
                Err(error) => {
                    self.finish_run(&mut run)?;
                    return Err(error);
                }
            }
            count += 1;
            if count % RUN == 0 {
                self.finish_run(&mut run)?;
            }
        }
        self.finish_run(&mut run)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let state = self.state.get_mut();
        let bytes = guard(|| Ok(run_blocking(move || state.snapshot())))
            .map_err(|e| self.signals.stop(self.group, e.to_string()));
        if let Ok(bytes) = &bytes {
            self.note_size(bytes);
        }
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Builder {
            meta,
            state: Some(bytes),
            purge: self.sizes.snapshot(),
            file: self.file.clone(),
            signals: self.signals.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Bytes) -> Result<(), io::Error> {
        self.restore(meta, &snapshot)?;
        // The log continues after this snapshot, so the file must be saved. A full disk may soon have space again, but
        // a replica that has ended does not restart by itself.
        let mut tries = 1;
        loop {
            match save(self.file.clone(), meta.clone(), snapshot.clone()).await {
                Err(error) if tries < INSTALL_TRIES => {
                    tracing::error!(group = %self.group, %error, "a snapshot was not saved; it is tried again");
                    tries += 1;
                    tokio::time::sleep(INSTALL_PAUSE).await;
                }
                saved => return saved,
            }
        }
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let file = self.file.clone();
        blocking_io(move || {
            let path = file.path().display().to_string();
            file.read().map_err(|e| io::Error::new(e.kind(), format!("snapshot {path}: {e}")))
        })
        .await
    }
}

/// Writes the state as it was when the builder was made.
pub(crate) struct Builder {
    meta: SnapshotMeta,
    state: Option<io::Result<Bytes>>,
    purge: Purge,
    file: SnapshotFile,
    signals: Arc<Signals>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let state = self.state.take().unwrap_or_else(|| Err(io::Error::other("a snapshot is built once")))?;
        if let Err(error) = save(self.file.clone(), self.meta.clone(), state.clone()).await {
            // Nothing depends on it but the room that the log takes. openraft would end the replica.
            let file = self.file.path().display();
            tracing::error!(%file, %error, retry_after = ?BUILD_PAUSE, "no snapshot was saved; the log keeps growing");
            tokio::time::sleep(BUILD_PAUSE).await;
            self.signals.snapshot_due.notify_one();
            // These empty metadata are not newer than the current snapshot, so openraft ignores the result.
            return Ok(Snapshot { meta: SnapshotMeta::default(), snapshot: Bytes::new() });
        }
        tracing::info!(file = %self.file.path().display(), bytes = state.len(), "snapshot saved");
        *self.signals.purge.lock() = self.purge;
        self.signals.snapshot_saved.notify_one();
        Ok(Snapshot { meta: self.meta.clone(), snapshot: state })
    }
}

async fn save(file: SnapshotFile, meta: SnapshotMeta, state: Bytes) -> io::Result<()> {
    blocking_io(move || file.save(&meta, &state)).await
}
