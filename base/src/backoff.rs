//! PURE. Pauses between attempts that fail.

use std::time::Duration;

/// Pauses that double with each failure, up to a longest one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    /// See [`Backoff::with_jitter`].
    seed: Option<u64>,
}

impl Backoff {
    /// Pauses without jitter.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { first, longest, seed: None }
    }

    /// Shortens each pause by up to a half, so that callers that fail together do not all try again together. They need
    /// different seeds.
    #[must_use]
    pub const fn with_jitter(self, seed: u64) -> Self {
        Self { seed: Some(seed), ..self }
    }

    /// No pause is longer.
    pub const fn longest(&self) -> Duration {
        self.longest
    }

    /// The pause after so many `failures` in a row. The first pause follows 0 or 1 failures.
    pub fn after(&self, failures: u32) -> Duration {
        let pause = self.first.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(self.longest);
        let Some(seed) = self.seed else { return pause };
        // Fibonacci hashing: the highest byte depends on all bits of the sum.
        let spread = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let random = spread(spread(seed).wrapping_add(failures.into())) >> 56;
        pause - pause / 512 * random as u32
    }

    /// Counts one more of the `failures` in a row, and returns the pause that follows it.
    pub fn fail(&self, failures: &mut u32) -> Duration {
        *failures = failures.saturating_add(1);
        self.after(*failures)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

    #[test]
    fn pauses_double_up_to_the_longest() {
        let mut failures = 0;
        assert_eq!([(); 6].map(|()| BACKOFF.fail(&mut failures).as_secs()), [1, 2, 4, 8, 10, 10]);
        failures = u32::MAX;
        assert_eq!(BACKOFF.fail(&mut failures), BACKOFF.longest());
    }

    #[test]
    fn jitter_spreads_neighbouring_seeds_over_the_second_half_of_a_pause() {
        for failures in [1, 3, 100] {
            let tenths =
                |seed| 10 * BACKOFF.with_jitter(seed).after(failures).as_nanos() / BACKOFF.after(failures).as_nanos();
            let found: BTreeSet<_> = (1..40).map(|seed| tenths(seed).min(9)).collect();
            assert_eq!(found, (5..=9).collect());
        }
    }
}
