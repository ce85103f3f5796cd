//! The store's writer. In each turn it appends one batch to the file, and does one step of its upkeep.

mod upkeep;

use std::io;
use std::sync::Arc;

use parking_lot::RwLockWriteGuard;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::BrokerId;
use rookery_base::mutants::Mutant;

use self::upkeep::Job;
use super::file::{Appender, Position};
use super::format::{Entry, put_record, put_replacement};
use super::index::Snapshot;
use super::open::{Folder, Opened};
use super::version_file::{self, Versions};
use super::{Durable, Shared, StoreConfig, lag_file};
use crate::retained::Table;
use crate::retained::table::{CHANGES_AT_ONCE, Offsets, Stored};

/// Approximate memory of the records of a batch, bytes.
const BATCH_BYTES: usize = 2 << 20;

/// So many bytes of unwritten records are written at once, even if nobody waits for them.
const LINGERING_BYTES: usize = 256 << 10;

/// The result of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Worked,
    Idle,
    /// The disk failed.
    Refused,
}

pub(super) struct Writer {
    config: StoreConfig,
    shared: Arc<Shared>,
    file: FileState,
    round: Option<Round>,
    /// Until then, only urgent records begin a round.
    next_round: Moment,
    /// Whether records wait for that time.
    is_lingering: bool,
    job: Option<Job>,
    /// When a job last failed.
    job_failed: Option<Moment>,
    closing: bool,
    closed: bool,
    folder: Folder,
}

/// What the writer knows about the file of records.
#[derive(Default)]
pub(super) struct FileState {
    /// `None` if there is no file, or it cannot be trusted with further batches.
    current: Option<Appender>,
    /// The offset up to which the index file stands in for the records.
    indexed: u64,
    damaged: bool,
    /// Whether it has records that [`super::Store::copy_afresh`] has set aside.
    outdated: bool,
    /// Whether the log has said that its rewrite does not fit on the disk.
    has_lacked_room: bool,
    /// The last time at which the node had all messages on disk, unless it has lost some since.
    caught_up: Option<UnixMillis>,
}

impl FileState {
    pub fn of(opened: &Opened) -> Self {
        let (current, caught_up) = (opened.current.clone(), opened.caught_up.filter(|_| !opened.damaged));
        Self { current, indexed: opened.indexed, damaged: opened.damaged, caught_up, ..Self::default() }
    }
}

/// What is written together with the records that were unwritten at one moment.
struct Round {
    /// These precede the records, because a broker may have returned.
    removed: Vec<BrokerId>,
    versions: Option<Versions>,
    caught_up: Option<UnixMillis>,
    waiters: Vec<Durable>,
    /// The end of the file and the table at that moment, if an index file is due.
    snapshot: Option<(Position, Snapshot)>,
}

/// Records as the body of a batch.
#[derive(Default)]
struct Batch {
    body: Vec<u8>,
    /// Each with the start of its message in the body.
    records: Vec<(Stored, usize)>,
}

impl Batch {
    fn of(removed: &[BrokerId], records: Vec<Stored>) -> Self {
        let mut batch = Self::default();
        removed.iter().for_each(|broker| Entry::Removed(*broker).put(&mut batch.body));
        for stored in records {
            let Some(record) = stored.record() else { continue };
            let put = if stored.replaces { put_replacement } else { put_record };
            put(&mut batch.body, stored.broker, &stored.topic, &record);
            batch.records.push((stored, batch.body.len() - record.bytes()));
        }
        batch
    }

    /// Tells the table where the batch is in the current file and in the next one.
    fn note(&self, shared: &Shared, at: [Option<Position>; 2], note: impl Fn(&mut Table, &Stored, Offsets)) {
        for some in self.records.chunks(CHANGES_AT_ONCE) {
            let mut table = shared.table.write();
            for (record, start) in some {
                let [current, next] = at.map(|at| Some(at?.in_body(*start)));
                note(&mut table, record, Offsets { current, next });
            }
            RwLockWriteGuard::unlock_fair(table);
        }
    }
}

impl Writer {
    pub(super) fn new(folder: Folder, file: FileState, config: StoreConfig, shared: Arc<Shared>) -> Self {
        Self {
            config,
            shared,
            file,
            round: None,
            next_round: Moment::default(),
            is_lingering: false,
            job: None,
            job_failed: None,
            closing: false,
            closed: false,
            folder,
        }
    }

    /// Whether the store was closed and the queue is empty.
    pub(super) fn finished(&self) -> bool {
        self.closed
    }

    /// When it needs a turn, even without news.
    pub(super) fn lingers_until(&self) -> Option<Moment> {
        self.is_lingering.then_some(self.next_round)
    }

    pub(super) fn turn(&mut self) -> Turn {
        let turn = self.work().unwrap_or_else(|error| {
            tracing::error!(%error, "cannot write retained messages to disk; publishes wait until that succeeds");
            self.fail_job();
            Turn::Refused
        });
        self.closed = self.closing && turn != Turn::Worked;
        turn
    }

    fn work(&mut self) -> io::Result<Turn> {
        if self.take_queue() {
            self.remove_index();
        }
        self.write_lag();
        let written = self.write_batch()?;
        let advanced = self.upkeep(written.as_ref().unwrap_or(&Batch::default()))?;
        Ok(if written.is_some() || advanced { Turn::Worked } else { Turn::Idle })
    }

