//! The partitions of named queues. Each is a shared queue that needs no members. If it keeps messages for replays, a
//! second queue has them: its *log*, from which only age and size remove messages.

use std::collections::BTreeMap;

use rookery_base::ids::{LogIndex, QueueId};
use rookery_base::topics::{NamedQueue, Partition, QueueOptions};
use serde::{Deserialize, Serialize};

use super::filters::Demand;
use super::queue_limits::Bound;
use crate::{ClaimKey, Command, Outcome, Queue, Refusal, ShardState};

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
    /// Stored in a table of its own.
    #[serde(skip)]
    pub options: PartitionOptions,
}

/// What a partition has had since level 14.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionOptions {
    /// The options of its named queue.
    pub of_queue: QueueOptions,
    /// See [`NamedQueue::updates`].
    pub updates: u64,
    /// The queue of its dead letters. It begins with the first `max_deliveries`, and stays.
    pub dead_letters: Option<QueueId>,
}

impl NamedPartition {
    /// Its log and its dead letters.
    pub(crate) fn further_queues(&self) -> impl Iterator<Item = QueueId> + use<> {
        self.log.into_iter().chain(self.options.dead_letters)
    }

    /// Whether it has missed a change of its named queue.
    pub fn is_behind(&self, queue: &NamedQueue) -> bool {
        self.terms.purges < queue.purges || self.options.updates < queue.updates
    }
}

impl Command {
    /// The command that makes a partition as `queue` says, which the metadata has at the index `as_of`.
    pub fn for_partition(key: ClaimKey, queue: &NamedQueue, as_of: LogIndex) -> Self {
        let terms = PartitionTerms::of(queue, as_of);
        if queue.updates == 0 && queue.options == QueueOptions::default() {
            return Self::Partition(key, terms);
        }
        Self::PartitionWithOptions { key, terms, options: queue.options, updates: queue.updates }
    }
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

    pub(crate) fn ids_mut(&mut self) -> impl Iterator<Item = &mut QueueId> {
        [&mut self.queue].into_iter().chain(&mut self.log).map(|(id, _)| id)
    }

    /// Lowers the first position of each queue for which `first_of` has one.
    pub(crate) fn begin_at(&mut self, first_of: impl Fn(QueueId) -> Option<u64>) {
        for (id, first) in self.log.iter_mut().chain([&mut self.queue]) {
            *first = first_of(*id).map_or(*first, |earlier| earlier.min(*first));
        }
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
                // Its other terms change only with its options.
                known.terms.purges = terms.purges;
                known.terms.as_of = terms.as_of;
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

    /// As [`ShardState::set_partition`]. Also takes the terms and the options, unless the partition has later ones.
    pub(crate) fn update_partition(
        &mut self,
        key: &ClaimKey,
        terms: PartitionTerms,
        (of_queue, updates): (QueueOptions, u64),
    ) -> Outcome {
        if !self.has_work_queues() {
            return Outcome::NoQueuesYet;
        }
        let outcome = self.set_partition(key, terms);
        let Some(partition) = self.queues.partitions.get_mut(key).filter(|it| it.options.updates <= updates) else {
            return outcome;
        };
        partition.terms.bytes = terms.bytes;
        partition.terms.keep_s = terms.keep_s;
        let mut dead_letters = partition.options.dead_letters;
        if dead_letters.is_none() && of_queue.max_deliveries > 0 {
            dead_letters = Some(QueueId(self.next_epoch().0));
        }
        self.set_options(key, PartitionOptions { of_queue, updates, dead_letters });
        Outcome::Subscribed { version: self.queues.filters_version }
    }

    /// Makes the queues of a partition follow `options` and its terms.
    pub(crate) fn set_options(&mut self, key: &ClaimKey, options: PartitionOptions) {
        let Some(work) = self.work_of(key).map(|(id, _)| id) else { return };
        let Some(partition) = self.queues.partitions.get_mut(key) else { return };
        partition.options = options;
        let NamedPartition { terms: PartitionTerms { bytes, keep_s, .. }, log, .. } = *partition;
        let reached = self.announced(work).map(|(_, limits)| limits);
        self.stop_refusing(work);
        self.queues.change(work, |queue| {
            queue.set_bound(Bound::Bytes(bytes));
            queue.change_extras(|extras| {
                extras.when_full = options.of_queue.when_full;
                extras.is_closed = options.of_queue.is_replay_only;
            });
        });
        if let Some(limits) = reached
            && !options.of_queue.is_replay_only
        {
            self.announce_if_full(work, limits, false);
        }
        if let Some(log) = log {
            self.queues.change(log, |queue| {
                queue.set_bound(Bound::Log { bytes, keep_s });
                queue.look_for_expired();
            });
        }
        if let Some(dead_letters) = options.dead_letters {
            self.queues.add(dead_letters, key);
            self.queues.change(dead_letters, |queue| queue.set_bound(Bound::Bytes(bytes)));
        }
        self.queues.news.shared.insert(key.clone());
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
        self.queues.partitions.insert(
            key.clone(),
            NamedPartition { terms, log: log.map(|(id, _)| id), options: PartitionOptions::default() },
        );
        self.count_filter((key.broker, &key.client, Demand::Queue), true);
        self.queues.news.shared.insert(key.clone());
    }

    /// An administrator has asked for it, so the messages are not reported as dropped.
    fn purge(&mut self, key: &ClaimKey) {
        let Some(shared) = self.queues.shared.get_mut(key) else { return };
        shared.assigned.clear();
        let further = self.queues.partitions.get(key).map(NamedPartition::further_queues);
        for id in [shared.id].into_iter().chain(further.into_iter().flatten()) {
            self.change_queue(id, |queue| queue.finish(&queue.waiting().clone(), 0));
        }
        self.queues.news.shared.insert(key.clone());
    }

    /// Removes a partition with its messages.
    pub(crate) fn end_partition(&mut self, key: &ClaimKey) -> Outcome {
        if self.queues.partitions.contains_key(key) {
            self.purge(key);
            for id in self.queues.partitions.remove(key).iter().flat_map(NamedPartition::further_queues) {
                self.subscribers.set_shared(key, id, false);
                self.queues.by_id.remove(&id);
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
