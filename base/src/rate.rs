//! PURE. Rate limits, as token buckets.

use std::time::Duration;

use crate::clock::Moment;

/// The time that fills an empty bucket.
const BURST: Duration = Duration::from_secs(1);
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// A token bucket that holds the tokens of one second. The rate is an argument because it may change while the bucket is
/// in use. It must be above 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// When it will be full.
    full_at: Moment,
}

impl Bucket {
    /// Takes a token if there is one.
    pub fn take(&mut self, now: Moment, rate: u32) -> bool {
        reserve(&mut self.full_at, now, worth(1, rate), BURST, Duration::ZERO).is_some()
    }

    /// Returns `n` tokens that were taken for something that did not happen.
    pub fn put_back(&mut self, rate: u32, n: u64) {
        self.full_at = Moment(self.full_at.0.saturating_sub(worth(n, rate)));
    }

    /// Takes `n` tokens even if there are fewer; the bucket is then in debt.
    pub fn owe(&mut self, now: Moment, rate: u32, n: u64) {
        self.full_at = self.full_at.max(now) + worth(n, rate);
    }

    /// Whether more tokens were taken than there were.
    pub fn in_debt(&self, now: Moment) -> bool {
        self.full_at.since(now) > BURST
    }
}

/// How long the bucket takes to gain `n` tokens.
fn worth(n: u64, rate: u32) -> Duration {
    Duration::from_nanos(n.saturating_mul(NANOS_PER_SECOND) / u64::from(rate.max(1)))
}

/// A fixed rate of events that may wait for their turn.
#[derive(Clone, Copy, Debug)]
pub struct Rate {
    /// The pace: one event in this time.
    pub every: Duration,
    /// So many events may come at once before the pace counts.
    pub burst: u32,
    /// How long an event may wait for its turn.
    pub wait: Duration,
}

impl Rate {
    /// Gives an event its turn, and returns how long it has to wait for it. `None`: too many events wait already, and
    /// this one is not counted. `full` is all that is remembered of earlier events: by then, none of them counts any more.
    pub fn turn(&self, full: &mut Moment, now: Moment) -> Option<Duration> {
        reserve(full, now, self.every, self.every * self.burst, self.wait)
    }
}

/// Takes `cost` from a bucket that holds `burst` and is full at `full`, unless that means to wait longer than `most`.
/// Returns the time to wait.
#[inline]
fn reserve(full: &mut Moment, now: Moment, cost: Duration, burst: Duration, most: Duration) -> Option<Duration> {
    let then = (*full).max(now) + cost;
    let wait = then.since(now + burst);
    (wait <= most).then(|| {
        *full = then;
        wait
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(ms: u64) -> Moment {
        Moment(Duration::from_millis(ms))
    }

    #[test]
    fn a_second_s_worth_at_once_then_at_the_rate() {
        let mut bucket = Bucket::default();
        let taken = |bucket: &mut Bucket, ms| (0..100).take_while(|_| bucket.take(at(ms), 10)).count();
        assert_eq!(taken(&mut bucket, 5000), 10);
        assert_eq!(taken(&mut bucket, 5099), 0);
        assert_eq!(taken(&mut bucket, 5100), 1);
        assert_eq!(taken(&mut bucket, 5400), 3);
        assert_eq!(taken(&mut bucket, 60_000), 10, "it holds no more than a second's worth");
        bucket.put_back(10, 1);
        assert_eq!(taken(&mut bucket, 60_000), 1);
    }

    #[test]
    fn debts_are_paid_by_waiting() {
        let mut bucket = Bucket::default();
        bucket.owe(at(0), 1000, 1000);
        assert!(!bucket.in_debt(at(0)));
        bucket.owe(at(0), 1000, 2000);
        assert!(bucket.in_debt(at(1999)));
        assert!(!bucket.in_debt(at(2000)));
    }

    #[test]
    fn after_a_burst_one_at_a_time() {
        let second = Duration::from_secs(1);
        let rate = Rate { every: second, burst: 3, wait: 2 * second };
        let (mut full, start) = (Moment::default(), Moment(100 * second));
        let turns: Vec<_> = (0..7).map(|_| rate.turn(&mut full, start).map(|wait| wait.as_secs())).collect();
        assert_eq!(turns, [Some(0), Some(0), Some(0), Some(1), Some(2), None, None]);
        assert_eq!(rate.turn(&mut full, start + second), Some(2 * second), "one has had its turn");
        assert_eq!(rate.turn(&mut full, start + 60 * second), Some(Duration::ZERO), "all is forgotten");
    }

    proptest! {
        #[test]
        fn never_more_than_the_rate_and_a_burst(rate in 1_u32..1000, gaps in prop::collection::vec(0_u64..300, 1..300)) {
            let mut bucket = Bucket::default();
            let (mut now, mut taken) = (0, 0_u64);
            for gap in gaps {
                now += gap;
                taken += u64::from(bucket.take(at(now), rate));
                prop_assert!(taken * 1000 <= (now + 1000) * u64::from(rate));
            }
        }
    }
}
