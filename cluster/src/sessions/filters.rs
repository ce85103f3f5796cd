//! The filters whose messages a shard queues. Every node needs them, to send the shard only those publishes.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use super::queued::Delivery;
use super::{Outcome, ShardState};
use crate::ids::{BrokerId, SessionId};
use crate::level::Level;
use crate::topics::validate_filter;

/// The number of subscriptions to each filter.
pub(super) type FilterCounts = OrdMap<(BrokerId, Arc<str>), u32>;

/// A filter, and whether the shard wants its messages now.
pub type FilterChange = (BrokerId, Arc<str>, bool);

/// The filters of a shard at one time. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueuedFilters {
    /// Rises with every change, and is the same on all replicas.
    pub version: u64,
    pub(super) counts: FilterCounts,
}

impl QueuedFilters {
    /// What differs from `earlier`. If this was made from `earlier`, the time follows the number of changes.
    pub fn changes_since(&self, earlier: &Self) -> Vec<FilterChange> {
        let changes = earlier.counts.diff(&self.counts).filter_map(|change| match change {
            DiffItem::Add((broker, filter), _) => Some((*broker, filter.clone(), true)),
            DiffItem::Remove((broker, filter), _) => Some((*broker, filter.clone(), false)),
            DiffItem::Update { .. } => None,
        });
        changes.collect()
    }
}

/// Whether a subscription with these options gets messages through its session's queue.
pub(super) fn is_queued(filter: &str, options: Option<u64>) -> bool {
    options.is_some_and(|options| Delivery::by(options).qos > 0)
        && validate_filter(filter).is_ok_and(|parsed| parsed.share.is_none())
}

impl ShardState {
    pub(super) fn has_queues(&self) -> bool {
        self.level >= Level::REPLICATED_QUEUES
    }

    /// The options of a session's subscription have changed. `None` stands for no subscription.
    pub(super) fn note_subscription(
        &mut self,
        (broker, session): (BrokerId, SessionId),
        filter: &Arc<str>,
        (before, now): (Option<u64>, Option<u64>),
    ) {
        if !self.has_queues() {
            return;
        }
        self.subscribers.set(broker, session, filter, now);
        let (was, is) = (is_queued(filter, before), is_queued(filter, now));
        if was == is {
            return;
        }
        let key = (broker, filter.clone());
        let count = self.filter_counts.get(&key).copied().unwrap_or(0);
        let count = if is { count + 1 } else { count.saturating_sub(1) };
        match count {
            0 => self.filter_counts.remove(&key),
            count => self.filter_counts.insert(key, count),
        };
        if count == u32::from(is) {
            self.queues.filters_version = self.queues.filters_version.wrapping_add(1);
        }
    }

    /// Counts the filters of all sessions, once the shard has queues.
    pub(super) fn count_filters(&mut self) {
        let mut counts = FilterCounts::new();
        for (key, session) in self.sessions.iter().filter(|_| self.has_queues()) {
            for (filter, _) in session.subscriptions.iter().filter(|(filter, it)| is_queued(filter, Some(**it))) {
                *counts.entry((key.broker, filter.clone())).or_default() += 1;
            }
        }
        self.filter_counts = counts;
    }

    /// `None` until the shard has queues.
    pub(super) fn queued_filters(&self) -> Option<QueuedFilters> {
        let filters = || QueuedFilters { version: self.queues.filters_version, counts: self.filter_counts.clone() };
        self.has_queues().then(filters)
    }

    /// The answer to `changes` of subscriptions that the shard has stored, if nodes must learn filters before SUBACK.
    pub(super) fn filters_to_await(&self, changes: &[(Arc<str>, Option<u64>)]) -> Option<Outcome> {
        let awaits = self.has_queues() && changes.iter().any(|(filter, options)| is_queued(filter, *options));
        awaits.then_some(Outcome::Subscribed { version: self.queues.filters_version })
    }
}
