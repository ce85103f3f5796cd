//! The task that tells the streams when to send: at common moments, and within the limits of slow leaders.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::ids::GroupId;
use tokio::sync::Notify;

use super::ShardStream;
use crate::claims::protocol::flush::Flushes;
use crate::claims::sleep;
use crate::commit_limits::{CommitLimits, Destination, RECHECK};

#[derive(Default)]
pub(super) struct Flusher {
    flushes: Mutex<Flushes<Arc<ShardStream>>>,
    limits: Mutex<CommitLimits>,
    /// Wakes the task for a flush.
    needed: Notify,
    /// Wakes the task when a leader may have room for a waiting stream.
    freed: Notify,
}

impl Flusher {
    pub(super) fn add(&self, stream: Arc<ShardStream>) {
        if self.flushes.lock().add(stream) {
            self.needed.notify_one();
        }
    }

    pub(super) fn batch_ended(&self, now: Moment, group: GroupId, sent: Moment, is_committed: bool) {
        let mut limits = self.limits.lock();
        match is_committed {
            true => limits.finish(now, group, sent),
            false => limits.cancel(group),
        }
        if limits.has_waiters() {
            self.freed.notify_one();
        }
    }

    /// Runs for ever.
    pub(super) async fn run(self: Arc<Self>, clock: SharedClock) {
        let mut waiting = BTreeMap::new();
        loop {
            tokio::select! {
                () = self.needed.notified() => self.flush(&clock, &mut waiting).await,
                () = self.freed.notified() => {}
                () = sleep((!waiting.is_empty()).then_some(RECHECK)) => {}
            }
            while !waiting.is_empty()
                && let Some(stream) = self.next_turn(clock.now()).and_then(|group| waiting.remove(&group))
            {
                self.send(&stream);
            }
        }
    }

    /// Waits for the moment of the flush. Adds the streams to `waiting` whose leaders have no room then.
    async fn flush(&self, clock: &SharedClock, waiting: &mut BTreeMap<GroupId, Arc<ShardStream>>) {
        let pause = self.flushes.lock().pause(clock.now());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let now = clock.now();
        let due = self.flushes.lock().due(now);
        // A stream is added once for each of its brokers.
        for stream in due.into_iter().filter(|stream| stream.state.lock().awaits_flush()) {
            if self.begin(now, &stream) {
                waiting.remove(&stream.group);
                self.send(&stream);
            } else {
                waiting.insert(stream.group, stream);
            }
        }
    }

    fn begin(&self, now: Moment, stream: &ShardStream) -> bool {
        let (state, context) = (stream.state.lock(), &stream.context);
        let look_up = || Destination {
            leader: context.consensus.status(stream.group).leader,
            round_trip: context.longest_round_trip(),
        };
        self.limits.lock().begin(now, stream.group, state.waiting_brokers(), look_up)
    }

    fn next_turn(&self, now: Moment) -> Option<GroupId> {
        self.limits.lock().next(now)
    }

    fn send(&self, stream: &ShardStream) {
        let has_proposals = stream.state.lock().flush();
        if !has_proposals {
            self.limits.lock().cancel(stream.group);
        }
        stream.changed.notify_one();
    }
}
