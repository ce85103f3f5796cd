//! Chooses the loads that find a broker's peak, and then exceed it.

use rookery_check::history::overload::{HIGHEST, confirmed};

/// Batching makes useful work grow with the load, even after the broker has fallen behind. So the load is doubled until it
/// is so many times the best result.
const PAST_THE_PEAK: f64 = 3.0;
const MOST_DOUBLINGS: usize = 7;
/// If the highest load beats the best result by this factor, it was too low, and is repeated once.
const UNDERESTIMATED: f64 = 4.0 / 3.0;

/// All rates are operations a second.
pub struct Ramp {
    offered: f64,
    /// The result of the moderate load.
    moderate: f64,
    /// The later loads, each with its result.
    levels: Vec<(f64, f64)>,
    highest_levels: usize,
}

impl Ramp {
    /// `useful` is the result of a moderate load.
    pub fn new(useful: f64) -> Self {
        let moderate = useful.max(1.0);
        Self { offered: moderate, moderate, levels: Vec::new(), highest_levels: 0 }
    }

    fn best(&self) -> f64 {
        self.levels.iter().map(|(_, useful)| *useful).fold(self.moderate, f64::max)
    }

    /// The next load in the search for the peak.
    pub fn next_doubling(&mut self) -> Option<f64> {
        if self.offered >= PAST_THE_PEAK * self.best() || self.levels.len() == MOST_DOUBLINGS {
            return None;
        }
        self.offered *= 2.0;
        Some(self.offered)
    }

    /// The position of the best result, unless that is the moderate load's.
    fn best_level(&self) -> Option<usize> {
        let best = self.best();
        self.levels.iter().rposition(|(_, useful)| *useful == best)
    }

    /// The load to repeat, because the best of several short results is partly chance.
    pub fn best_load(&self) -> Option<f64> {
        self.best_level().map(|at| self.levels[at].0)
    }

    /// The result of that repetition.
    pub fn repeated(&mut self, useful: f64) {
        if let Some(at) = self.best_level() {
            self.levels[at].1 = confirmed(self.levels[at].1, useful);
        }
    }

    /// The next load at [`HIGHEST`] times the peak.
    pub fn next_highest(&mut self) -> Option<f64> {
        let wanted = HIGHEST * self.best();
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
        self.levels.push((self.offered, useful));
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
    fn the_best_load_is_repeated_unless_it_is_the_moderate_one() {
        let searched = |results: &[f64]| {
            let mut ramp = Ramp::new(100.0);
            for useful in results {
                ramp.next_doubling().unwrap();
                ramp.measured(*useful);
            }
            ramp
        };
        let mut ramp = searched(&[120.0, 190.0, 140.0]);
        assert_eq!(ramp.best_load(), Some(400.0));
        ramp.repeated(160.0);
        assert_eq!(ramp.next_highest(), Some(1600.0));
        assert_eq!(searched(&[90.0, 0.0]).best_load(), None);
    }

    #[test]
    fn a_broker_that_always_keeps_up_ends_the_search_too() {
        assert_eq!(loads(|offered| offered).len(), MOST_DOUBLINGS + 2);
    }
}
