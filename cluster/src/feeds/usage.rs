//! PURE. What a shard's leader reports about the size of each broker's queues.

use std::collections::{BTreeMap, BTreeSet};

use imbl::ordmap::DiffItem;
use rookery_base::ids::{BrokerId, LogIndex};
use rookery_shard::{QueueSize, QueueUsage, ShardState};

use super::wire::Reply;

/// A broker, what its queues hold in a shard, and the step from [`ShardState::opened_gates`], or 0 if it has none.
pub(super) type BrokerUsage = (BrokerId, QueueSize, LogIndex);

/// The usage of all brokers in one state of a shard.
#[derive(Debug, Default)]
pub(super) struct ShardUsage {
    sizes: QueueUsage,
    /// Only brokers with messages.
    opened: BTreeMap<BrokerId, LogIndex>,
}

impl ShardUsage {
    pub(super) fn of(state: &ShardState) -> Self {
        let sizes = state.queue_usage().clone();
        let opened = state.opened_gates().filter(|(broker, _)| sizes.contains_key(broker)).collect();
        Self { sizes, opened }
    }

    /// A quick comparison, which may miss that two are equal.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.sizes.ptr_eq(&other.sizes) && self.opened == other.opened
    }

    /// The reply for a node that knows `told`, unless nothing has changed.
    pub(super) fn reply_after(&self, told: Option<&Self>) -> Option<Reply> {
        let (is_whole, nothing) = (told.is_none(), Self::default());
        let told = told.unwrap_or(&nothing);
        let mut brokers = BTreeSet::from_iter(told.sizes.diff(&self.sizes).map(|change| match change {
            DiffItem::Add(broker, _) | DiffItem::Update { new: (broker, _), .. } | DiffItem::Remove(broker, _) => {
                *broker
            }
        }));
        brokers.extend(self.opened.keys().copied().filter(|broker| told.opened.get(broker) != self.opened.get(broker)));
        let sizes = brokers.iter().map(|broker| (*broker, self.sizes.get(broker).copied().unwrap_or_default()));
        if brokers.iter().any(|broker| self.opened.contains_key(broker)) {
            let changes =
                sizes.map(|(broker, size)| (broker, size, self.opened.get(&broker).copied().unwrap_or_default()));
            return Some(Reply::UsageWithSteps { changes: changes.collect(), is_whole });
        }
        (is_whole || !brokers.is_empty()).then(|| Reply::Usage { changes: sizes.collect(), is_whole })
    }
}

/// Converts the fields of a [`Reply::Usage`].
pub(super) fn with_steps(changes: Vec<(BrokerId, QueueSize)>, is_whole: bool) -> Reply {
    let changes = changes.into_iter().map(|(broker, size)| (broker, size, LogIndex(0))).collect();
    Reply::UsageWithSteps { changes, is_whole }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_size_is_reported_again_when_the_gate_opens() {
        let (broker, size, step) = (BrokerId(1), QueueSize { messages: 1, bytes: 9 }, LogIndex(7));
        let closed = ShardUsage { sizes: QueueUsage::unit(broker, size), opened: BTreeMap::new() };
        let open = ShardUsage { sizes: closed.sizes.clone(), opened: [(broker, step)].into() };
        assert!(!open.is_same(&closed));
        assert_eq!(closed.reply_after(None), Some(Reply::Usage { changes: vec![(broker, size)], is_whole: true }));
        let again = Reply::UsageWithSteps { changes: vec![(broker, size, step)], is_whole: false };
        assert_eq!(open.reply_after(Some(&closed)), Some(again));
        assert_eq!(open.reply_after(Some(&open)), None);
    }
}
