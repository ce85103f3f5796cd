//! Bounds the work of a view. It counts steps and not time, so a repeated delivery makes the same objects.

use std::cell::Cell;

/// Steps for each segment, however small.
const FIRST_STEPS: u64 = 4 << 20;
/// Further steps for each of its bytes.
const STEPS_A_BYTE: u64 = 512;

/// The steps that one view may still take for one segment. A step is about the work of reading one byte.
#[derive(Debug)]
pub struct Budget(Cell<u64>);

impl Budget {
    /// For a segment with this many bytes.
    pub fn of(bytes: usize) -> Self {
        Self(Cell::new(FIRST_STEPS + STEPS_A_BYTE * bytes as u64))
    }

    /// Once it has failed, it always fails.
    pub(super) fn spend(&self, steps: usize) -> Result<(), String> {
        self.0.set(self.0.get().saturating_sub(steps as u64));
        if self.0.get() == 0 { Err("the view takes too many steps for this segment".to_owned()) } else { Ok(()) }
    }
}
