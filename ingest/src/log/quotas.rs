//! What the logs of a node compete for. Costly views, slow destinations and backlogs of one namespace take neither the
//! turns, the memory nor the disk of another.

use rookery_base::headroom::{Headroom, Reservation};
use rookery_base::quota::{Holder, Limits, Permit, Quota};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::render::{MAX_DEAD_BYTES, MAX_ROWS_BYTES, MAX_SEGMENT_BYTES};

/// Segments that are converted at a time.
const CONVERSIONS: Limits = Limits { node: 3, namespace: 1, ..Limits::NONE };
/// A conversion takes up to so many times the size of its segment: for the segment, its columns and two outputs.
const SEGMENT_COPIES: u64 = 4;
/// A conversion that outgrows the memory for conversions takes free memory in steps of this size.
const GROWTH_BYTES: u64 = 16 << 20;
/// Bytes of the objects that are being uploaded. The last conversion of a namespace may exceed it.
const OBJECT_BYTES: Limits = Limits { node: 512 << 20, account: 384 << 20, namespace: 96 << 20, ..Limits::NONE };
/// Rebuilds of views at a time. Each holds one large compressed segment, or a few small ones.
const REBUILDS: Limits = Limits { node: 4, namespace: 1, ..Limits::NONE };
/// Requests to destinations at a time.
const REQUESTS: Limits = Limits { node: 1024, account: 128, ..Limits::NONE };
/// Trials of destinations at a time. A log has one, so this is twice the most ingests. Callers of the API get the rest.
const TRIALS: Limits = Limits { node: 512, account: 128, ..Limits::NONE };
/// Bytes of the bodies of requests in memory. Each ingest counts as a client.
const BODY_BYTES: Limits = Limits { node: 512 << 20, account: 256 << 20, client: 64 << 20, ..Limits::NONE };
/// What an account has on the disk when its logs are full, in multiples of the bytes that one log may have.
const FULL_BACKLOGS: u64 = 8;
/// The same when nothing may be written any more.
const OVERFULL_BACKLOGS: u64 = 10;

/// The memory that all logs of a node may take, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// For the bodies of requests.
    pub bodies: u64,
    /// For segments while they are converted.
    pub conversions: u64,
    /// For objects while they are uploaded.
    pub objects: u64,
}

/// What a conversion makes of a segment with so many bytes.
#[derive(Clone, Copy, Debug)]
pub enum Conversion {
    /// The compressed segment, and the Parquet file with all records.
    Whole(u64),
    /// The files of one view.
    View(u64),
}

pub struct Quotas {
    pub conversions: Quota,
    /// KiB. It serves in order, so small conversions cannot starve a large one.
    conversion_memory: Semaphore,
    conversion_kib: u32,
    headroom: Headroom,
    /// A segment is sealed at this size, so that its conversion fits.
    pub largest_segment: u64,
    pub rebuilds: Quota,
    pub object_bytes: Quota,
    /// The objects of one conversion count for at most this. With more, they could take what is left for other
    /// namespaces.
    pub largest_objects: u64,
    pub requests: Quota,
    pub trials: Quota,
    pub body_bytes: Quota,
    /// These two count the same bytes: of segments and copies, also of deleted ingests.
    full: Quota,
    overfull: Quota,
}

/// The memory that one conversion may take.
pub struct Allowance {
    headroom: Headroom,
    /// What it takes from the start, and the most that it may take now, in bytes.
    first: u64,
    most: u64,
    /// For the last step. The earlier ones are allocated, and so count as used.
    step: Option<Reservation>,
}

impl Allowance {
    /// The conversion has made so many bytes.
    ///
    /// # Errors
    /// The node has no free memory for more.
    pub fn grow(&mut self, made: u64) -> Result<(), String> {
        let Some(excess) = (self.first + made).checked_sub(self.most).filter(|excess| *excess > 0) else {
            return Ok(());
        };
        self.step = None;
        self.step = Some(reserve(&self.headroom, excess + GROWTH_BYTES)?);
        self.most += excess + GROWTH_BYTES;
        Ok(())
    }
}

fn reserve(headroom: &Headroom, bytes: u64) -> Result<Reservation, String> {
    let mib = bytes.div_ceil(1 << 20);
    headroom.try_reserve(bytes).ok_or_else(|| format!("this node lacks {mib} MiB of free memory to convert a segment"))
}

/// The bytes that one log has on the disk.
pub struct DiskBytes([Permit; 2]);

