//! What the writer, the delivery and the callers of one log share. It does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::NodeId;
use rookery_metadata::Ingest;
use rookery_proto::ingest::Progress;

use super::files::{SegmentId, Stage};
use crate::users::Users;

/// A log with this many sealed segments is full, however small they are.
pub const MAX_SEALED: usize = 100_000;

/// Frames that wait for the writer.
pub struct Entry {
    /// Those that are not written yet.
    pub frames: Bytes,
    /// Counted once all frames are written.
    pub users: Users,
    /// Whether they wait while the disk fails. The sender of a request is told at once instead.
    pub is_patient: bool,
    /// Called with whether all of them are on the disk.
    pub done: Box<dyn FnOnce(bool) + Send>,
}

/// A segment that waits for its delivery.
#[derive(Clone)]
pub struct Sealed {
    pub id: SegmentId,
    pub stage: Stage,
    pub bytes: u64,
    /// The ingest when the segment was sealed.
    pub plan: Arc<Ingest>,
    /// When its first frame was written, or when it was found.
    pub since: Moment,
    /// How old its first frame was at `since`.
    pub age_ms: u64,
    /// Whether another run or another node has written it. Then it may have been delivered already.
    pub is_inherited: bool,
    /// Whether another node may have a copy.
    pub is_copied: bool,
}

#[derive(Default)]
pub struct State {
    pub waiting: VecDeque<Entry>,
    /// Whether the writer has taken frames that it may not have written yet.
    pub writer_has_frames: bool,
    /// When the first frame of the open segment was written.
    pub open_since: Option<Moment>,
    pub sealed: VecDeque<Sealed>,
    /// The segments of other nodes, with their lengths.
    pub copies: BTreeMap<SegmentId, u64>,
    /// Own segments whose copy may have more frames, with the bytes that this node is sure of.
    pub doubted: BTreeMap<SegmentId, u64>,
    /// The nodes that know of each of these.
    pub told: BTreeSet<(SegmentId, NodeId)>,
    /// The records of the ingest that are on the disk, by revision.
    pub plans: BTreeMap<UnixMillis, Arc<Ingest>>,
    /// The counters, `backlog_bytes` and `copied_bytes`.
    pub counted: Progress,
    pub users: Users,
    /// The writer pauses after a failure.
    pub is_failing: bool,
    pub write_error: Option<String>,
    pub delivery_error: Option<String>,
    /// Called once the log is not full.
    pub await_room: Vec<Box<dyn FnOnce() + Send>>,
    /// It takes no more frames.
    pub is_closed: bool,
    pub writer_has_ended: bool,
    pub delivery_has_ended: bool,
}

impl State {
    pub fn is_full(&self, backlog_bytes: u64) -> bool {
        self.is_failing || self.counted.backlog_bytes >= backlog_bytes || self.sealed.len() >= MAX_SEALED
    }

    /// Adds a segment that this run has not written.
    pub fn inherit(&mut self, sealed: Sealed) {
        self.counted.backlog_bytes += sealed.bytes;
        self.sealed.push_back(sealed);
    }

    /// Notes the length of a copy. `None`: it is no copy any more.
    pub fn set_copy(&mut self, id: SegmentId, bytes: Option<u64>) {
        self.counted.copied_bytes -= self.copies.remove(&id).unwrap_or(0);
        self.counted.copied_bytes += bytes.unwrap_or(0);
        self.copies.extend(bytes.map(|bytes| (id, bytes)));
    }

    /// What `node` must learn before it may remove its copies up to `through`.
    pub fn doubts_for(&self, node: NodeId, through: SegmentId) -> Vec<(SegmentId, u64)> {
        let all = self.doubted.range(..=through).map(|(id, bytes)| (*id, *bytes));
        all.filter(|(id, _)| !self.told.contains(&(*id, node))).collect()
    }

    /// Whether nothing is left to deliver, and nothing can come.
    pub fn is_done(&self) -> bool {
        self.writer_has_ended && self.sealed.is_empty() && self.copies.is_empty()
    }

    /// All segments are gone, and the delivery is aborted.
    pub fn discard(&mut self) {
        self.sealed.clear();
        self.copies.clear();
        (self.counted.backlog_bytes, self.counted.copied_bytes) = (0, 0);
        self.delivery_has_ended = true;
    }

    /// Takes the plans that no segment needs. The newest one stays, unless `all` may go.
    pub fn take_old_plans(&mut self, all: bool) -> Vec<UnixMillis> {
        let Some(newest) = self.plans.keys().next_back().copied().filter(|_| all || self.plans.len() > 1) else {
            return Vec::new();
        };
        let needed = self.sealed.iter().map(|sealed| sealed.plan.modified_on).fold(newest, UnixMillis::min);
        let kept = if all { BTreeMap::new() } else { self.plans.split_off(&needed) };
        std::mem::replace(&mut self.plans, kept).into_keys().collect()
    }

    pub fn progress(&self, now: Moment, full: bool) -> Progress {
        let waited = |since| now.since(since).as_millis() as u64;
        let sealed = self.sealed.front().map(|sealed| sealed.age_ms + waited(sealed.since));
        Progress {
            lag_ms: sealed.max(self.open_since.map(waited)).unwrap_or(0),
            full,
            error: self.write_error.as_ref().or(self.delivery_error.as_ref()).cloned().unwrap_or_default(),
            ..self.counted.clone()
        }
    }
}
