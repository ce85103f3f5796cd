//! Counts requests to hooks, and what became of the messages.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rookery_edge::outbound::OutboundError;

/// Upper ends of the histogram's buckets, seconds.
const BUCKETS: [f64; 13] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// With a valid answer.
    Answered,
    /// With another HTTP status than 200.
    Status,
    /// With an answer that cannot be read.
    Invalid,
    /// Without an answer in time.
    Timeout,
    /// The server was not reached, or did not speak HTTP.
    Unreachable,
    /// The node does not send requests to this URL.
    Refused,
    /// The node cannot sign requests.
    NoKey,
}

impl Outcome {
    /// Each with its name in the metrics.
    pub const ALL: [(Self, &str); 7] = [
        (Self::Answered, "answered"),
        (Self::Status, "status"),
        (Self::Invalid, "invalid"),
        (Self::Timeout, "timeout"),
        (Self::Unreachable, "unreachable"),
        (Self::Refused, "refused"),
        (Self::NoKey, "no_key"),
    ];

    /// The outcome of a request that ended with this error.
    pub fn of(error: &OutboundError) -> Self {
        match error {
            OutboundError::TimedOut { .. } => Self::Timeout,
            OutboundError::TooLarge { .. } => Self::Invalid,
            OutboundError::Name { .. } | OutboundError::Failed { .. } | OutboundError::NoAuthorities(_) => {
                Self::Unreachable
            }
            _ => Self::Refused,
        }
    }
}

/// What became of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The hook returned it unchanged.
    Kept,
    /// The hook returned it with another payload.
    Changed,
    /// Dropped: the hook did not return it.
    NotReturned,
    /// Dropped: the hook returned it in a form that cannot be published.
    Invalid,
    /// Dropped: the request failed.
    Failed,
    /// Dropped: it waited for too long.
    Late,
    /// Published without an answer, because the broker wants that after a failure.
    Unasked,
}

impl Fate {
    const ALL: [(Self, &str); 7] = [
        (Self::Kept, "kept"),
        (Self::Changed, "changed"),
        (Self::NotReturned, "not_returned"),
        (Self::Invalid, "invalid"),
        (Self::Failed, "failed"),
        (Self::Late, "late"),
        (Self::Unasked, "unasked"),
    ];
}

/// The counters of one node.
#[derive(Debug, Default)]
pub struct HookStats {
    waiting: AtomicU64,
    outcomes: [AtomicU64; Outcome::ALL.len()],
    fates: [AtomicU64; Fate::ALL.len()],
    buckets: [AtomicU64; BUCKETS.len()],
    micros: AtomicU64,
}

fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

impl HookStats {
    pub(super) fn arrived(&self, messages: usize) {
        self.waiting.fetch_add(messages as u64, Ordering::Relaxed);
    }

    pub(super) fn answered(&self, messages: usize) {
        self.waiting.fetch_sub(messages as u64, Ordering::Relaxed);
    }

    pub(super) fn ended(&self, outcome: Outcome, took: Duration) {
        self.outcomes[outcome as usize].fetch_add(1, Ordering::Relaxed);
        self.micros.fetch_add(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
        if let Some(bucket) = BUCKETS.iter().position(|end| took.as_secs_f64() <= *end) {
            self.buckets[bucket].fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn decided(&self, fate: Fate) {
        self.fates[fate as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Messages that wait for a hook.
    pub fn waiting(&self) -> u64 {
        read(&self.waiting)
    }

    /// Requests by how they ended.
    pub fn requests(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Outcome::ALL.into_iter().map(|(outcome, name)| (name, read(&self.outcomes[outcome as usize])))
    }

    /// Messages by what became of them.
    pub fn messages(&self) -> impl Iterator<Item = (&'static str, u64)> {
        Fate::ALL.into_iter().map(|(fate, name)| (name, read(&self.fates[fate as usize])))
    }

    /// How many requests took at most as long as each bucket's end in seconds.
    pub fn buckets(&self) -> Vec<(f64, u64)> {
        let counts = self.buckets.iter().scan(0, |sum, bucket| {
            *sum += read(bucket);
            Some(*sum)
        });
        BUCKETS.into_iter().zip(counts).collect()
    }

    /// How long all requests took together.
    pub fn took(&self) -> Duration {
        Duration::from_micros(read(&self.micros))
    }
}