impl Quotas {
    /// One log may have `backlog_bytes`.
    pub fn new(backlog_bytes: u64, memory: Memory, headroom: Headroom) -> Self {
        // A semaphore has fewer than 2^29 permits on a platform with 32 bits.
        let conversion_kib = (memory.conversions >> 10).min(1 << 28) as u32;
        let disk =
            |backlogs: u64| Quota::new(Limits { account: backlogs.saturating_mul(backlog_bytes), ..Limits::NONE });
        Self {
            conversions: Quota::new(CONVERSIONS),
            conversion_memory: Semaphore::new(conversion_kib as usize),
            conversion_kib,
            headroom,
            largest_segment: memory.conversions / SEGMENT_COPIES,
            rebuilds: Quota::new(REBUILDS.at_most((memory.conversions / MAX_SEGMENT_BYTES).max(1))),
            object_bytes: Quota::new(OBJECT_BYTES.at_most(memory.objects)),
            largest_objects: OBJECT_BYTES.namespace.min(memory.objects / 2),
            requests: Quota::new(REQUESTS),
            trials: Quota::new(TRIALS),
            body_bytes: Quota::new(BODY_BYTES.at_most(memory.bodies)),
            full: disk(FULL_BACKLOGS),
            overfull: disk(OVERFULL_BACKLOGS),
        }
    }

    /// Waits for the most memory that `conversion` may need. If that exceeds all of it, the conversion runs alone.
    pub async fn memory_for(&self, conversion: Conversion) -> Option<SemaphorePermit<'_>> {
        let bytes = match conversion {
            Conversion::Whole(segment) => SEGMENT_COPIES * segment,
            Conversion::View(segment) => segment + (MAX_ROWS_BYTES + MAX_DEAD_BYTES) as u64,
        };
        let kib = bytes.div_ceil(1024).min(self.conversion_kib.into()) as u32;
        // The semaphore is never closed.
        self.conversion_memory.acquire_many(kib).await.ok()
    }

    /// For a conversion that has got [`Quotas::memory_for`].
    ///
    /// # Errors
    /// It needs more than that from the start, and the node has no free memory.
    pub fn allowance(&self, conversion: Conversion) -> Result<Allowance, String> {
        let first = match conversion {
            Conversion::Whole(segment) => SEGMENT_COPIES * segment,
            Conversion::View(segment) => segment,
        };
        let most = u64::from(self.conversion_kib) << 10;
        let mut allowance = Allowance { headroom: self.headroom.clone(), first, most, step: None };
        allowance.grow(0).map(|()| allowance)
    }

    /// For a compressed segment that a rebuild downloads.
    ///
    /// # Errors
    /// The node has no free memory for it.
    pub fn memory_to_download(&self, bytes: u64) -> Result<Reservation, String> {
        reserve(&self.headroom, bytes)
    }

    /// For a new log of `namespace`: none yet.
    pub fn disk_bytes(&self, namespace: Holder) -> DiskBytes {
        DiskBytes([self.full.permit(namespace), self.overfull.permit(namespace)])
    }

    /// Whether callers should send nothing for now.
    pub fn is_full(&self, namespace: &Holder) -> bool {
        !self.full.has_room(namespace, 1)
    }

    /// Whether nothing may be written, not even copies, or the messages that were on their way when it became full.
    pub fn is_overfull(&self, namespace: &Holder) -> bool {
        !self.overfull.has_room(namespace, 1)
    }

    /// Bytes of the disk that `namespace` must leave free for others.
    pub fn must_leave(&self, namespace: &Holder) -> u64 {
        self.full.must_leave(namespace)
    }
}

impl DiskBytes {
    /// The log has `bytes` now. Returns whether that is less than before.
    pub fn set(&mut self, bytes: u64) -> bool {
        let is_less = bytes < self.0[0].amount();
        self.0.iter_mut().for_each(|permit| permit.set(bytes));
        is_less
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn conversions_share_their_memory_and_one_that_needs_more_runs_alone() {
        let quotas = Quotas::new(0, Memory { bodies: 0, conversions: 12 << 20, objects: 0 }, Headroom::default());
        let begin = |conversion| quotas.memory_for(conversion).now_or_never();
        let small = [1 << 20, 2 << 20].map(|bytes| begin(Conversion::Whole(bytes)).unwrap());
        assert!(begin(Conversion::Whole(1)).is_none());
        drop(small);
        let view = begin(Conversion::View(1)).unwrap();
        assert!(begin(Conversion::Whole(1)).is_none());
        drop(view);
        assert!(begin(Conversion::Whole(MAX_SEGMENT_BYTES)).is_some());
    }

    #[test]
    fn a_conversion_outgrows_its_part_only_into_free_memory() {
        let memory = Memory { bodies: 0, conversions: 12 << 20, objects: 0 };
        let [full, roomy] = [10 << 20, 20 << 20].map(|free| Quotas::new(0, memory, Headroom::new(free, || Some(0))));
        let mut view = full.allowance(Conversion::View(2 << 20)).unwrap();
        assert_eq!(view.grow(9 << 20), Ok(()));
        assert_eq!(view.grow(11 << 20).unwrap_err(), "this node lacks 17 MiB of free memory to convert a segment");
        assert!(full.allowance(Conversion::Whole(4 << 20)).is_err());
        let mut view = roomy.allowance(Conversion::View(2 << 20)).unwrap();
        assert!((1..60).all(|mib| view.grow(mib << 20).is_ok()));
    }
}