    /// A failure must not hold up records, whose deletions may free the disk. A later turn tries again.
    fn write_lag(&self) {
        let Some(lag) = self.shared.queue.lock().lag.take() else { return };
        if let Err(error) = lag_file::write(&self.folder, lag) {
            tracing::warn!(%error, "cannot record that this node's clock has changed; until that succeeds, a restart of all nodes may expire messages early");
            self.shared.queue.lock().lag.get_or_insert(lag);
        }
    }

    /// Begins a round, if the last one is over and something is to be written. True if damage was reported.
    fn take_queue(&mut self) -> bool {
        let shared = Arc::clone(&self.shared);
        let mut table = shared.table.write();
        let mut queue = shared.queue.lock();
        let (damaged, outdated) = (std::mem::take(&mut queue.damaged), std::mem::take(&mut queue.outdated));
        (queue.has_news, self.closing) = (false, queue.closing);
        let void = (damaged || outdated).then(|| self.on_records_lost(outdated));
        let index_from = self.index_due(table.totals());
        let has_work = !queue.waiters.is_empty()
            || !queue.removed.is_empty()
            || queue.caught_up.is_some()
            || queue.versions.is_some();
        let now = shared.clock.now();
        let may_linger = if now < self.next_round && !self.closing { LINGERING_BYTES } else { 0 };
        self.is_lingering = self.round.is_none() && table.backlog() > 0;
        if self.round.is_none() && (has_work || table.backlog() > may_linger || index_from.is_some()) {
            (self.next_round, self.is_lingering) = (now + self.config.linger, false);
            table.begin_round();
            self.round = Some(Round {
                removed: std::mem::take(&mut queue.removed),
                versions: queue.versions.take(),
                caught_up: queue.caught_up.take(),
                waiters: std::mem::take(&mut queue.waiters),
                snapshot: index_from.map(|from| (from, Box::new(table.snapshot()) as Snapshot)),
            });
        }
        let garbage = std::mem::take(&mut queue.garbage);
        drop((queue, table));
        drop((garbage, void));
        damaged
    }

    /// Records are damaged, or were set aside. Gives the work that is void now, to be dropped without a lock.
    fn on_records_lost(&mut self, outdated: bool) -> impl Sized + use<> {
        self.file.caught_up = None;
        self.file.outdated |= outdated;
        self.file.damaged |= !outdated;
        let snapshot = self.round.as_mut().and_then(|round| {
            round.caught_up = None;
            round.snapshot.take()
        });
        (snapshot, self.job.take_if(|job| outdated || matches!(job, Job::Index(_))))
    }

    /// Writes the round's next batch. It is on disk before another one is written, so a crash can only tear the last.
    fn write_batch(&mut self) -> io::Result<Option<Batch>> {
        let Some(round) = self.round.as_ref().filter(|_| self.file.current.is_some()) else { return Ok(None) };
        let (records, is_last) = self.shared.table.read().batch(BATCH_BYTES);
        let mut batch = Batch::of(&round.removed, records);
        let changes = batch.body.len();
        if let Some(at) = round.caught_up.filter(|_| is_last && !self.file.outdated) {
            Entry::CaughtUp(at).put(&mut batch.body);
        }
        // After a snapshot, write even an empty batch. A starting node needs that batch to trust the index file.
        if !batch.body.is_empty() || round.snapshot.is_some() {
            let at = [self.append(&batch.body)?, self.append_to_next(&batch.body[..changes])];
            batch.note(&self.shared, at, Table::written);
            self.shared.count_written(changes as u64);
        }
        if let Some(round) = &mut self.round {
            round.removed.clear();
            if is_last && let Some(versions) = &round.versions {
                version_file::write(&self.folder, versions)?;
            }
        }
        if let Some(round) = self.round.take_if(|_| is_last) {
            self.end_round(round);
        }
        Ok(Some(batch))
    }

    /// After an error, the file stays in use only if the disk was merely full.
    fn append(&mut self, body: &[u8]) -> io::Result<Option<Position>> {
        let Some(mut current) = self.file.current.take() else { return Ok(None) };
        let written = current.append(body);
        match written.as_ref().map_err(io::Error::kind) {
            Ok(_) if Mutant::SkipSync.is_on() => {}
            Ok(_) => current.file.sync_data()?,
            Err(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                current.file.set_len(current.end.offset)?
            }
            Err(_) => return written.map(Some),
        }
        self.file.current = Some(current);
        written.inspect(|_| self.shared.queue.lock().stats.batches += 1).map(Some)
    }

    fn end_round(&mut self, round: Round) {
        self.file.caught_up = round.caught_up.or(self.file.caught_up);
        round.waiters.into_iter().for_each(|durable| durable());
        let mut queue = self.shared.queue.lock();
        if round.caught_up.is_some() && queue.caught_up.is_none() && !self.file.outdated {
            queue.has_unwritten_copies = false;
        }
        queue.waiting_since = (!queue.waiters.is_empty()).then(|| self.shared.clock.now());
        drop(queue);
        if let Some((from, snapshot)) = round.snapshot {
            self.begin_index(from, snapshot);
        }
    }
}
