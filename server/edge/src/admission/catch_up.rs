//! Brings this node's metadata up to date before it refuses a client.

use rookery_base::clock::{Moment, SharedClock};
use rookery_metadata::Metadata;
use tokio::sync::Mutex;

/// A credential may be newer than this node's copy of the metadata (P1). So before a client is refused, the node reads
/// from the cluster. Many clients share one read, so a flood of bad tokens causes no flood of reads.
pub(super) struct CatchUp {
    metadata: Metadata,
    clock: SharedClock,
    /// When the last read began, and whether it succeeded.
    last: Mutex<Option<(Moment, bool)>>,
}

impl CatchUp {
    pub(super) fn new(metadata: Metadata, clock: SharedClock) -> Self {
        Self { metadata, clock, last: Mutex::new(None) }
    }

    /// Waits until this node's copy has everything that was acknowledged before the call; `false` if the cluster does
    /// not answer.
    pub(super) async fn run(&self) -> bool {
        let asked = self.clock.now();
        let mut last = self.last.lock().await;
        if let Some((_, read)) = last.filter(|(began, _)| *began >= asked) {
            return read;
        }
        let began = self.clock.now();
        let read = self.metadata.read().await.is_ok();
        *last = Some((began, read));
        read
    }
}
