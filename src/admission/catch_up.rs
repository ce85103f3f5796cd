//! Brings this node's metadata up to date before it refuses a client.

use rookery_cluster::clock::{Moment, SharedClock};
use rookery_cluster::metadata::Metadata;
use tokio::sync::Mutex;

/// A credential may be newer than this node's copy of the metadata (P1). So before a client is refused, the node reads
/// from the cluster. Many clients share one read, so a flood of bad tokens causes no flood of reads.
pub(super) struct CatchUp {
    metadata: Metadata,
    clock: SharedClock,
    /// When the last successful read began.
    last: Mutex<Option<Moment>>,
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
        if last.is_some_and(|began| began >= asked) {
            return true;
        }
        let began = self.clock.now();
        let read = self.metadata.read().await.is_ok();
        if read {
            *last = Some(began);
        }
        read
    }
}
