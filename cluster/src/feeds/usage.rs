//! PURE. What a shard's leader reports about the size of each broker's queues.

use std::collections::{BTreeMap, BTreeSet};

use imbl::ordmap::DiffItem;
use rookery_base::ids::{BrokerId, LogIndex};
use rookery_base::level::Level;
use rookery_shard::{LargestIdentities, QueueSize, QueueUsage, ShardState};
use serde::{Deserialize, Serialize};

use super::wire::Reply;

/// What the queues of a broker hold in a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BrokerUsage {
    pub size: QueueSize,
    /// From [`ShardState::opened_gates`], or 0 if the broker has none.
    pub step: LogIndex,
    pub largest: LargestIdentities,
}

impl From<QueueSize> for BrokerUsage {
    fn from(size: QueueSize) -> Self {
        Self { size, ..Self::default() }
    }
}

/// The usage of all brokers in one state of a shard.
#[derive(Debug, Default)]
pub(super) struct ShardUsage {
    sizes: QueueUsage,
    /// Only brokers with messages.
    opened: BTreeMap<BrokerId, LogIndex>,
    largest: BTreeMap<BrokerId, LargestIdentities>,
}

impl ShardUsage {
    pub(super) fn of(state: &ShardState) -> Self {
        let sizes = state.queue_usage().clone();
        let opened = state.opened_gates().filter(|(broker, _)| sizes.contains_key(broker)).collect();
        let largest = (state.level() >= Level::IDENTITY_SHARES).then(|| state.largest_identities());
        Self { sizes, opened, largest: largest.unwrap_or_default() }
    }

    /// A quick comparison, which may miss that two are equal.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.sizes.ptr_eq(&other.sizes) && self.opened == other.opened && self.largest == other.largest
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
        let with_identities = self.largest.keys().chain(told.largest.keys()).copied();
        brokers.extend(with_identities.filter(|broker| told.largest.get(broker) != self.largest.get(broker)));
        let changes = brokers.iter().map(|broker| (*broker, self.of_broker(broker)));
        if brokers.iter().any(|broker| self.opened.contains_key(broker) || self.largest.contains_key(broker)) {
            return Some(Reply::DetailedUsage { changes: changes.collect(), is_whole });
        }
        let sizes = changes.map(|(broker, usage)| (broker, usage.size));
        (is_whole || !brokers.is_empty()).then(|| Reply::Usage { changes: sizes.collect(), is_whole })
    }

    fn of_broker(&self, broker: &BrokerId) -> BrokerUsage {
        BrokerUsage {
            size: self.sizes.get(broker).copied().unwrap_or_default(),
            step: self.opened.get(broker).copied().unwrap_or_default(),
            largest: self.largest.get(broker).cloned().unwrap_or_default(),
        }
    }
}

/// Converts the fields of a [`Reply::Usage`].
pub(super) fn detailed(changes: Vec<(BrokerId, QueueSize)>, is_whole: bool) -> Reply {
    let changes = changes.into_iter().map(|(broker, size)| (broker, size.into())).collect();
    Reply::DetailedUsage { changes, is_whole }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_size_is_reported_again_when_the_gate_opens() {
        let (broker, size, step) = (BrokerId(1), QueueSize { messages: 1, bytes: 9 }, LogIndex(7));
        let closed = ShardUsage { sizes: QueueUsage::unit(broker, size), ..ShardUsage::default() };
        let open = ShardUsage { sizes: closed.sizes.clone(), opened: [(broker, step)].into(), ..<_>::default() };
        assert!(!open.is_same(&closed));
        assert_eq!(closed.reply_after(None), Some(Reply::Usage { changes: vec![(broker, size)], is_whole: true }));
        let again =
            Reply::DetailedUsage { changes: vec![(broker, BrokerUsage { step, ..size.into() })], is_whole: false };
        assert_eq!(open.reply_after(Some(&closed)), Some(again));
        assert_eq!(open.reply_after(Some(&open)), None);
    }
}
