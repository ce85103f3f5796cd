//! Sends fewer requests to a follower that commits do not need.
//!
//! A request costs about the same for one entry as for ten: the wake-ups of threads, and a sync. So a follower that has
//! confirmed entries after their commit is *spare*, and its next entries gather while the others commit them.

use std::time::Duration;

use tokio::time::timeout;

use crate::store::Progress;

/// How long the others may take for one commit before the spare follower gets its entries.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_millis(3);
/// After a request of this size, a larger one would save little. The follower may also be catching up.
const SMALL_BYTES: usize = 16 << 10;

/// Whether a follower is spare, which has just confirmed so many bytes of entries up to the index `last`.
pub(super) fn is_spare(log: &Progress, last: u64, bytes: usize) -> bool {
    (1..SMALL_BYTES).contains(&bytes) && last <= *log.committed.borrow()
}

/// Returns when a commit is late, or the log is closed.
pub(super) async fn until_needed(log: &mut Progress) {
    let mut committed = *log.committed.borrow();
    while let Ok(last) = log.appended.wait_for(|last| *last > committed).await.map(|last| *last) {
        match timeout(COMMIT_TIMEOUT, log.committed.wait_for(|index| *index >= last)).await {
            Ok(Ok(index)) => committed = *index,
            _ => return,
        }
    }
}
