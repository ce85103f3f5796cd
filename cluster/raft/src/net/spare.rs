//! Sends fewer requests to a follower that commits do not need.
//!
//! A request costs about the same for one entry as for ten: the wake-ups of threads, and a sync. So a follower that has
//! confirmed entries after their commit is *spare*, and its next entries gather while the others commit them.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::store::Progress;

/// How long the others may take for one commit before the spare follower gets its entries, at least.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_millis(3);
/// After a request of this size, a larger one would save little. The follower may also be catching up.
const SMALL_BYTES: usize = 16 << 10;

/// A follower that has taken longer for its last request waits no longer because of that.
const SLOWEST: Duration = Duration::from_millis(100);

/// How long a spare follower's entries gather. On busy machines all commits take longer, and that is when saving
/// requests matters most. So both times follow the time that the follower's last request has taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wait {
    /// The whole wait.
    pub(super) longest: Duration,
    /// How long one commit may take.
    pub(super) commit: Duration,
}

impl Wait {
    pub(super) fn after(request: Duration, linger: Duration) -> Self {
        let request = request.min(SLOWEST);
        Self { longest: linger.max(4 * request), commit: COMMIT_TIMEOUT.max(2 * request) }
    }
}

/// Whether a follower is spare, which has just confirmed so many bytes of entries up to the index `last`.
pub(super) fn is_spare(log: &Progress, last: u64, bytes: usize) -> bool {
    (1..SMALL_BYTES).contains(&bytes) && last <= *log.committed.borrow()
}

/// Returns when a commit takes longer than `limit`, the leader hands its group over, or the log is closed.
pub(super) async fn until_needed(log: &mut Progress, limit: Duration) {
    tokio::select! {
        biased;
        _ = log.hand_overs.changed() => {}
        () = until_late(&mut log.appended, &mut log.committed, limit) => {}
    }
}

async fn until_late(appended: &mut watch::Receiver<u64>, commits: &mut watch::Receiver<u64>, limit: Duration) {
    let mut committed = *commits.borrow();
    while let Ok(last) = appended.wait_for(|last| *last > committed).await.map(|last| *last) {
        match timeout(limit, commits.wait_for(|index| *index >= last)).await {
            Ok(Ok(index)) => committed = *index,
            _ => return,
        }
    }
}
