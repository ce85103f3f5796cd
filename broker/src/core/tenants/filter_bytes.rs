//! Counts the memory of a tenant's filters on this worker, for the node's budget (P12).

use rookery_cluster::ids::BrokerId;

/// What a subscription takes besides its text, bytes: entries in the client, in the index and in the node's interest.
const SUBSCRIPTION_BYTES: usize = 160;
/// How often a node may have the text of a subscription: in the worker, in the session's shard, and on its way to them
/// or to other nodes.
const COPIES: usize = 3;
/// What an entry of the index takes besides its text, bytes.
const ENTRY_BYTES: usize = 64;
/// What the index takes for each `+` before the last level, bytes.
const WILDCARD_BYTES: usize = 32;

/// The node's budget for subscriptions, which all workers share. Calls are short.
pub trait SubscriptionBudget: Send + Sync + std::fmt::Debug {
    /// The broker's filters on one worker have changed from `before` to `now` bytes.
    fn book(&self, broker: BrokerId, before: usize, now: usize);
    /// Whether the broker's subscriptions may take `more` bytes.
    fn has_room(&self, broker: BrokerId, more: usize) -> bool;
}

/// The memory for a client's subscription of `filter`.
pub(super) fn of_subscription(filter: &str) -> usize {
    SUBSCRIPTION_BYTES + COPIES * filter.len() + of_wildcards(filter)
}

/// The memory for the text of another worker's or node's filter, or of a shared subscription.
pub(super) fn of_entry(filter: &str) -> usize {
    ENTRY_BYTES + filter.len() + of_wildcards(filter)
}

fn of_wildcards(filter: &str) -> usize {
    WILDCARD_BYTES * filter.split_inclusive('/').filter(|level| *level == "+/").count()
}

/// The bytes of one tenant's filters.
#[derive(Debug, Default)]
pub(super) struct FilterBytes {
    pub now: usize,
    booked: usize,
}

impl FilterBytes {
    /// Brings the budget up to date.
    pub fn book(&mut self, broker: BrokerId, budget: Option<&dyn SubscriptionBudget>) {
        if let Some(budget) = budget.filter(|_| self.now != self.booked) {
            budget.book(broker, std::mem::replace(&mut self.booked, self.now), self.now);
        }
    }
}
