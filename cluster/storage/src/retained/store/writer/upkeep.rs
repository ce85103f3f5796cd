//! The writer's long jobs, which it does in steps between batches: a new file of records, or a new index file. Each is
//! due only after writes of about its own size.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rookery_base::ids::BrokerId;
use rookery_base::limits::{disk_low_watermark, disk_reserve};

use super::{Batch, FileState, Writer};
use crate::retained::store::Shared;
use crate::retained::store::file::{NewFile, Position};
use crate::retained::store::format::Entry;
use crate::retained::store::index::{Head, Indexing, Snapshot};
use crate::retained::store::open::newest;
use crate::retained::{Pages, Range, Totals};

/// The least that one step copies to a new file. Publishes wait for a step, and each record may cost a read.
/// Tests take many steps for few records.
const STEP: Pages = Pages { messages: if cfg!(test) { 8 } else { 512 }, bytes: 1 << 20, steps: usize::MAX };
/// Pause after a failed job that publishes do not depend on.
const JOB_PAUSE: Duration = Duration::from_secs(60);

pub(super) enum Job {
    Rewrite(Rewrite),
    Index(Indexing),
}

/// A new file that gets the current records in the order of their topics, and every batch that is written meanwhile.
pub(super) struct Rewrite {
    new: NewFile,
    /// The broker and the topic after which the copy goes on. `None` when it is complete.
    next: Option<(BrokerId, Option<String>)>,
    borrowed: BorrowedDisk,
}

