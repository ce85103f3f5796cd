//! PURE. What a node knows of how full the queues and disks of all shards are, and which publishes it refuses for that.

use std::collections::BTreeMap;

use crate::handle::Refusals;
use crate::ids::{BrokerId, GroupId};
use crate::sessions::{BrokerFill, QueueLimits, QueueSize, WhenFull};

/// What a broker's queues may hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerQueueLimits {
    /// Each of them.
    pub each: QueueLimits,
    /// All of them together, in all shards.
    pub total: QueueSize,
}

#[derive(Debug, Default)]
pub(super) struct Pressure {
    /// Only brokers and shards with messages.
    usage: BTreeMap<BrokerId, BTreeMap<GroupId, QueueSize>>,
    /// Only brokers without room.
    fills: BTreeMap<BrokerId, BrokerFill>,
    refusals: Refusals,
    has_changed: bool,
}

impl Pressure {
    pub(super) fn fill(&self, broker: BrokerId) -> BrokerFill {
        self.fills.get(&broker).copied().unwrap_or_default()
    }

    /// Takes a shard's [`Reply::Usage`](super::wire::Reply::Usage).
    pub(super) fn on_usage(
        &mut self,
        shard: GroupId,
        (changes, is_whole): (Vec<(BrokerId, QueueSize)>, bool),
        limits: impl Fn(BrokerId) -> BrokerQueueLimits,
    ) {
        let earlier = self.usage.iter().filter(|(_, shards)| is_whole && shards.contains_key(&shard));
        let mut all: BTreeMap<_, _> = earlier.map(|(broker, _)| (*broker, QueueSize::default())).collect();
        all.extend(changes);
        for (broker, size) in all {
            let shards = self.usage.entry(broker).or_default();
            match size.messages {
                0 => shards.remove(&shard),
                _ => shards.insert(shard, size),
            };
            if shards.is_empty() {
                self.usage.remove(&broker);
            }
            self.compare(broker, limits(broker));
        }
    }

    /// The limits of any broker may have changed.
    pub(super) fn on_limits(&mut self, limits: impl Fn(BrokerId) -> BrokerQueueLimits) {
        Vec::from_iter(self.usage.keys().copied()).into_iter().for_each(|broker| self.compare(broker, limits(broker)));
    }

    fn compare(&mut self, broker: BrokerId, BrokerQueueLimits { each, total }: BrokerQueueLimits) {
        let held =
            self.usage.get(&broker).map(|shards| shards.values().fold(QueueSize::default(), |all, one| all + *one));
        let fill = held.map(|held| BrokerFill::of(held, total)).filter(|fill| *fill != BrokerFill::Room);
        self.fills.remove(&broker);
        self.fills.extend(fill.map(|fill| (broker, fill)));
        let brokers = &mut self.refusals.brokers;
        let refuses = fill.is_some() && each.when_full == WhenFull::Refuse;
        self.has_changed |= if refuses { brokers.insert(broker) } else { brokers.remove(&broker) };
    }

    pub(super) fn shards_without_room(&self) -> usize {
        self.refusals.shards.len()
    }

    pub(super) fn on_disk(&mut self, shard: GroupId, is_full: bool) {
        let shards = &mut self.refusals.shards;
        self.has_changed |= if is_full { shards.insert(shard) } else { shards.remove(&shard) };
    }

    /// What workers must refuse, if it has changed since the last call.
    pub(super) fn take_refusals(&mut self) -> Option<Refusals> {
        std::mem::take(&mut self.has_changed).then(|| self.refusals.clone())
    }
}
