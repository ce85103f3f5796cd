//! The locations of one group's entries in the segments.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use rookery_base::ids::GroupId;

use super::Segment;
use super::bounds::Bounds;
use super::format::{ENTRY_HEADER, Record};

/// The location of an entry's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Location {
    /// Number of the segment.
    pub(super) segment: u64,
    /// Offset in the segment, bytes.
    pub(super) offset: u32,
    /// Size of the entry itself, bytes.
    pub(super) len: u32,
}

impl Location {
    pub(super) fn record_bytes(self) -> u64 {
        ENTRY_HEADER as u64 + u64::from(self.len)
    }
}

/// About the memory of a cached entry besides its bytes. That is more than an entry with one claim has.
const CACHED_OVERHEAD: usize = 128;

fn cached_bytes(entry: &Bytes) -> usize {
    entry.len() + CACHED_OVERHEAD
}

/// All segments by number.
pub(super) type Segments = BTreeMap<u64, Segment>;

/// A group as its readers see it. It has the entries `bounds.first..bounds.end`. The first `locations.len()` of them
/// are in segments, or are being written there. The last `recent.len()` are cached in memory, including all without a
/// location.
#[derive(Default)]
pub(super) struct Group {
    pub(super) bounds: Bounds,
    pub(super) locations: VecDeque<Location>,
    recent: VecDeque<(u64, Bytes)>,
    recent_bytes: usize,
    /// Earlier entries leave the cache at the next sync.
    pub(super) cached_from: u64,
}

/// Where a reader finds an entry.
pub(super) enum Found {
    Here(Bytes),
    At(Location),
}

impl Group {
    /// A group whose entries are all in segments, after the log was read.
    pub(super) fn replayed(bounds: Bounds, locations: VecDeque<Location>) -> Group {
        Group { bounds, locations, ..Group::default() }
    }

    /// Index after the last entry that has a location.
    fn located_end(&self) -> u64 {
        self.bounds.first + self.locations.len() as u64
    }

    /// Adds an entry, which is item `item` of the queue.
    pub(super) fn push(&mut self, item: u64, record: &Record, bytes: &Bytes) {
        // The caller has checked that the entry may follow.
        let _ = self.bounds.apply(record);
        self.recent.push_back((item, bytes.clone()));
        self.recent_bytes += cached_bytes(bytes);
    }

    /// Sets the location of an entry, unless another entry has replaced the one of `item` since.
    pub(super) fn set_location(&mut self, item: u64, index: u64, location: Location, segments: &mut Segments) {
        let from_end = self.bounds.end.checked_sub(index).filter(|n| *n <= self.recent.len() as u64);
        let at = from_end.and_then(|n| self.recent.get(self.recent.len() - n as usize));
        if index == self.located_end() && at.is_some_and(|(of, _)| *of == item) {
            self.locations.push_back(location);
            grow(segments, location);
        }
    }

    /// Index of the oldest entry in the cache.
    fn first_cached(&self) -> u64 {
        self.bounds.end - self.recent.len() as u64
    }

    /// Removes the entries before `cached_from` from the cache, and more while it exceeds `most` bytes. Call this only after a
    /// sync, because before that an entry may not be readable at its location.
    pub(super) fn forget(&mut self, most: usize) {
        while (self.recent_bytes > most || self.first_cached() < self.cached_from)
            && self.first_cached() < self.located_end()
            && let Some((_, bytes)) = self.recent.pop_front()
        {
            self.recent_bytes -= cached_bytes(&bytes);
        }
    }

    /// Removes all entries from `end` on.
    pub(super) fn truncate(&mut self, end: u64, segments: &mut Segments) {
        let before = self.bounds.end;
        // A truncation always applies.
        let _ = self.bounds.apply(&Record::Truncate(end));
        let gone = if self.bounds.is_pristine() { before } else { before - self.bounds.end };
        for _ in 0..gone.min(self.recent.len() as u64) {
            self.recent_bytes -= self.recent.pop_back().map_or(0, |(_, bytes)| cached_bytes(&bytes));
        }
        let kept = self.bounds.end - self.bounds.first;
        while self.locations.len() as u64 > kept {
            self.locations.pop_back().into_iter().for_each(|location| shrink(segments, location));
        }
    }

    /// Removes all entries up to and including `upto`.
    pub(super) fn purge(&mut self, upto: u64, id: &Bytes, segments: &mut Segments) {
        let before = self.bounds.first;
        // A purge always applies.
        let _ = self.bounds.apply(&Record::Purge(upto, id.clone()));
        for _ in 0..(self.bounds.first - before).min(self.locations.len() as u64) {
            self.locations.pop_front().into_iter().for_each(|location| shrink(segments, location));
        }
        while self.recent.len() as u64 > self.bounds.end - self.bounds.first {
            self.recent_bytes -= self.recent.pop_front().map_or(0, |(_, bytes)| cached_bytes(&bytes));
        }
    }

    /// The group is removed, so none of its entries is live any more.
    pub(super) fn release(self, segments: &mut Segments) {
        self.locations.into_iter().for_each(|location| shrink(segments, location));
    }

    /// The location of an entry, if it has one.
    pub(super) fn location_of(&self, index: u64) -> Option<Location> {
        self.locations.get(usize::try_from(index.checked_sub(self.bounds.first)?).ok()?).copied()
    }

    /// Changes an entry's location from `old` to `new`, unless it has changed already.
    pub(super) fn moved(&mut self, index: u64, old: Location, new: Location, segments: &mut Segments) {
        if self.location_of(index) == Some(old) {
            self.locations[(index - self.bounds.first) as usize] = new;
            shrink(segments, old);
            grow(segments, new);
        }
    }

    /// The existing entries of `from..to`.
    pub(super) fn find(&self, from: u64, to: u64) -> Vec<(u64, Found)> {
        let in_memory = self.first_cached();
        let wanted = from.max(self.bounds.first)..to.min(self.bounds.end);
        wanted.filter_map(|index| Some((index, self.found(index, in_memory)?))).collect()
    }

    fn found(&self, index: u64, in_memory: u64) -> Option<Found> {
        match index.checked_sub(in_memory) {
            Some(at) => self.recent.get(at as usize).map(|(_, bytes)| Found::Here(bytes.clone())),
            None => self.location_of(index).map(Found::At),
        }
    }
}

fn grow(segments: &mut Segments, location: Location) {
    if let Some(segment) = segments.get_mut(&location.segment) {
        segment.live += location.record_bytes();
    }
}

fn shrink(segments: &mut Segments, location: Location) {
    if let Some(segment) = segments.get_mut(&location.segment) {
        segment.live -= location.record_bytes();
    }
}

/// All groups by ID.
pub(super) type Groups = BTreeMap<GroupId, Group>;
