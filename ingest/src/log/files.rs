//! The files of the logs. All are in one folder.
//!
//! | name | content |
//! | --- | --- |
//! | `INGEST-NODE-EPOCH-NUMBER.open` | frames. If NODE is another node, it is a copy |
//! | `INGEST-NODE-EPOCH-NUMBER.sealed-REVISION` | frames, to be converted with the views of that revision |
//! | `INGEST-NODE-EPOCH-NUMBER.damaged` | a sealed segment with a wrong checksum, kept for the operator |
//! | `INGEST-NODE-EPOCH-NUMBER.kept` | a copy that may have more frames than NODE has delivered, kept for the operator |
//! | `INGEST.plan-REVISION` | the ingest's record, as the metadata encodes it. REVISION is its `modified_on` |
//!
//! With its plans, a log can be delivered after the ingest was changed or deleted.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::disk;
use rookery_base::disk::{DiskFile, SharedDisk, read_all};
use rookery_base::ids::{IngestId, NodeId};
use rookery_metadata::{Ingest, decode_record, encode_record};
use rookery_proto::ingest::SegmentName;

use crate::frame;

/// Identifies a segment in the whole cluster. The order is that of their delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentId {
    pub ingest: IngestId,
    /// The node that accepted its frames.
    pub node: NodeId,
    pub epoch: u64,
    pub number: u64,
}

impl SegmentId {
    pub fn named(node: NodeId, SegmentName { ingest, epoch, number }: SegmentName) -> Self {
        Self { ingest: IngestId(ingest), node, epoch, number }
    }

    pub fn name(self) -> SegmentName {
        SegmentName { ingest: self.ingest.0, epoch: self.epoch, number: self.number }
    }

    fn parse(text: &str) -> Option<Self> {
        let numbers: Vec<u64> = text.split('-').map(|part| part.parse().ok()).collect::<Option<_>>()?;
        let [ingest, node, epoch, number] = numbers[..] else { return None };
        Some(Self { ingest: IngestId(ingest), node: NodeId(node), epoch, number })
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.ingest, self.node, self.epoch, self.number)
    }
}

/// The ending of a segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Open,
    Sealed(UnixMillis),
    Damaged,
    Kept,
}

/// The files of one ingest.
#[derive(Clone, Default)]
pub struct Found {
    pub segments: BTreeMap<SegmentId, Stage>,
    pub plans: Vec<UnixMillis>,
    pub damaged: Vec<SegmentId>,
    pub has_kept: bool,
}

pub struct Files {
    disk: SharedDisk,
    folder: PathBuf,
}

impl Files {
    pub fn new(disk: SharedDisk, folder: PathBuf) -> Self {
        Self { disk, folder }
    }

    pub fn path(&self, id: SegmentId, stage: Stage) -> PathBuf {
        self.folder.join(match stage {
            Stage::Open => format!("{id}.open"),
            Stage::Sealed(revision) => format!("{id}.sealed-{}", revision.0),
            Stage::Damaged => format!("{id}.damaged"),
            Stage::Kept => format!("{id}.kept"),
        })
    }

    fn plan_path(&self, id: IngestId, revision: UnixMillis) -> PathBuf {
        self.folder.join(format!("{id}.plan-{}", revision.0))
    }

    pub fn list(&self) -> io::Result<BTreeMap<IngestId, Found>> {
        let names = match self.disk.list(&self.folder) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let mut all = BTreeMap::<IngestId, Found>::new();
        for (stem, ending) in names.iter().filter_map(|name| name.split_once('.')) {
            let revision = |prefix| ending.strip_prefix(prefix)?.parse().ok().map(UnixMillis);
            let stage = if ending == "open" { Some(Stage::Open) } else { revision("sealed-").map(Stage::Sealed) };
            if let Some((id, stage)) = SegmentId::parse(stem).zip(stage) {
                all.entry(id.ingest).or_default().segments.insert(id, stage);
            } else if let Some((id, revision)) = stem.parse().ok().zip(revision("plan-")) {
                all.entry(IngestId(id)).or_default().plans.push(revision);
            } else if let Some(id) = SegmentId::parse(stem).filter(|_| ending == "damaged") {
                all.entry(id.ingest).or_default().damaged.push(id);
            } else if let Some(id) = SegmentId::parse(stem).filter(|_| ending == "kept") {
                all.entry(id.ingest).or_default().has_kept = true;
            }
        }
        Ok(all)
    }

    pub fn save_plan(&self, ingest: &Ingest) -> io::Result<()> {
        self.disk.create_dir_all(&self.folder)?;
        self.folder.parent().map_or(Ok(()), |data| self.disk.sync_dir(data))?;
        let partial = self.folder.join(format!("{}.partial", ingest.id));
        let plan = encode_record(ingest);
        let (file, path) = (self.disk.create(&partial)?, self.plan_path(ingest.id, ingest.modified_on));
        disk::replace(&*self.disk, &*file, &partial, &path, [&plan[..]])
    }

