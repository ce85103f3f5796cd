//! True time, which no node knows. It passes only when the world says so.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The time since the run began. Clones share it.
#[derive(Clone, Default)]
pub struct Time(Arc<AtomicU64>);

impl Time {
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }

    /// Goes on to `at`, which counts in whole microseconds. Time never goes back.
    pub fn advance_to(&self, at: Duration) {
        self.0.fetch_max(at.as_nanos().div_ceil(1000) as u64, Ordering::Relaxed);
    }
}

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
