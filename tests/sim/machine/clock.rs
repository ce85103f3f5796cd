//! A machine's clocks. They may run fast or slow, and the wall clock may be set.

use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Clock, Moment, UnixMillis};

use crate::time::Time;

/// The most drift that leases bear, in thousandths. Two clocks at the two extremes are 0.24 s apart after a lease of
/// 4 s, which is within `limits::LEASE_DRIFT_MARGIN`.
pub const MOST_DRIFT: i64 = 30;
/// When a run begins, Unix milliseconds.
const BEGINNING: i64 = 1_800_000_000_000;

pub struct MachineClock {
    time: Time,
    /// What the clock showed when the run began.
    first: Duration,
    setting: Mutex<Setting>,
}

#[derive(Default)]
struct Setting {
    /// The true time at which the drift was set, and how long the clock had run by then.
    since: Duration,
    run: Duration,
    drift: i64,
    ahead_ms: i64,
}

impl MachineClock {
    pub fn new(time: Time, first: Duration) -> Self {
        Self { time, first, setting: Mutex::default() }
    }

    /// From now on, both clocks run so many thousandths fast.
    pub fn set_drift(&self, drift: i64) {
        let (run, mut setting) = (self.run(), self.setting.lock());
        (setting.since, setting.run, setting.drift) = (self.time.now(), run, drift);
    }

    /// Sets the wall clock so many milliseconds ahead.
    pub fn set_ahead(&self, millis: i64) {
        self.setting.lock().ahead_ms = millis;
    }

    fn run(&self) -> Duration {
        let setting = self.setting.lock();
        let passed = (self.time.now() - setting.since).as_micros() as i64;
        setting.run + Duration::from_micros((passed * (1000 + setting.drift) / 1000) as u64)
    }
}

impl Clock for MachineClock {
    fn now(&self) -> Moment {
        Moment(self.first + self.run())
    }

    fn wall(&self) -> UnixMillis {
        let run = self.run().as_millis() as i64;
        UnixMillis((BEGINNING + run + self.setting.lock().ahead_ms) as u64)
    }
}
