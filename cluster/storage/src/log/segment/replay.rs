//! Opens the segment log: reads and checks every segment, and builds the index.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rookery_base::disk::{Disk, read_all};
use rookery_base::ids::GroupId;

use super::super::open_error::LogOpenError;
use super::Segment;
use super::bounds::Bounds;
use super::format::{BATCH_HEADER, BatchKind, ENTRY_HEADER, FileHeader, Reader, Record};
use super::group::{Group, Groups, Location, Segments};
use super::locations::Locations;
use super::scan::scan;

/// The content of the log.
pub(super) struct Replayed {
    pub(super) groups: Groups,
    /// The same groups as the writer needs them.
    pub(super) written: BTreeMap<GroupId, Bounds>,
    pub(super) segments: Segments,
    /// Header of the last segment, if there is one.
    pub(super) current: Option<FileHeader>,
    /// Number of the next batch.
    pub(super) next_batch: u64,
}

/// Path of a segment's file.
pub(super) fn segment_path(dir: &Path, id: u64) -> PathBuf {
    dir.join(format!("{id:016x}.seg"))
}

fn segment_id(name: &str) -> Option<u64> {
    name.strip_suffix(".seg").filter(|hex| hex.len() == 16).and_then(|hex| u64::from_str_radix(hex, 16).ok())
}

/// Reads all segments in `dir`. Cuts off a torn last write, and syncs that. Changes nothing else.
pub(super) fn replay(dir: &Path, disk: &dyn Disk) -> Result<Replayed, LogOpenError> {
    let io = |e| LogOpenError::io(dir, e);
    let names = disk.list(dir).map_err(io)?;
    for unfinished in names.iter().filter(|name| name.ends_with(".seg.new")) {
        disk.remove(&dir.join(unfinished)).map_err(io)?;
    }
    let ids: Vec<u64> = names.iter().filter_map(|name| segment_id(name)).collect();
    if let Some(gap) = ids.windows(2).find(|pair| pair[0] + 1 != pair[1]) {
        let missing = segment_path(dir, gap[0] + 1);
        return Err(LogOpenError::damaged(&missing, "the segment", "it is missing, although later ones exist"));
    }
    let mut replay = Replay::default();
    for id in &ids {
        replay.segment(dir, disk, *id, Some(id) == ids.last())?;
    }
    replay.finish(dir)
}

#[derive(Default)]
struct Replay {
    written: BTreeMap<GroupId, Bounds>,
    locations: BTreeMap<GroupId, Locations>,
    segments: Segments,
    current: Option<FileHeader>,
    next_batch: u64,
}

impl Replay {
    fn segment(&mut self, dir: &Path, disk: &dyn Disk, id: u64, is_last: bool) -> Result<(), LogOpenError> {
        let path = segment_path(dir, id);
        let io = |e| LogOpenError::io(&path, e);
        let file = disk.open(&path).map_err(io)?;
        let bytes = read_all(&*file).map_err(io)?;
        let first = self.current.map(|_| self.next_batch);
        let found = scan(&path, &bytes, id, first, is_last)?;
        for (at, head, body) in &found.batches {
            let bad = |what: &str| LogOpenError::damaged(&path, format!("byte {at} (batch {})", head.number), what);
            match (head.kind, head.number == found.header.first_batch) {
                (BatchKind::Checkpoint, true) => self.checkpoint(body),
                (BatchKind::Data | BatchKind::Closed, false) => self.data(id, at + BATCH_HEADER, body),
                _ => Err("a segment's first batch must be a checkpoint, and no other may be one"),
            }
            .map_err(bad)?;
            self.next_batch = head.number + 1;
        }
        if is_last {
            if found.torn {
                tracing::warn!(segment = id, at = found.end, "removing a write that a crash has interrupted");
                file.set_len(found.end as u64).map_err(io)?;
            }
            // The last batch may be only in the page cache: if the process was killed before its sync, or after a
            // failed sync, whose pages count as clean. Readers see it from now on, so it is written and synced again.
            let last = found.batches.last().map_or(found.end, |(at, ..)| *at);
            file.write_at(last as u64, &bytes[last..found.end]).map_err(io)?;
            file.sync_data().map_err(io)?;
        }
        self.current = Some(found.header);
        self.segments.insert(id, Segment { file, len: found.end as u64, live: 0 });
        Ok(())
    }

    /// Handles a checkpoint. The one of the oldest segment gives the initial state. The others must agree with the
    /// state that was read.
    fn checkpoint(&mut self, body: &[u8]) -> Result<(), &'static str> {
        let mut reader = Reader::new(body, true);
        let mut groups = BTreeMap::new();
        while reader.left() > 0 {
            match Record::decode(&mut reader)? {
                (group, Record::Group(bounds)) => groups.insert(group, bounds),
                _ => return Err("a checkpoint has an unexpected record"),
            };
        }
        if self.current.is_some() && groups != self.written {
            return Err("the checkpoint does not agree with the segments before it");
        }
        if self.current.is_none() {
            self.locations = groups.iter().map(|(group, bounds)| (*group, Locations::before(bounds))).collect();
            self.written = groups;
        }
        Ok(())
    }

    fn data(&mut self, segment: u64, start: usize, body: &[u8]) -> Result<(), &'static str> {
        let mut reader = Reader::new(body, true);
        while reader.left() > 0 {
            let offset = start + body.len() - reader.left();
            let (group, record) = Record::decode(&mut reader)?;
            let next = start + body.len() - reader.left();
            let len = (next - offset).saturating_sub(ENTRY_HEADER) as u32;
            self.record(group, &record, Location { segment, offset: offset as u32, len })?;
        }
        Ok(())
    }

    fn record(&mut self, group: GroupId, record: &Record, location: Location) -> Result<(), &'static str> {
        match record {
            Record::Remove => {
                self.written.remove(&group);
                self.locations.remove(&group);
                return Ok(());
            }
            // Otherwise there would be entries without locations.
            Record::Group(_) => return Err("a group's state is outside a checkpoint"),
            _ => {}
        }
        let bounds = self.written.entry(group).or_default();
        let locations = self.locations.entry(group).or_default();
        bounds.apply(record)?;
        match record {
            Record::Entry(index, _) => locations.push(*index, location),
            Record::Moved(index, _) => locations.moved(*index, location),
            Record::Truncate(_) | Record::Purge(..) => locations.cut(bounds),
            _ => {}
        }
        Ok(())
    }

    fn finish(mut self, dir: &Path) -> Result<Replayed, LogOpenError> {
        let mut groups = Groups::new();
        for (id, locations) in self.locations {
            let Some(written) = self.written.get(&id) else { continue };
            let locations = locations.all_from(written.first).map_err(|hole| {
                LogOpenError::damaged(dir, format!("group {id}, entry {hole}"), "it is in no segment")
            })?;
            for location in &locations {
                if let Some(segment) = self.segments.get_mut(&location.segment) {
                    segment.live += location.record_bytes();
                }
            }
            let mut bounds = written.clone();
            bounds.committed = bounds.committed.map(|c| c.min(bounds.end.saturating_sub(1)));
            groups.insert(id, Group::replayed(bounds, locations));
        }
        let Replay { written, segments, current, next_batch, .. } = self;
        Ok(Replayed { groups, written, segments, current, next_batch })
    }
}
