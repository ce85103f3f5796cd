//! The thread that writes one log. All frames that arrive during one sync share the next one.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use rookery_base::clock::Moment;
use rookery_base::disk::DiskFile;
use rookery_base::ids::NodeId;
use rookery_base::names::named;
use rookery_metadata::Ingest;
use rookery_proto::ingest::CopyRequest;

use super::files::{SegmentId, Stage};
use super::state::{Entry, MAX_SEALED, Sealed};
use super::{Log, Parts, is_replicated};
use crate::frame;

/// One write takes no further frame once it has this many bytes. With the largest frame, it fits into a call to a node.
const WRITE_BYTES: u64 = 1 << 20;
/// The pause after a failed write.
const PAUSE: Duration = Duration::from_millis(500);
/// An epoch is the node's incarnation times this, plus a random number below it. The incarnation makes it grow, whatever
/// the clock says and however old the data folder is. The random part keeps clusters and ingests apart that share a
/// destination.
const EPOCHS_PER_INCARNATION: u64 = 1_000_000_000;

/// The segment that is being written.
struct Open {
    id: SegmentId,
    file: Arc<dyn DiskFile>,
    /// Bytes that were acknowledged.
    bytes: u64,
    since: Moment,
    /// The node that has its copy. It never changes, so no two nodes have copies of different lengths.
    holder: Option<NodeId>,
}

enum Failure {
    Disk(io::Error),
    Copy(NodeId, String),
    Alone,
}

struct Writer<'a> {
    log: &'a Log,
    parts: &'a Parts,
    entries: VecDeque<Entry>,
    open: Option<Open>,
    next: SegmentId,
    /// Nodes that have failed to take a copy, the latest last.
    failed: Vec<NodeId>,
    /// Copies that have failed in a row.
    misses: usize,
}

/// Writes until the log is closed.
pub fn run(log: &Log) {
    let parts = &log.shared.parts;
    let epoch = parts
        .incarnation
        .number
        .0
        .wrapping_mul(EPOCHS_PER_INCARNATION)
        .wrapping_add(parts.rng.u64() % EPOCHS_PER_INCARNATION);
    let next = SegmentId { ingest: log.id, node: parts.incarnation.node, epoch, number: 0 };
    let mut writer = Writer { log, parts, entries: VecDeque::new(), open: None, next, failed: Vec::new(), misses: 0 };
    while writer.turn() {}
    writer.seal();
    log.state.lock().writer_has_ended = true;
    log.to_deliver.notify_one();
}

