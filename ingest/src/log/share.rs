//! What the logs of one account share, so that costly views, slow destinations and backlogs take neither the turns, the
//! memory nor the disk of other accounts.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Log;

/// Bytes of the objects that are being uploaded. A larger set of objects takes them all.
pub const OBJECT_BYTES: u32 = 96 << 20;
/// Requests to destinations at a time. All accounts together have 1,024.
const REQUESTS: usize = 64;
/// Bytes of the bodies of requests in memory.
const BODY_BYTES: usize = 128 << 20;
/// All its logs are full when they and their copies have this many times the bytes that one log may have.
const BACKLOGS: u64 = 4;

/// No semaphore is ever closed.
pub struct Share {
    pub conversion: Semaphore,
    pub object_bytes: Semaphore,
    pub requests: Semaphore,
    pub body_bytes: Semaphore,
    /// Bytes that one log may have.
    backlog_bytes: u64,
    /// Bytes of its segments and copies, also of deleted ingests.
    disk_bytes: AtomicU64,
    logs: Mutex<Vec<Weak<Log>>>,
}

impl Share {
    pub fn new(backlog_bytes: u64) -> Self {
        Self {
            conversion: Semaphore::new(1),
            object_bytes: Semaphore::new(OBJECT_BYTES as usize),
            requests: Semaphore::new(REQUESTS),
            body_bytes: Semaphore::new(BODY_BYTES),
            backlog_bytes,
            disk_bytes: AtomicU64::new(0),
            logs: Mutex::default(),
        }
    }

    pub fn join(&self, log: &Arc<Log>) {
        let mut logs = self.logs.lock();
        logs.retain(|log| log.strong_count() > 0);
        logs.push(Arc::downgrade(log));
    }

    pub fn logs(&self) -> Vec<Arc<Log>> {
        self.logs.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// A log that had `before` bytes on the disk has `after` now. Returns whether this has made room.
    pub fn charge(&self, before: u64, after: u64) -> bool {
        if after >= before {
            self.disk_bytes.fetch_add(after - before, SeqCst);
            return false;
        }
        let (all, most) = (self.disk_bytes.fetch_sub(before - after, SeqCst), BACKLOGS * self.backlog_bytes);
        all >= most && all - (before - after) < most
    }

    /// Whether callers should send nothing for now.
    pub fn is_full(&self) -> bool {
        self.disk_bytes.load(SeqCst) >= BACKLOGS * self.backlog_bytes
    }

    /// Whether nothing may be written, not even copies, or the messages that were on their way when it became full.
    pub fn is_overfull(&self) -> bool {
        self.disk_bytes.load(SeqCst) >= (BACKLOGS + 1) * self.backlog_bytes
    }
}
