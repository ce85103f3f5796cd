//! The partitions of named queues. Each is a shared queue that needs no members. If it keeps messages for replays, a
//! second queue has them: its *log*, from which only age and size remove messages.

use std::collections::BTreeMap;

use rookery_base::ids::{LogIndex, QueueId};
use rookery_base::topics::{NamedQueue, Partition};
use serde::{Deserialize, Serialize};

use super::filters::Demand;
use super::queue_limits::Bound;
use crate::{ClaimKey, Outcome, Queue, Refusal, ShardState};

/// What the metadata says about a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionTerms {
    bytes: u64,
    keep_s: u32,
    /// See [`NamedQueue::purges`].
    pub purges: u64,
    /// An index of the metadata at which the queue existed. Older metadata that lacks the queue proves nothing.
    pub as_of: LogIndex,
}

impl PartitionTerms {
    /// Those of a queue that the metadata has at the index `as_of`.
    pub fn of(queue: &NamedQueue, as_of: LogIndex) -> Self {
        Self { bytes: queue.partition_bytes, keep_s: queue.keep_s, purges: queue.purges, as_of }
    }
}

/// What a partition has besides its shared queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPartition {
    /// Its terms.
    pub terms: PartitionTerms,
    /// Its log.
    pub log: Option<QueueId>,
}

/// A partition in a backup, without its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPartition {
    terms: PartitionTerms,
    /// The shared queue and the log, each with its first position.
    queue: (QueueId, u64),
    log: Option<(QueueId, u64)>,
}

impl SavedPartition {
    /// The highest of its IDs and positions.
    pub(crate) fn highest(&self) -> u64 {
        self.log.iter().chain([&self.queue]).map(|(id, first)| id.0.max(*first)).max().unwrap_or(0)
    }
}

impl ShardState {
    /// The partitions of named queues, by broker and [key](NamedQueue::partition_keys).
    pub fn partitions(&self) -> &BTreeMap<ClaimKey, NamedPartition> {
        &self.queues.partitions
    }

    /// The messages that wait for the workers of a partition.
    pub fn work_of(&self, key: &ClaimKey) -> Option<(QueueId, &Queue)> {
        let id = self.queues.shared.get(key)?.id;
        Some((id, self.queue(id)?))
    }

    /// The messages that a replay of a partition reads: its log, or else those that wait.
    pub fn replayed(&self, key: &ClaimKey) -> Option<(QueueId, &Queue)> {
        match self.queues.partitions.get(key)?.log {
            Some(log) => Some((log, self.queue(log)?)),
            None => self.work_of(key),
        }
    }

    /// Adds the partition if it is missing, and empties it if it has missed a purge.
    pub(crate) fn set_partition(&mut self, key: &ClaimKey, terms: PartitionTerms) -> Outcome {
        if !self.has_queues() {
            return Outcome::NoQueuesYet;
        }
        match self.queues.partitions.get_mut(key) {
            Some(known) if known.terms.purges < terms.purges => {
                known.terms = terms;
                self.purge(key);
            }
            Some(_) => {}
            None if Partition::parse(&key.client).is_none() => return Outcome::Refused(Refusal::Superseded),
            None => {
                let queue = (QueueId(self.next_epoch().0), 0);
                let log = (terms.keep_s > 0).then(|| (QueueId(self.next_epoch().0), 0));
                self.add_partition(key, SavedPartition { terms, queue, log });
            }
        }
        self.queues.note_command();
        Outcome::Subscribed { version: self.queues.filters_version }
    }

    fn add_partition(&mut self, key: &ClaimKey, SavedPartition { terms, queue, log }: SavedPartition) {
        if self.queues.shared.contains_key(key) || self.add_shared(key, Some(queue.0)).is_none() {
            return;
        }
        self.queues.change(queue.0, |it| it.begin_partition(Bound::Bytes(terms.bytes), queue.1));
        if let Some((log, first)) = log {
            self.queues.add(log, key);
            self.queues
                .change(log, |it| it.begin_partition(Bound::Log { bytes: terms.bytes, keep_s: terms.keep_s }, first));
            self.subscribers.set_shared(key, log, true);
        }
        self.queues.partitions.insert(key.clone(), NamedPartition { terms, log: log.map(|(id, _)| id) });
        self.count_filter((key.broker, &key.client, Demand::Queue), true);
        self.queues.news.shared.insert(key.clone());
    }

    /// An administrator has asked for it, so the messages are not reported as dropped.
    fn purge(&mut self, key: &ClaimKey) {
        let Some(shared) = self.queues.shared.get_mut(key) else { return };
        shared.assigned.clear();
        for id in [Some(shared.id), self.queues.partitions.get(key).and_then(|it| it.log)].into_iter().flatten() {
            self.change_queue(id, |queue| queue.finish(&queue.waiting().clone(), 0));
        }
        self.queues.news.shared.insert(key.clone());
    }

    /// Removes a partition with its messages.
    pub(crate) fn end_partition(&mut self, key: &ClaimKey) -> Outcome {
        if self.queues.partitions.contains_key(key) {
            self.purge(key);
            if let Some(log) = self.queues.partitions.remove(key).and_then(|it| it.log) {
                self.subscribers.set_shared(key, log, false);
                self.queues.by_id.remove(&log);
            }
            self.count_filter((key.broker, &key.client, Demand::Queue), false);
            self.end_shared_if_unused(key);
            self.queues.note_command();
        }
        Outcome::Done
    }

    pub(crate) fn save_partition(&self, key: &ClaimKey, partition: &NamedPartition) -> Option<SavedPartition> {
        let saved = |(id, queue): (QueueId, &Queue)| (id, queue.first());
        // The metadata of a restored cluster has other indexes.
        let terms = PartitionTerms { as_of: LogIndex(0), ..partition.terms };
        let log = partition.log.and_then(|_| self.replayed(key)).map(saved);
        Some(SavedPartition { terms, queue: saved(self.work_of(key)?), log })
    }

    pub(crate) fn take_partition(&mut self, key: &ClaimKey, saved: SavedPartition) {
        let ids = saved.log.iter().chain([&saved.queue]).map(|(id, _)| id.0);
        self.last_epoch.0 = ids.fold(self.last_epoch.0, u64::max);
        self.add_partition(key, saved);
    }
}
