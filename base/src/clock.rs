//! Time, passed in so that tests can control it. Everything outside this file takes a [`Clock`] or a [`Moment`].

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// A tokio runtime keeps timers that are due later than this in slots of this length. It wakes up at the start of a slot, and
/// once more for each timer in it that is due later.
const TIMER_SLOT: Duration = Duration::from_millis(64);
/// How long after the start of a slot a runtime is made: what passes between reading the clock and setting a timer must not
/// carry the timer past the start of its slot.
const SLOT_MARGIN: Duration = Duration::from_micros(500);
/// A busy machine may wake this thread too late each time. Then idle nodes wake up more often, and that is all.
const SLOT_TRIES: usize = 5;

/// A time on this node's CLOCK_BOOTTIME, which counts on while the machine sleeps, as leases need. It is never compared
/// between nodes, and never stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub Duration);

impl Moment {
    /// How long after `earlier` this is; zero if it is not after.
    #[inline]
    pub fn since(self, earlier: Moment) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// The next multiple of `every`. Periodic tasks that wait for it wake up together, so an idle node sleeps longer.
    pub fn next(self, every: Duration) -> Moment {
        let every = every.as_nanos().max(1);
        let rest = every - self.0.as_nanos() % every;
        self + Duration::from_nanos(u64::try_from(rest).unwrap_or(u64::MAX))
    }

    /// Like [`Moment::next`], but at least three quarters of `every` away.
    pub fn about(self, every: Duration) -> Moment {
        (self + every * 3 / 4).next(every / 4)
    }

    /// This moment, or up to 64 ms later: when a runtime made after [`wait_for_slot`] wakes up once for a timer, not twice. For
    /// periodic tasks that need not be punctual.
    pub fn lazily(self) -> Moment {
        if self.0.as_nanos().is_multiple_of(TIMER_SLOT.as_nanos()) { self } else { self.next(TIMER_SLOT) }
    }

    /// The same for a runtime that was made right after `made`.
    pub fn lazily_since(self, made: Moment) -> Moment {
        let slots = Moment(made.0.saturating_sub(SLOT_MARGIN));
        slots + Moment(self.since(slots)).lazily().0
    }
}

impl std::ops::Add<Duration> for Moment {
    type Output = Moment;
    fn add(self, by: Duration) -> Moment {
        Moment(self.0 + by)
    }
}

/// Wall clock: milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UnixMillis(pub u64);

impl UnixMillis {
    /// Whole seconds since the epoch.
    pub fn seconds(self) -> u64 {
        self.0 / 1000
    }
}

/// Where time comes from.
pub trait Clock: Send + Sync + 'static {
    /// Now, on the clock that leases and timeouts use.
    fn now(&self) -> Moment;
    /// Now, on the wall clock that tokens and timestamps use.
    fn wall(&self) -> UnixMillis;
}

/// A shared clock.
pub type SharedClock = Arc<dyn Clock>;

/// Blocks this thread for up to 64 ms, on a busy machine for a few times that. A tokio runtime created right afterwards
/// has its timer slots aligned with those of [`Moment::lazily`].
pub fn wait_for_slot(clock: &dyn Clock) {
    for _ in 0..SLOT_TRIES {
        let start = clock.now().next(TIMER_SLOT);
        std::thread::sleep((start + SLOT_MARGIN).since(clock.now()));
        if clock.now().since(start) < SLOT_MARGIN * 3 / 2 {
            return;
        }
    }
}

/// The machine's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        let t = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        Moment(Duration::new(t.tv_sec.max(0) as u64, t.tv_nsec.clamp(0, 999_999_999) as u32))
    }

    #[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
    fn wall(&self) -> UnixMillis {
        UnixMillis(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lazy_moment_is_the_next_start_of_a_slot() {
        for micros in (0..200_000).step_by(500) {
            let moment = Moment(Duration::from_micros(micros));
            let lazy = moment.lazily();
            assert!(lazy >= moment && lazy.since(moment) < TIMER_SLOT, "{moment:?} {lazy:?}");
            assert_eq!(lazy.0.as_millis() % TIMER_SLOT.as_millis(), 0);
            assert_eq!(lazy.lazily(), lazy);
            let made = Moment(Duration::from_micros(77_700));
            let lazy = moment.lazily_since(made);
            assert!(lazy >= moment && lazy.since(moment.max(made)) < TIMER_SLOT, "{moment:?} {lazy:?}");
            assert_eq!(lazy.since(made).as_millis() % TIMER_SLOT.as_millis(), if lazy > made { 63 } else { 0 });
        }
    }
}
