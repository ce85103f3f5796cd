//! Makes the partitions in shards follow the named queues in the metadata, and tells administrators about them.
//!
//! The node that changes a queue does so at once. If it fails, each shard's leader does it a little later.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{BrokerId, GroupId, LogIndex};
use rookery_base::topics::{NamedQueue, Partition};
use rookery_shard::worker_api::{PartitionFailures, SeenPartition};
use rookery_shard::{ClaimKey, Command, Outcome, QueuedMessage, ShardState};
use rookery_storage::messages::{Amount, Key};

use super::backlogs::drops_with_dates;
use super::replica::Replica;
use super::{Feeds, FeedsConfig};

/// Commands that a leader proposes at one time.
const AT_ONCE: usize = 64;

fn keys_of(queue: &NamedQueue) -> impl Iterator<Item = ClaimKey> {
    queue.partition_keys().map(|client| ClaimKey { broker: queue.broker, client })
}

impl Feeds {
    /// Gives the shards a queue that the metadata has at the index `as_of`. True once all partitions are as it says, and
    /// all live nodes send them their messages.
    pub async fn set_queue(&self, queue: &NamedQueue, as_of: LogIndex) -> bool {
        let config = &self.0.config;
        let set = async |key: ClaimKey| {
            let shard = config.meta.group_of(key.broker, &key.client);
            let applied = config.consensus.propose(shard, Command::for_partition(key, queue, as_of).encode()).await;
            match applied.map(|applied| Outcome::decode(&applied.outcome)) {
                Ok(Ok(Outcome::Subscribed { version })) => self.await_filters(shard, version, None).await,
                _ => false,
            }
        };
        join_all(keys_of(queue).map(set)).await.into_iter().all(|is_set| is_set)
    }

    /// Removes a deleted queue from the shards. True once no partition is left.
    pub async fn end_queue(&self, queue: &NamedQueue) -> bool {
        let config = &self.0.config;
        let end = async |key: ClaimKey| {
            let shard = config.meta.group_of(key.broker, &key.client);
            let applied = config.consensus.propose(shard, Command::EndPartition(key).encode()).await;
            applied.is_ok_and(|applied| !matches!(Outcome::decode(&applied.outcome), Ok(Outcome::Refused(_))))
        };
        join_all(keys_of(queue).map(end)).await.into_iter().all(|has_ended| has_ended)
    }

    /// The partitions of all brokers in the shards that this node leads.
    pub fn partitions(&self) -> Vec<SeenPartition> {
        self.led().flat_map(|(shard, replica)| see(&self.0.config, shard, &replica, None)).collect()
    }
}

/// The partitions that a replica has of one broker, or of all.
pub(super) fn see(
    config: &FeedsConfig,
    shard: GroupId,
    replica: &Replica,
    broker: Option<BrokerId>,
) -> Vec<SeenPartition> {
    let now = config.host.time();
    let time_lag = config.host.lag();
    let see = |state: &ShardState, key: &ClaimKey| {
        let (Partition { queue: id, topics }, (_, queue)) = (Partition::parse(&key.client)?, state.work_of(key)?);
        let (_, replayed) = state.replayed(key)?;
        let kept = replayed.keep_s().map(|_| replayed.size()).unwrap_or_default();
        let ((workers, lag), replays) =
            replica.source.dispatch(|it| (it.load(key, queue), Vec::from_iter(it.replays.positions(key))));
        let behind = replays.iter().min().into_iter().flat_map(|slowest| replayed.waiting().within(*slowest..u64::MAX));
        let oldest = replica.source.oldest.lock().get(key).map(|(_, at)| *at).filter(|_| queue.size().messages > 0);
        let dead_letters = state.dead_letters_of(key).map(|(_, queue)| queue.size()).unwrap_or_default();
        Some(SeenPartition {
            broker: key.broker,
            queue: id,
            number: topics.number,
            node: config.own.node,
            messages: queue.size().messages,
            bytes: queue.size().bytes,
            oldest_age: Duration::from_millis(now.zip(oldest).map_or(0, |(now, at)| now.0.saturating_sub(at.0))),
            workers: workers as u32,
            lag,
            replays: replays.len() as u32,
            replay_lag: behind.map(|range| range.end - range.start).sum(),
            kept_messages: kept.messages,
            kept_bytes: kept.bytes,
            first: replayed.first(),
            next: replayed.next(),
            failures: PartitionFailures {
                retrying: queue.attempted() as u64,
                dead_letters: dead_letters.messages,
                dead_letter_bytes: dead_letters.bytes,
                drops: queue.drops().map(|drops| drops_with_dates(drops, time_lag)),
            },
        })
    };
    replica.read(|state| {
        let wanted = state.partitions().keys().filter(|key| broker.is_none_or(|broker| broker == key.broker));
        // A broker that has moved away leaves a copy for a moment.
        let is_current = |key: &&ClaimKey| config.meta.group_of(key.broker, &key.client) == shard;
        wanted.filter(is_current).filter_map(|key| see(state, key)).collect()
    })
}

/// Reads when the oldest message of each partition was queued, unless it is the same message as at the last call.
pub(super) async fn find_oldest(replica: &Replica) {
    let firsts = replica.read(|state| {
        let first = |key: &ClaimKey| {
            let (id, queue) = state.work_of(key).filter(|(_, queue)| queue.size().messages > 0)?;
            Some((key.clone(), Key { queue: id, position: queue.first() }))
        };
        Vec::from_iter(state.partitions().keys().filter_map(first))
    });
    let mut oldest = BTreeMap::new();
    for (key, first) in firsts {
        let mut found = replica.source.oldest.lock().get(&key).copied();
        if found.is_none_or(|(known, _)| known != first) {
            let read = replica.source.read(first, Amount { messages: 1, bytes: 1 }).await;
            found = read.first().and_then(|it| Some((first, QueuedMessage::decode(&it.body)?.queued_at))).or(found);
        }
        oldest.extend(found.map(|found| (key, found)));
    }
    *replica.source.oldest.lock() = oldest;
}

/// What a shard and the metadata were like when they last agreed.
pub(super) type Agreed = Option<(LogIndex, Vec<ClaimKey>)>;

/// Adds, updates, purges and removes the partitions of a shard that differ from the metadata.
pub(super) async fn follow_metadata(config: &FeedsConfig, shard: GroupId, replica: &Replica, agreed: &mut Agreed) {
    let mut known = replica.read(|state| state.partitions().clone());
    if agreed.as_ref().is_some_and(|(index, keys)| *index == config.meta.applied() && keys.iter().eq(known.keys())) {
        return;
    }
    let ((as_of, queues), keys, mut commands) =
        (config.host.named_queues(), known.keys().cloned().collect(), Vec::new());
    for queue in queues.iter().flat_map(|of_broker| of_broker.iter()) {
        for key in keys_of(queue).filter(|key| config.meta.group_of(key.broker, &key.client) == shard) {
            if known.remove(&key).is_none_or(|partition| partition.is_behind(queue)) {
                commands.push(Command::for_partition(key, queue, as_of));
            }
        }
    }
    let deleted = known.into_iter().filter(|(_, partition)| partition.terms.as_of <= as_of);
    commands.extend(deleted.map(|(key, _)| Command::EndPartition(key)));
    *agreed = commands.is_empty().then_some((as_of, keys));
    for some in commands.chunks(AT_ONCE) {
        join_all(some.iter().map(|command| config.propose(shard, command))).await;
    }
}
