//! Estimates how long the oldest message of a queue has waited, from counts alone. PURE.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_base::clock::Moment;

/// Most counts that are remembered. Beyond that, every second one is forgotten.
const MAX_COUNTS: usize = 1024;

/// For some moments, how many messages had entered the queue.
#[derive(Debug, Default)]
pub struct Lag(VecDeque<(Moment, u64)>);

impl Lag {
    /// So many messages have `left` the queue, and so many are `waiting`. Returns how long ago the oldest was first counted.
    pub fn count(&mut self, now: Moment, left: u64, waiting: u64) -> Duration {
        // Fewer may have entered than it seemed: messages expire, and the queue learns late that some have left.
        self.0.iter_mut().for_each(|(_, entered)| *entered = (left + waiting).min(*entered));
        self.0.push_back((now, left + waiting));
        self.0.retain(|(_, entered)| *entered > left);
        if self.0.len() > MAX_COUNTS {
            self.0 = self.0.iter().copied().step_by(2).collect();
        }
        self.0.front().map_or(Duration::ZERO, |(at, _)| now.since(*at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_during_a_cut_and_shrinks_while_the_link_catches_up() {
        let mut lag = Lag::default();
        let mut at = |second, left, waiting| lag.count(Moment(Duration::from_secs(second)), left, waiting).as_secs();
        assert_eq!([at(0, 0, 0), at(10, 0, 100), at(20, 0, 200), at(30, 0, 300)], [0, 0, 10, 20]);
        assert_eq!([at(31, 150, 160), at(32, 250, 70), at(33, 250, 0)], [11, 2, 0]);
        assert_eq!((40..5000).map(|second| at(second, 250, second)).last(), Some(4959));
        assert!(lag.0.len() <= MAX_COUNTS);
    }
}