/// Counts in [`Store::borrowed_disk`](crate::retained::store::Store::borrowed_disk) until it is dropped.
struct BorrowedDisk {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl BorrowedDisk {
    fn grow_to(&mut self, bytes: u64) {
        self.total.fetch_add(bytes - self.bytes, Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for BorrowedDisk {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Rewrite {
    fn append(&mut self, body: &[u8]) -> io::Result<Position> {
        // Counted first, so that no measurement of the disk sees these bytes as used.
        self.borrowed.grow_to(self.new.size() + body.len() as u64);
        self.new.append(body)
    }

    /// Copies some records. False if none were left.
    fn advance(&mut self, shared: &Shared, most: Pages) -> io::Result<bool> {
        let Some((from, after)) = self.next.take() else { return Ok(false) };
        let (records, next) = shared.read(|table| {
            let Some(broker) = table.brokers(from).next() else { return (Vec::new(), None) };
            let range = Range::after(after.as_deref().filter(|_| broker == from));
            match table.records(broker, u64::MAX, &range, most) {
                (records, None) => (records, table.brokers(broker).nth(1).map(|next| (next, None))),
                (records, last) => (records, Some((broker, last))),
            }
        })?;
        let batch = Batch::of(&[], records);
        if !batch.body.is_empty() {
            let at = self.append(&batch.body)?;
            batch.note(shared, [None, Some(at)], |table, record, offsets| _ = table.place(record, offsets));
        }
        self.next = next;
        Ok(true)
    }
}

/// The free space that a rewrite needs: for the current records, and for those that arrive meanwhile.
fn rewrite_bytes(totals: Totals) -> u64 {
    (totals.disk + totals.disk / 4) as u64
}

impl Writer {
    /// Does a step of a job, after `written` was appended. False if there is no job.
    ///
    /// # Errors
    /// The step failed, and there is no file to append to.
    pub(super) fn upkeep(&mut self, written: &Batch) -> io::Result<bool> {
        match self.step(written) {
            Err(error) if self.file.current.is_some() => {
                self.postpone(&error);
                Ok(true)
            }
            result => result,
        }
    }

    /// A job ends in a turn of its own. So the writer has heard of all records that were lost before the last step.
    fn step(&mut self, written: &Batch) -> io::Result<bool> {
        // A rewrite must outrun the publishers.
        let (messages, bytes) = (STEP.messages + 2 * written.records.len(), STEP.bytes + 2 * written.body.len());
        match self.job.take() {
            None => return self.begin_rewrite(),
            Some(Job::Rewrite(_)) if self.closing && self.file.current.is_some() => {}
            Some(Job::Rewrite(mut job)) => match job.advance(&self.shared, Pages { messages, bytes, ..STEP })? {
                true => self.job = Some(Job::Rewrite(job)),
                false => self.switch(job)?,
            },
            Some(Job::Index(mut job)) => match job.advance()? {
                true => self.job = Some(Job::Index(job)),
                false => self.file.indexed = job.new.finish().map(|_| job.head.replay_from.offset)?,
            },
        }
        Ok(true)
    }

    fn postpone(&mut self, error: &io::Error) {
        tracing::warn!(%error, "cannot compact or index the file of retained messages; this node tries again in a minute");
        self.fail_job();
    }

    /// Gives up the job, which also frees its space on disk.
    pub(super) fn fail_job(&mut self) {
        self.shared.queue.lock().stats.disk_errors += 1;
        self.round.iter_mut().for_each(|round| round.snapshot = None);
        (self.job, self.job_failed) = (None, Some(self.shared.clock.now()));
    }

    fn may_begin_job(&self) -> bool {
        self.job.is_none()
            && self.round.as_ref().is_none_or(|round| round.snapshot.is_none())
            && self.job_failed.is_none_or(|at| self.shared.clock.now().since(at) >= JOB_PAUSE)
    }

    /// The end of the file, if a start would have to replay too much of it.
    pub(super) fn index_due(&self, totals: Totals) -> Option<Position> {
        let end = self.file.current.as_ref()?.end;
        let is_due = end.offset - self.file.indexed > self.config.compact_least.max(totals.memory as u64 / 2);
        (is_due && !self.file.damaged && !self.file.outdated && self.may_begin_job() && !self.rewrite_due(totals))
            .then_some(end)
    }

    pub(super) fn begin_index(&mut self, replay_from: Position, snapshot: Snapshot) {
        let Some(current) = &self.file.current else { return };
        let head = Head { replay_from, through: current.end.offset, caught_up: self.file.caught_up };
        match Indexing::begin(&self.folder.disk, &self.folder.index(), current.salt, head, snapshot) {
            Ok(job) => self.job = Some(Job::Index(job)),
            Err(error) => self.postpone(&error),
        }
    }

    /// Without an index, the next start reads the whole file, and so knows that it is damaged.
    pub(super) fn remove_index(&self) {
        let disk = &self.folder.disk;
        // If the index stays, the damage is found again when the message is read.
        let _ = disk.remove(&self.folder.index()).and_then(|()| disk.sync_dir(&self.folder.dir));
    }

    fn rewrite_due(&self, totals: Totals) -> bool {
        let Some(current) = &self.file.current else { return true };
        let is_worn = current.end.offset > self.config.compact_least.max(2 * totals.disk as u64);
        let is_due = match self.file.outdated {
            // Records that were set aside stay on disk until the node has their replacements.
            true => self.shared.complete.load(Ordering::Acquire),
            false => is_worn || self.file.damaged,
        };
        is_due && !self.closing && self.may_begin_job()
    }

    /// Whether an early rewrite would free a good part of the file, and obsolete records could otherwise take the disk to its
    /// low watermark. Brokers are refused there, and the copy may no longer fit.
    fn rewrite_relieves_disk(&self, totals: Totals) -> bool {
        let Some(current) = &self.file.current else { return false };
        if self.file.outdated || self.closing || !self.may_begin_job() {
            return false;
        }
        let (needed, least) = (rewrite_bytes(totals), self.config.compact_least);
        // This leaves out the space that the shards may still need, but it is not measured after each batch.
        let known_spare = self.shared.spare_disk.load(Ordering::Relaxed);
        let worth = totals.obsolete_worth_a_rewrite(known_spare).min(totals.disk as u64 / 4);
        let is_worthwhile = current.end.offset > totals.disk as u64 + worth + least / 8;
        let is_awaited = self.shared.is_rewrite_awaited.load(Ordering::Relaxed);
        if !is_worthwhile && !is_awaited {
            return false;
        }
        self.folder.disk.space(&self.folder.dir).is_ok_and(|(free, size)| {
            let watermark = disk_low_watermark(size);
            let free = free.min(watermark.saturating_add(known_spare));
            // The copy must not be what takes the disk to its reserve, where all brokers are refused.
            let usable = free.checked_sub(disk_reserve(size)).unwrap_or(free);
            let is_short = free.saturating_sub(watermark) < 2 * needed + least / 2;
            needed <= usable && (is_short || is_awaited)
        })
    }

    fn begin_rewrite(&mut self) -> io::Result<bool> {
        let (totals, folder) = (self.shared.table.read().totals(), &self.folder);
        if !self.rewrite_due(totals) && !self.rewrite_relieves_disk(totals) {
            return Ok(false);
        }
        // A full disk would end the node, because its Raft logs are there too.
        if folder.disk.space(&folder.dir).is_ok_and(|(free, _)| free < rewrite_bytes(totals)) {
            if self.file.current.is_none() || self.file.damaged || self.file.outdated {
                return Err(io::ErrorKind::StorageFull.into());
            }
            // Deletions may make the records fit at any moment, so the writer does not pause.
            if !std::mem::replace(&mut self.file.has_lacked_room, true) {
                tracing::warn!(
                    "the disk has no room to compact the file of retained messages; delete some, or add space"
                );
            }
            return Ok(false);
        }
        let new = NewFile::create(&folder.disk, &folder.records(folder.number + 1), self.config.rng.u64())?;
        let borrowed = BorrowedDisk { total: self.config.borrowed_disk.clone(), bytes: 0 };
        self.job = Some(Job::Rewrite(Rewrite { new, next: Some((BrokerId(0), None)), borrowed }));
        Ok(true)
    }

    /// Appends a batch to the new file of records, if one is being written.
    pub(super) fn append_to_next(&mut self, body: &[u8]) -> Option<Position> {
        let Some(Job::Rewrite(job)) = &mut self.job else { return None };
        job.append(body).inspect_err(|error| self.postpone(error)).ok()
    }

    /// The new file is complete, and replaces the old one.
    fn switch(&mut self, Rewrite { mut new, borrowed, .. }: Rewrite) -> io::Result<()> {
        let caught_up = self.file.caught_up;
        if let Some(at) = caught_up {
            let mut body = Vec::new();
            Entry::CaughtUp(at).put(&mut body);
            new.append(&body)?;
        }
        // Even after an error, the next start may find the new file. So nothing may go to the old one any more.
        self.file.current = None;
        self.folder.number += 1;
        let current = new.finish()?;
        let old = self.shared.replace_file(current.file.clone());
        (self.file, self.job_failed) = (FileState { current: Some(current), caught_up, ..FileState::default() }, None);
        // If this fails, the next rewrite or start does it.
        if let Err(error) = newest(&self.folder.dir, &*self.folder.disk) {
            tracing::warn!(%error, "cannot remove old files of retained messages");
        }
        // Closing a removed file frees its blocks, which may take seconds.
        if old.is_some() {
            self.shared.read_later(BrokerId(0), Box::new(move |_| drop((old, borrowed))));
        }
        Ok(())
    }
}
