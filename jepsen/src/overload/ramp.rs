//! Chooses the loads that find a broker's peak, and then exceed it.

use rookery_check::history::overload::HIGHEST;

/// Batching makes useful work grow with the load, even after the broker has fallen behind. So the load is doubled until it
/// is so many times the best result.
const PAST_THE_PEAK: f64 = 3.0;
const MOST_DOUBLINGS: usize = 7;
/// If the highest load beats the best result by this factor, it was too low, and is repeated once.
const UNDERESTIMATED: f64 = 4.0 / 3.0;

/// All rates are operations a second.
pub struct Ramp {
    offered: f64,
    best: f64,
    doublings: usize,
    highest_levels: usize,
}

impl Ramp {
    /// `useful` is the result of a moderate load.
    pub fn new(useful: f64) -> Self {
        let best = useful.max(1.0);
        Self { offered: best, best, doublings: 0, highest_levels: 0 }
    }

    /// The next load in the search for the peak.
    pub fn next_doubling(&mut self) -> Option<f64> {
        if self.offered >= PAST_THE_PEAK * self.best || self.doublings == MOST_DOUBLINGS {
            return None;
        }
        self.doublings += 1;
        self.offered *= 2.0;
        Some(self.offered)
    }

    /// The next load at [`HIGHEST`] times the peak.
    pub fn next_highest(&mut self) -> Option<f64> {
        let wanted = HIGHEST * self.best;
        let is_needed = match self.highest_levels {
            0 => true,
            1 => wanted > UNDERESTIMATED * self.offered,
            _ => false,
        };
        is_needed.then(|| {
            self.highest_levels += 1;
            self.offered = wanted;
            wanted
        })
    }

    /// The result of the last load.
    pub fn measured(&mut self, useful: f64) {
        self.best = self.best.max(useful);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The loads that a broker gets whose useful work is `useful` of the load. It does 100 at first.
    fn loads(useful: impl Fn(f64) -> f64) -> Vec<f64> {
        let (mut ramp, mut loads) = (Ramp::new(100.0), Vec::new());
        for next in [Ramp::next_doubling, Ramp::next_highest] {
            while let Some(offered) = next(&mut ramp) {
                ramp.measured(useful(offered));
                loads.push(offered);
            }
        }
        loads
    }

    #[test]
    fn a_peak_after_the_broker_has_fallen_behind_is_found() {
        assert_eq!(loads(|offered| if offered == 400.0 { 150.0 } else { 90.0 }), [200.0, 400.0, 800.0, 1500.0]);
    }

    #[test]
    fn the_highest_load_is_repeated_once_if_it_shows_a_much_higher_peak() {
        assert_eq!(loads(|offered| offered / 5.0), [200.0, 400.0, 1000.0, 2000.0]);
        assert_eq!(loads(|offered| offered / 8.0), [200.0, 400.0, 1000.0]);
    }

    #[test]
    fn a_broker_that_always_keeps_up_ends_the_search_too() {
        assert_eq!(loads(|offered| offered).len(), MOST_DOUBLINGS + 2);
    }
}
