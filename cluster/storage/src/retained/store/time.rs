//! The clocks that order retained messages and decide when they expire.
//!
//! Wall clocks are not reliable enough: machines start with wrong ones, and NTP may set them back or forward. So the
//! nodes share a *cluster time*, which never goes back. A starting node takes the cluster time from a serving one, and
//! then advances it with its own monotonic clock. Its wall clock counts only if no node serves yet.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use rookery_base::clock::{SharedClock, UnixMillis};
use rookery_base::limits;

use super::Store;
use crate::retained::Time;

/// The cluster time and the last hybrid time.
pub(super) struct ClusterTime {
    clock: SharedClock,
    /// Difference between the cluster time and the monotonic clock, milliseconds.
    ahead: AtomicI64,
    /// Whether the cluster time comes from nodes that serve. Otherwise it is a guess from wall clocks.
    shared: AtomicBool,
    /// The latest hybrid time that this node gave or saw.
    pub(super) hybrid: AtomicU64,
}

/// The clocks and the state of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerTime {
    /// The latest hybrid time that it gave or saw.
    pub latest: Time,
    /// Its cluster time.
    pub now: UnixMillis,
    /// When it last had all messages. `None` if it never had.
    pub complete_at: Option<UnixMillis>,
    /// Whether it has all messages now.
    pub complete: bool,
}

/// Whether this node may copy a peer's messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meeting {
    /// It may.
    Copy,
    /// Not yet. The peer may have messages that were deleted while it was away.
    Later,
    /// This node may have such messages itself. It has deleted all that it had, and must copy from every peer again.
    Afresh,
}

impl ClusterTime {
    /// `last` is the last cluster time on disk.
    pub(super) fn new(clock: SharedClock, last: Option<UnixMillis>, latest: Time) -> Self {
        let start = clock.wall().max(last.unwrap_or_default());
        let (ahead, shared) = (AtomicI64::new(0), AtomicBool::new(false));
        let time = Self { clock, ahead, shared, hybrid: AtomicU64::new(latest.0) };
        time.ahead.store(time.ahead_at(start), Ordering::Relaxed);
        time
    }

    fn passed(&self) -> i64 {
        i64::try_from(self.clock.now().0.as_millis()).unwrap_or(i64::MAX)
    }

    fn ahead_at(&self, now: UnixMillis) -> i64 {
        i64::try_from(now.0).unwrap_or(i64::MAX) - self.passed()
    }

    pub(super) fn now(&self) -> UnixMillis {
        let now = self.passed().saturating_add(self.ahead.load(Ordering::Relaxed));
        UnixMillis(u64::try_from(now).unwrap_or(0))
    }

    /// This node serves from now on, so its cluster time never goes back.
    pub(super) fn serve(&self) {
        self.shared.store(true, Ordering::Release);
    }

    /// Handles a peer's cluster time. Among nodes that serve, the latest time wins, so that all have the same: their
    /// monotonic clocks do not run at exactly the same speed.
    fn hear(&self, theirs: UnixMillis, serves: bool) {
        let ahead = self.ahead_at(theirs);
        if serves && !self.shared.swap(true, Ordering::AcqRel) {
            self.ahead.store(ahead, Ordering::Relaxed);
        } else if serves || !self.shared.load(Ordering::Acquire) {
            self.ahead.fetch_max(ahead, Ordering::Relaxed);
        }
    }
}

impl Store {
    /// The hybrid time of a new message. It is later than all hybrid times that this node has seen.
    pub fn next_time(&self) -> Time {
        let now = self.cluster_time();
        let next = |last| Some(Time(last).next(now).0);
        // The closure always returns a value, so both arms have the previous time.
        let before = self.shared.time.hybrid.fetch_update(Ordering::AcqRel, Ordering::Acquire, next);
        Time(before.unwrap_or_else(|before| before)).next(now)
    }

    /// The latest hybrid time that this node gave or saw.
    pub fn latest(&self) -> Time {
        Time(self.shared.time.hybrid.load(Ordering::Acquire))
    }

    /// The time that decides when messages expire. All serving nodes agree on it, even if their wall clocks differ.
    pub fn cluster_time(&self) -> UnixMillis {
        self.shared.time.now()
    }

    /// The cluster time, unless it is still a guess from this node's wall clock.
    pub fn shared_time(&self) -> Option<UnixMillis> {
        self.shared.time.shared.load(Ordering::Acquire).then(|| self.cluster_time())
    }

    /// When this node last had all messages. `None` if it never had.
    pub fn complete_at(&self) -> Option<UnixMillis> {
        if self.complete() { Some(self.cluster_time()) } else { *self.shared.caught_up.lock() }
    }

    /// Handles a peer's clocks: from now on, messages of this node get later hybrid times than any that the peer has
    /// seen. Says whether to copy the peer's messages.
    pub fn meet(&self, peer: &PeerTime) -> Meeting {
        self.shared.time.hybrid.fetch_max(peer.latest.0, Ordering::AcqRel);
        self.shared.time.hear(peer.now, peer.complete);
        if self.complete() {
            return if peer.complete { Meeting::Copy } else { Meeting::Later };
        }
        // Half of the time after which tombstones are removed, so that none is removed shortly after this check.
        let most = limits::TOMBSTONE_MOST.as_millis() as u64 / 2;
        match (self.complete_at(), peer.complete_at) {
            (Some(ours), Some(theirs)) if theirs.0.saturating_sub(ours.0) > most => {
                self.copy_afresh();
                Meeting::Afresh
            }
            _ if peer.complete => Meeting::Copy,
            (Some(ours), Some(theirs)) if ours.0.saturating_sub(theirs.0) > most => Meeting::Later,
            // A node without messages cannot tell whether the peer was away for too long.
            (None, Some(_)) => Meeting::Later,
            _ => Meeting::Copy,
        }
    }

    /// The node's incarnation has ended. The next one must catch up, like a node that starts.
    pub fn begin_again(&self) {
        self.shared.complete.store(false, Ordering::Release);
        self.shared.time.shared.store(false, Ordering::Release);
        self.shared.table.write().mark_copied();
    }

    /// Deletes all messages from before this start. The node then copies them from its peers. Does nothing if the node
    /// already has all messages. The file keeps the old ones until [`Store::caught_up`].
    pub fn copy_afresh(&self) {
        if self.complete() {
            return;
        }
        let mut table = self.shared.table.write();
        let garbage = table.forget_copied();
        self.shared.tell(|queue| {
            self.shared.sound.store(false, Ordering::Release);
            (queue.outdated, queue.caught_up) = (true, None);
            queue.garbage.extend(garbage);
        });
        *self.shared.caught_up.lock() = None;
    }
}
