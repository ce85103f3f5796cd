//! Random choices from a seed.

use std::cell::RefCell;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

/// One stream of choices. Each part of a run has its own, so that the clients' timing does not change the faults.
pub struct Dice(RefCell<StdRng>);

impl Dice {
    pub fn new(seed: u64, stream: &str) -> Self {
        let mut key = [0; 32];
        let bytes = seed.to_le_bytes().into_iter().chain(stream.bytes());
        key.iter_mut().zip(bytes).for_each(|(place, byte)| *place = byte);
        Self(RefCell::new(StdRng::from_seed(key)))
    }

    pub fn number(&self, range: Range<u64>) -> u64 {
        self.0.borrow_mut().random_range(range)
    }

    pub fn millis(&self, range: Range<u64>) -> Duration {
        Duration::from_millis(self.number(range))
    }

    pub fn one_in(&self, n: u64) -> bool {
        self.number(0..n) == 0
    }

    /// # Panics
    /// There is nothing to choose from.
    pub fn choose<T: Clone>(&self, from: &[T]) -> T {
        from[self.number(0..from.len() as u64) as usize].clone()
    }

    pub fn shuffled<T>(&self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        items.shuffle(&mut *self.0.borrow_mut());
        items
    }
}