    pub fn read_plan(&self, id: IngestId, revision: UnixMillis) -> io::Result<Ingest> {
        decode_record(&read_all(&*self.disk.open(&self.plan_path(id, revision))?)?, "plan").map_err(io::Error::other)
    }

    pub fn remove_plan(&self, id: IngestId, revision: UnixMillis) -> io::Result<()> {
        self.disk.remove(&self.plan_path(id, revision))
    }

    /// Creates an open segment durably. A plan must have been saved before.
    pub fn create(&self, id: SegmentId) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.disk.create(&self.path(id, Stage::Open))?;
        self.disk.sync_dir(&self.folder).inspect_err(|_| _ = self.remove(id, Stage::Open)).map(|()| file)
    }

    pub fn open(&self, id: SegmentId, stage: Stage) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(&self.path(id, stage))
    }

    /// The bytes of those segments that can be opened.
    pub fn bytes_of(&self, segments: &BTreeMap<SegmentId, Stage>) -> u64 {
        segments.iter().filter_map(|(id, stage)| self.open(*id, *stage).ok()?.len().ok()).sum()
    }

    pub fn read(&self, id: SegmentId, stage: Stage) -> io::Result<Bytes> {
        read_all(&*self.open(id, stage)?).map(Bytes::from)
    }

    /// When the first frame of a segment entered the log.
    pub fn first_time(&self, id: SegmentId, stage: Stage) -> Option<UnixMillis> {
        let mut header = [0; frame::HEADER_BYTES];
        self.open(id, stage).and_then(|file| file.read_at(0, &mut header)).ok()?;
        // The header ends with the time. A power failure may have left zeros there.
        header.last_chunk().map(|time| UnixMillis(u64::from_be_bytes(*time))).filter(|time| time.0 > 0)
    }

    /// Cuts off what a crash has left after the last whole frame of an open segment. Returns its new length.
    /// A rest that may have acknowledged frames stays, so that the delivery treats the segment as damaged.
    pub fn mend(&self, id: SegmentId) -> io::Result<u64> {
        let file = self.open(id, Stage::Open)?;
        let bytes = read_all(&*file)?;
        let intact = frame::intact(&bytes);
        if frame::may_have_frame(&bytes[intact..]) {
            return Ok(bytes.len() as u64);
        }
        if intact < bytes.len() {
            let (segment, bytes) = (id, bytes.len() - intact);
            tracing::info!(%segment, bytes, "a crash has interrupted a write to the log of an ingest; the incomplete write is truncated");
            file.set_len(intact as u64)?;
        }
        file.sync_data().map(|()| intact as u64)
    }

    /// Seals an open segment, and returns its stage. A segment that cannot be renamed is delivered all the same:
    /// otherwise a full disk would stay full.
    pub fn seal(&self, id: SegmentId, plan: &Ingest) -> Stage {
        let sealed = Stage::Sealed(plan.modified_on);
        if self.rename(id, Stage::Open, sealed).is_err() {
            return Stage::Open;
        }
        // If the name is lost, the segment is sealed again after the next start.
        let _ = self.disk.sync_dir(&self.folder);
        sealed
    }

    /// Keeps a file for the operator, durably. An empty file stands for one that is missing.
    pub fn set_aside(&self, id: SegmentId, from: Stage, to: Stage) -> io::Result<()> {
        match self.rename(id, from, to) {
            // After a failed sync, the file has its new name already.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.open(id, to).or_else(|_| self.disk.create(&self.path(id, to)))?;
            }
            renamed => renamed?,
        }
        self.disk.sync_dir(&self.folder)
    }

    fn rename(&self, id: SegmentId, from: Stage, to: Stage) -> io::Result<()> {
        self.disk.rename(&self.path(id, from), &self.path(id, to))
    }

    /// Not durable: a segment that is there again after a crash has its marker already.
    pub fn remove(&self, id: SegmentId, stage: Stage) -> io::Result<()> {
        self.disk.remove(&self.path(id, stage))
    }

    /// Removes the segments and plans of an ingest, durably, but no file that is kept for the operator. The plans go last,
    /// because the segments need them after a crash.
    pub fn remove_all(&self, id: IngestId) -> io::Result<()> {
        let Found { segments, plans, .. } = self.list()?.remove(&id).unwrap_or_default();
        self.remove_durably(segments.into_iter().map(|(segment, stage)| self.path(segment, stage)))?;
        self.remove_durably(plans.into_iter().map(|revision| self.plan_path(id, revision)))
    }

    fn remove_durably(&self, paths: impl Iterator<Item = PathBuf>) -> io::Result<()> {
        for path in paths {
            match self.disk.remove(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        self.disk.sync_dir(&self.folder)
    }
}
