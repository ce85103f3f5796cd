//! Shares the memory for one kind of large bodies between tenants.

use rookery_base::headroom::{Headroom, Reservation};
use rookery_base::quota::{Holder, Limits, Permit, Quota};

/// A body counts for at most a quarter of the limit, so it fits while the bodies of another tenant hang. A larger body is
/// *oversized*, and also needs a turn that only one body has at a time, and free memory.
#[derive(Clone, Debug)]
pub struct BodyBudget {
    bytes: Quota,
    oversized: Quota,
    quarter: u64,
    headroom: Headroom,
}

/// The memory of one body. It is given back when this is dropped.
#[derive(Debug)]
#[must_use]
pub struct BodyMemory {
    bytes: Permit,
    turn: Permit,
    quarter: u64,
    headroom: Headroom,
    /// Until an oversized body is complete.
    growth: Option<Reservation>,
}

impl BodyBudget {
    /// `limits` are in bytes.
    pub fn new(limits: Limits, headroom: Headroom) -> Self {
        let oversized = Quota::new(Limits { node: 1, ..Limits::NONE });
        Self { bytes: Quota::new(limits), oversized, quarter: limits.node.min(limits.account) / 4, headroom }
    }

    /// For a body of `holder` that takes nothing yet.
    pub fn memory(&self, holder: Holder) -> BodyMemory {
        BodyMemory {
            bytes: self.bytes.permit(holder),
            turn: self.oversized.permit(holder),
            quarter: self.quarter,
            headroom: self.headroom.clone(),
            growth: None,
        }
    }

    /// The bytes that all bodies count for.
    pub fn held(&self) -> u64 {
        self.bytes.held(&Holder::NODE)
    }
}

impl BodyMemory {
    /// Waits until the body may have `size` bytes. The first call reserves for `most`, the body's largest size: bodies
    /// that each held a part of their need would wait for each other. The body with the turn waits for no other body.
    pub async fn reserve(&mut self, size: u64, most: u64) {
        if self.is_empty() {
            self.bytes.grow(most.min(self.quarter)).await;
        }
        while size > self.quarter && self.turn.amount() == 0 {
            self.turn.grow(1).await;
            self.growth = self.headroom.try_reserve(most);
            if self.growth.is_none() {
                // A smaller body may fit meanwhile. Nor does a body keep free memory while it waits for the turn.
                self.turn.set(0);
                drop(self.headroom.reserve(most).await);
            }
        }
    }

    /// The body is complete, and has `size` bytes.
    pub fn shrink_to(&mut self, size: u64) {
        self.bytes.set(size.min(self.quarter));
        self.growth = None;
        if size <= self.quarter {
            self.turn.set(0);
        }
    }

    /// Whether nothing is reserved.
    pub fn is_empty(&self) -> bool {
        self.bytes.amount() == 0
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use rookery_base::ids::AccountId;

    use super::*;

    #[test]
    fn bodies_above_the_whole_budget_pass_one_at_a_time_and_delay_no_usual_one() {
        let budget = BodyBudget::new(Limits { node: 80, ..Limits::NONE }, Headroom::default());
        let [mut first, mut second, mut usual] = [1, 2, 3].map(|id| budget.memory(Holder::account(AccountId(id))));
        assert!(first.reserve(1000, 1000).now_or_never().is_some());
        assert!(second.reserve(20, 1000).now_or_never().is_some(), "it may yet end early");
        assert!(second.reserve(21, 1000).now_or_never().is_none());
        assert!(usual.reserve(20, 20).now_or_never().is_some());
        first.shrink_to(21);
        assert!(second.reserve(21, 1000).now_or_never().is_none());
        first.shrink_to(5);
        assert!(second.reserve(1000, 1000).now_or_never().is_some());
        assert_eq!(budget.held(), 45);
    }

    #[tokio::test]
    async fn only_an_oversized_body_waits_for_free_memory() {
        let budget = BodyBudget::new(Limits { node: 80, ..Limits::NONE }, Headroom::new(1000, || Some(900)));
        let begins = |size| budget.memory(Holder::NODE).reserve(size, size).now_or_never().is_some();
        assert_eq!([20, 100, 101].map(begins), [true, true, false]);
    }

    #[tokio::test]
    async fn a_body_that_waits_for_free_memory_leaves_the_turn_to_others() {
        let headroom = Headroom::new(1000, || Some(0));
        let other_work = headroom.try_reserve(900);
        let budget = BodyBudget::new(Limits { node: 80, ..Limits::NONE }, headroom);
        let [mut huge, mut large] = [1, 2].map(|id| budget.memory(Holder::account(AccountId(id))));
        let mut waiting = Box::pin(huge.reserve(500, 500));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(large.reserve(50, 50).now_or_never().is_some());
        drop((other_work, large));
        waiting.await;
        assert!(huge.turn.amount() == 1 && huge.growth.is_some());
    }
}
