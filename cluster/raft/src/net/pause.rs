//! The pause between a follower's answer and its next request.
//!
//! A request costs about the same with no entry, one or ten. openraft would send each follower two for each entry: one
//! with the entry, and one with the news of its commit. So that news waits for the next entry. And a follower that has
//! confirmed entries after their commit is *spare*: its next entries gather while the others commit them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rookery_base::clock::Moment;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::store::Progress;

/// The longest pause of a near follower on a machine with time to spare.
pub(super) const NEAR_PAUSE: Duration = Duration::from_millis(200);
/// The same for a distant one. It is shorter, because a takeover costs a node that lags two more round trips.
pub(super) const DISTANT_PAUSE: Duration = Duration::from_millis(40);
/// How long the others may take for one commit before the spare follower gets its entries, at least.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_millis(10);
/// A larger request would save little, and its burst of work would delay the groups that the follower leads.
pub(super) const SMALL_BYTES: usize = 16 << 10;
/// A follower that has taken longer for its last request waits no longer because of that.
const SLOWEST: Duration = Duration::from_millis(100);

/// A request with entries that a follower has confirmed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmed {
    /// The index of its last entry.
    pub(super) last: u64,
    pub(super) bytes: usize,
    pub(super) took: Duration,
    /// How much longer that was than the follower's quickest answer.
    pub(super) delay: Duration,
    pub(super) is_near: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pause {
    pub(super) longest: Duration,
    pub(super) until: Until,
}

/// What ends a pause early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Until {
    /// The log has an entry after this index.
    EntryAfter(u64),
    /// A commit takes longer than this, or [`SMALL_BYTES`] have gathered.
    LateCommit(Duration),
}

impl Pause {
    /// The pause after a request, when the log is committed up to `committed`.
    pub(super) fn after(now: Moment, request: Confirmed, committed: u64) -> Self {
        let Confirmed { last, bytes, took, delay, is_near } = request;
        if !is_near {
            // A busy follower is spared the request.
            return Self { longest: NEAR_PAUSE.min(DISTANT_PAUSE + 2 * delay), until: Until::EntryAfter(last) };
        }
        // All groups round the ends of their pauses to the same ticks, so their requests share a write and a sync.
        if last > committed || bytes >= SMALL_BYTES {
            return Self { longest: now.about(NEAR_PAUSE).since(now), until: Until::EntryAfter(last) };
        }
        // On busy machines all commits take longer, and that is when saving requests matters most.
        let slack = 2 * took.min(SLOWEST);
        Self { longest: (now + slack).next(NEAR_PAUSE).since(now), until: Until::LateCommit(COMMIT_TIMEOUT.max(slack)) }
    }

    /// Also returns when the followers must catch up, or the log is closed.
    pub(super) async fn wait(self, log: &mut Progress) {
        let Progress { appended, appended_bytes, committed, catch_ups } = log;
        let needed = async {
            match self.until {
                Until::EntryAfter(index) => _ = appended.wait_for(|last| *last > index).await,
                Until::LateCommit(limit) => gather(appended, appended_bytes, committed, limit).await,
            }
        };
        tokio::select! {
            biased;
            _ = catch_ups.changed() => {}
            () = needed => {}
            () = sleep(self.longest) => {}
        }
    }
}

async fn gather(
    appended: &mut watch::Receiver<u64>,
    bytes: &AtomicUsize,
    commits: &mut watch::Receiver<u64>,
    limit: Duration,
) {
    let mut committed = *commits.borrow();
    let bytes_before = bytes.load(Ordering::Relaxed);
    loop {
        let Ok(last) = appended.wait_for(|last| *last > committed).await.map(|last| *last) else { return };
        if bytes.load(Ordering::Relaxed).wrapping_sub(bytes_before) >= SMALL_BYTES {
            return;
        }
        let Ok(Ok(index)) = timeout(limit, commits.wait_for(|index| *index >= last)).await else { return };
        committed = *index;
    }
}
