//! Limits the share of a worker's time that one tenant spends on matching topics (P12).
//!
//! A usual look-up costs no more than to parse its packet, and is not counted. What costs more becomes the tenant's debt.
//! While the debt is too high, the tenant's publishers wait.

use super::{Tenant, inner};

/// Steps of a look-up that are not counted, besides one for each byte of the topic.
const FREE_STEPS: usize = 96;
/// Steps that each tick takes off the debt: some milliseconds of work.
const STEPS_PER_TICK: usize = 100_000;
/// Messages from other workers and nodes add to the debt too, and do not wait. Their debt is repaid within 5 seconds.
const MOST_DEBT: usize = 20 * STEPS_PER_TICK;

impl Tenant {
    /// Whether the index stays quick with a subscription of `filter`.
    pub(in crate::core::tenants) fn takes_shape(&self, filter: &str) -> bool {
        !filter.contains("+/") || self.index.takes_shape(inner(filter))
    }

    /// Counts a look-up of `topic`.
    pub(super) fn count_steps(&mut self, topic: &str, steps: usize) {
        self.debt = MOST_DEBT.min(self.debt + steps.saturating_sub(FREE_STEPS + topic.len()));
    }

    /// Whether the tenant's publishers must wait for a later tick.
    pub fn has_matched_too_much(&self) -> bool {
        self.debt > STEPS_PER_TICK
    }

    /// A tick has passed.
    pub(in crate::core::tenants) fn repay(&mut self) {
        self.debt = self.debt.saturating_sub(STEPS_PER_TICK);
    }
}