impl Writer<'_> {
    /// Waits for work and does some. Returns whether there may be more.
    fn turn(&mut self) -> bool {
        let is_closed = self.gather();
        let record = self.log.record();
        if self.is_due(&record) {
            self.seal();
        }
        if !self.entries.is_empty() {
            match self.write(&record) {
                Ok(()) => self.misses = 0,
                Err(failure) => self.fail(failure, is_closed),
            }
        }
        !is_closed || !self.entries.is_empty()
    }

    /// Takes the frames that wait. Sleeps first if there is nothing to do. Returns whether the log is closed.
    fn gather(&mut self) -> bool {
        let record = self.log.record();
        let mut state = self.log.state.lock();
        let is_idle = self.entries.is_empty() && !self.is_due(&record);
        if is_idle && state.waiting.is_empty() && !state.is_closed {
            state.writer_has_frames = false;
            match self.open.as_ref().map(|open| open.since + Duration::from_millis(record.settings.seal_age_ms)) {
                Some(due) => _ = self.log.to_write.wait_for(&mut state, due.since(self.parts.clock.now())),
                None => self.log.to_write.wait(&mut state),
            }
        }
        self.entries.append(&mut state.waiting);
        state.writer_has_frames = !self.entries.is_empty();
        state.is_closed
    }

    fn is_due(&self, record: &Ingest) -> bool {
        let settings = &record.settings;
        self.open.as_ref().is_some_and(|open| {
            open.bytes >= settings.seal_bytes.min(self.parts.backlog_bytes).min(self.log.shared.quotas.largest_segment)
                || self.parts.clock.now().since(open.since) >= Duration::from_millis(settings.seal_age_ms)
                || open.holder.is_some() != is_replicated(&*self.parts.node, record)
                || self.entries.is_empty() && self.log.shared.is_emptying()
        })
    }

    /// Writes some of the frames to the open segment and its copy, and tells those whose frames are all written.
    fn write(&mut self, record: &Ingest) -> Result<(), Failure> {
        let open = match self.open.take() {
            Some(open) => open,
            None => self.begin(record)?,
        };
        let open = self.open.insert(open);
        let room = record.settings.seal_bytes.saturating_sub(open.bytes).clamp(1, WRITE_BYTES);
        let (frames, count) = first_frames(&self.entries, room as usize);
        self.log.check_room(frames.len() as u64).map_err(Failure::Disk)?;
        let copying = open.holder.map(|holder| {
            let request = CopyRequest { segment: Some(open.id.name()), offset: open.bytes, frames: frames.clone() };
            (holder, self.parts.runtime.spawn(self.parts.node.copy(holder, request)))
        });
        open.file.write_at(open.bytes, &frames).and_then(|()| open.file.sync_data()).map_err(Failure::Disk)?;
        if let Some((holder, copying)) = copying {
            let copied = self.parts.runtime.block_on(copying).unwrap_or_else(|_| Err("this node stops".to_owned()));
            copied.map_err(|why| Failure::Copy(holder, why))?;
        }
        open.bytes += frames.len() as u64;
        self.log.update(|state| {
            (state.open_since, state.write_error) = (Some(open.since), None);
            state.counted.accepted_frames += count;
            state.counted.accepted_bytes += frames.len() as u64;
            state.counted.backlog_bytes += frames.len() as u64;
        });
        self.confirm(frames.len());
        Ok(())
    }

    /// The first `bytes` bytes of the entries are on the disk.
    fn confirm(&mut self, mut bytes: usize) {
        while let Some(mut entry) = self.entries.pop_front() {
            if entry.frames.len() > bytes {
                entry.frames.advance(bytes);
                return self.entries.push_front(entry);
            }
            bytes -= entry.frames.len();
            self.log.state.lock().users.merge(&entry.users);
            (entry.done)(true);
        }
    }

    fn begin(&mut self, record: &Ingest) -> Result<Open, Failure> {
        let needs_copy = is_replicated(&*self.parts.node, record);
        let holder = needs_copy.then(|| self.holder().ok_or(Failure::Alone)).transpose()?;
        // Each failed copy may leave an empty segment, although the log is full.
        if self.log.state.lock().sealed.len() >= 2 * MAX_SEALED {
            return Err(Failure::Disk(io::Error::other("too many segments wait")));
        }
        self.log.prepare_segment().map_err(Failure::Disk)?;
        let (id, file) = (self.next, self.log.shared.files.create(self.next).map_err(Failure::Disk)?);
        self.next.number += 1;
        Ok(Open { id, file, bytes: 0, since: self.parts.clock.now(), holder })
    }

    /// The first peer without a failure. If all peers have failed, the peer with the oldest failure.
    fn holder(&self) -> Option<NodeId> {
        self.parts.node.others().into_iter().min_by_key(|node| self.failed.iter().position(|failed| failed == node))
    }

    fn seal(&mut self) {
        let Some(Open { id, bytes, since, holder, .. }) = self.open.take() else { return };
        let files = &self.log.shared.files;
        // Its holder may have frames that go into the next segment. Only a marker keeps it from delivering them too.
        if bytes == 0 && holder.is_none() {
            // If it stays, the next start finds nothing to deliver in it.
            let _ = files.remove(id, Stage::Open);
            return;
        }
        let plan = self.log.plan_to_seal();
        let (stage, is_copied) = (files.seal(id, &plan), holder.is_some());
        let mut state = self.log.state.lock();
        state.sealed.push_back(Sealed { id, stage, bytes, plan, since, age_ms: 0, is_inherited: false, is_copied });
        state.counted.sealed_bytes += bytes;
        state.open_since = None;
        self.log.to_deliver.notify_one();
    }

    /// After a failed sync, a later one proves nothing. So the segment is cut after the last acknowledged frame, and
    /// the next try begins a new segment.
    fn fail(&mut self, failure: Failure, is_closed: bool) {
        if let Some(open) = &self.open {
            // If this fails, only a delivery after the next start can include the frames that were not acknowledged.
            let _ = open.file.set_len(open.bytes).and_then(|()| open.file.sync_data());
        }
        self.seal();
        let (error, tries_another) = match failure {
            Failure::Disk(error) => (format!("cannot write the log: {error}"), false),
            Failure::Alone => ("no other node is live to keep a copy".to_owned(), false),
            Failure::Copy(holder, why) => {
                self.failed.retain(|node| *node != holder);
                self.failed.push(holder);
                self.misses += 1;
                (format!("node {} keeps no copy: {why}", named(holder)), self.misses < self.parts.node.others().len())
            }
        };
        tracing::warn!(ingest = %self.log.record().name, %error, "frames of an ingest are not written, and not acknowledged; this node tries again");
        self.log.update(|state| {
            state.counted.log_errors += 1;
            (state.write_error, state.is_failing) = (Some(error), !tries_another);
        });
        if tries_another {
            return;
        }
        self.misses = 0;
        let refused: VecDeque<Entry>;
        (self.entries, refused) = self.entries.drain(..).partition(|entry| entry.is_patient && !is_closed);
        refused.into_iter().for_each(|entry| (entry.done)(false));
        if !is_closed {
            std::thread::sleep(PAUSE);
        }
        self.log.update(|state| state.is_failing = false);
    }
}

/// The first frames of `entries`, until they have `room` bytes, and how many they are.
fn first_frames(entries: &VecDeque<Entry>, room: usize) -> (Bytes, u64) {
    let (mut taken, mut count) = (Vec::new(), 0);
    for Entry { frames, .. } in entries {
        let mut end = 0;
        while taken.len() + end < room
            && let Some(length) = frame::length(&frames[end..])
        {
            end += length;
            count += 1;
        }
        taken.extend_from_slice(&frames[..end]);
        if taken.len() >= room {
            break;
        }
    }
    (taken.into(), count)
}
