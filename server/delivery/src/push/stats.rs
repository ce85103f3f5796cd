//! Counts requests and messages of push subscriptions, and knows how each of this node's subscriptions goes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, PushId};
use rookery_query::status::PushProgress;

use crate::hooks::Outcome;

/// What became of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// The destination has taken it.
    Delivered,
    /// It went to the dead-letter topic or queue.
    DeadLetter,
    /// The same, but without its payload.
    DeadLetterCut,
    /// Dropped: nobody subscribes to the dead-letter topic.
    DeadLetterUnheard,
    /// Dropped: the broker will never take its dead letter. For example, the hook has dropped it.
    DeadLetterRefused,
    /// Dropped: it has QoS 0, and the connection to the session ended.
    Dropped,
}

impl Fate {
    const ALL: [(Self, &str); 6] = [
        (Self::Delivered, "delivered"),
        (Self::DeadLetter, "dead_letter"),
        (Self::DeadLetterCut, "dead_letter_cut"),
        (Self::DeadLetterUnheard, "dead_letter_unheard"),
        (Self::DeadLetterRefused, "dead_letter_refused"),
        (Self::Dropped, "dropped"),
    ];
}

/// How one subscription goes.
#[derive(Debug, Default)]
pub(super) struct Status {
    /// Without the lag, which depends on the time.
    pub progress: PushProgress,
    /// When its oldest message was queued.
    pub oldest: Option<UnixMillis>,
}

type Key = (BrokerId, PushId);

/// The push subscriptions of one node.
#[derive(Debug, Default)]
pub struct PushStats {
    outcomes: [AtomicU64; Outcome::ALL.len()],
    fates: [AtomicU64; Fate::ALL.len()],
    running: Mutex<BTreeMap<Key, Arc<Mutex<Status>>>>,
}

/// A subscription is listed as long as this exists.
pub(super) struct Listed {
    stats: Arc<PushStats>,
    key: Key,
    pub status: Arc<Mutex<Status>>,
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.stats.running.lock().remove(&self.key);
    }
}

impl PushStats {
    pub(super) fn list(self: &Arc<Self>, key: Key) -> Listed {
        let status = Arc::<Mutex<Status>>::default();
        self.running.lock().insert(key, status.clone());
        Listed { stats: self.clone(), key, status }
    }

    pub(super) fn ended(&self, outcome: Outcome) {
        self.outcomes[outcome as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn count(&self, fate: Fate, messages: usize) {
        self.fates[fate as usize].fetch_add(messages as u64, Ordering::Relaxed);
    }

    /// The subscriptions that this node runs, or tries to run.
    pub fn running(&self, now: UnixMillis) -> Vec<(BrokerId, PushId, PushProgress)> {
        let running = self.running.lock();
        let all = running.iter().map(|((broker, id), status)| {
            let Status { progress, oldest } = &*status.lock();
            let lag = Duration::from_millis(now.0.saturating_sub(oldest.unwrap_or(now).0));
            (*broker, *id, PushProgress { lag, ..progress.clone() })
        });
        all.collect()
    }

    /// Requests by how they ended.
    pub fn requests(&self) -> impl Iterator<Item = (&'static str, u64)> {
        // The body of an answer does not matter, so none is invalid.
        let possible = Outcome::ALL.into_iter().filter(|(outcome, _)| *outcome != Outcome::Invalid);
        possible.map(|(outcome, name)| (name, self.outcomes[outcome as usize].load(Ordering::Relaxed)))
    }

    /// Messages by what became of them.
    pub fn messages(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Fate::ALL.into_iter().map(|(fate, name)| (name, self.fates[fate as usize].load(Ordering::Relaxed)))
    }
}
