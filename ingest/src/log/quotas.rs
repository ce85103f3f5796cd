//! What the logs of a node compete for. Costly views, slow destinations and backlogs of one namespace take neither the
//! turns, the memory nor the disk of another.

use rookery_base::quota::{Holder, Limits, Permit, Quota};

/// Segments that are converted at a time.
const CONVERSIONS: Limits = Limits { node: 3, namespace: 1, ..Limits::NONE };
/// Each concurrent conversion of a segment needs this many bytes of the node's memory for transfers.
const BYTES_FOR_CONVERSION: u64 = 128 << 20;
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

pub struct Quotas {
    pub conversions: Quota,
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

/// The bytes that one log has on the disk.
pub struct DiskBytes([Permit; 2]);

impl Quotas {
    /// One log may have `backlog_bytes`. Bodies may take `transfer_bytes` of memory, and so may objects.
    pub fn new(backlog_bytes: u64, transfer_bytes: u64) -> Self {
        let disk =
            |backlogs: u64| Quota::new(Limits { account: backlogs.saturating_mul(backlog_bytes), ..Limits::NONE });
        Self {
            conversions: Quota::new(CONVERSIONS.at_most((transfer_bytes / BYTES_FOR_CONVERSION).max(1))),
            rebuilds: Quota::new(REBUILDS.at_most((transfer_bytes / BYTES_FOR_CONVERSION).max(1))),
            object_bytes: Quota::new(OBJECT_BYTES.at_most(transfer_bytes)),
            largest_objects: OBJECT_BYTES.namespace.min(transfer_bytes / 2),
            requests: Quota::new(REQUESTS),
            trials: Quota::new(TRIALS),
            body_bytes: Quota::new(BODY_BYTES.at_most(transfer_bytes)),
            full: disk(FULL_BACKLOGS),
            overfull: disk(OVERFULL_BACKLOGS),
        }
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
