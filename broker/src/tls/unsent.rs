//! Bounds the records that a node's TLS connections keep for full sockets.
//!
//! Subscribers share a large message, but each has its own encrypted copy of what its socket has not taken. That is known only
//! after the write. So writes become short while the node keeps too much.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Plain bytes in a short write.
pub(super) const SHORT_WRITE_BYTES: usize = 4 << 10;
/// What a connection may keep without being counted, bytes: the records of a short write.
const UNCOUNTED_BYTES: usize = SHORT_WRITE_BYTES * 3 / 2;

/// The records that all connections of a node keep.
#[derive(Debug)]
pub struct UnsentRecords {
    most: usize,
    bytes: AtomicUsize,
}

impl UnsentRecords {
    /// Writes are short while they take more than `most` bytes.
    pub fn new(most: usize) -> Arc<Self> {
        Arc::new(Self { most, bytes: AtomicUsize::new(0) })
    }
}

/// One connection's part of [`UnsentRecords`].
pub(super) struct Part {
    all: Arc<UnsentRecords>,
    bytes: usize,
}

impl Part {
    pub fn of(all: Arc<UnsentRecords>) -> Self {
        Self { all, bytes: 0 }
    }

    pub fn needs_short_writes(&self) -> bool {
        self.all.bytes.load(Ordering::Relaxed) > self.all.most
    }

    /// The connection now keeps so many bytes of records.
    pub fn set(&mut self, unsent: usize) {
        let bytes = unsent.saturating_sub(UNCOUNTED_BYTES);
        if bytes != self.bytes {
            self.all.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.all.bytes.fetch_sub(std::mem::replace(&mut self.bytes, bytes), Ordering::Relaxed);
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.set(0);
    }
}
