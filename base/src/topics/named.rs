//! Named queues as filters name them ([why](../../../docs/internals/named-queues.md)).
//!
//! Clients subscribe to `$queue/NAME` or `$replay/NAME/FROM`. Shards and workers know each partition as a shared
//! subscription, `$share/$queue:NAME:ID:NUMBER:COUNT/FILTER`.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::share::name_hash;
use crate::clock::UnixMillis;
use crate::ids::{BrokerId, NamedQueueId};
use crate::limits::WhenFull;

/// Most partitions of a queue.
pub const MAX_PARTITIONS: u16 = 16;

const WORK: &str = "$queue/";
const REPLAY: &str = "$replay/";
const PARTITION: &str = "$share/$queue:";

/// A queue that an administrator has created. It takes all messages that match its filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedQueue {
    /// Its ID.
    pub id: NamedQueueId,
    /// Its broker.
    pub broker: BrokerId,
    /// Unique in its broker.
    pub name: String,
    /// The topic filter.
    pub filter: String,
    /// How long messages are kept for replays, seconds. 0: only until a worker has finished them.
    pub keep_s: u32,
    /// The number of its partitions, from 1 to [`MAX_PARTITIONS`].
    pub partitions: u16,
    /// Bytes that may wait in each partition. As many may be kept for replays.
    pub partition_bytes: u64,
    /// How often it was purged.
    pub purges: u64,
    /// When it was created.
    pub created_on: UnixMillis,
    /// What it does with jobs that fail, and when it is full.
    pub options: QueueOptions,
    /// How often its settings were changed.
    pub updates: u64,
}

/// The optional behavior of a named queue. The default turns everything off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueOptions {
    /// A delivery fails if the consumer does not acknowledge it within this time, seconds. 0: no limit.
    pub ack_timeout_s: u32,
    /// A job becomes a dead letter once so many of its deliveries have failed. 0: no limit.
    pub max_deliveries: u32,
    /// Whether a delivery fails if its PUBACK has an error code.
    pub retries_on_error: bool,
    /// Replaces the broker's `queue_full`.
    pub when_full: Option<WhenFull>,
    /// Whether new messages are only kept for replays. Such a queue has no consumers.
    pub is_replay_only: bool,
}

impl QueueOptions {
    /// Whether a job can fail while its consumer stays connected, or can become a dead letter. QoS 2 would forbid both,
    /// so consumers of such a queue get at most QoS 1.
    pub fn handles_failures(&self) -> bool {
        self.ack_timeout_s > 0 || self.max_deliveries > 0 || self.retries_on_error
    }
}

impl NamedQueue {
    /// The shared subscriptions that stand for its partitions, in order.
    pub fn partition_keys(&self) -> impl Iterator<Item = Arc<str>> {
        let Self { name, id, partitions, filter, .. } = self;
        (0..*partitions).map(move |number| format!("{PARTITION}{name}:{id}:{number}:{partitions}/{filter}").into())
    }
}

/// One partition of a named queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The queue.
    pub queue: NamedQueueId,
    /// Its topics.
    pub topics: PartitionTopics,
}

/// The part of a queue's topics that one partition gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionTopics {
    /// The number of the partition, from 0.
    pub number: u16,
    count: u16,
}

impl PartitionTopics {
    /// Whether a topic that matches the queue's filter is among them. The result must never change: it keeps the messages
    /// of a topic in order.
    pub fn contains(self, topic: &str) -> bool {
        // The lowest bit of the hash is always set.
        self.count == 1 || (name_hash(topic) >> 1) % u64::from(self.count) == u64::from(self.number)
    }
}

impl Partition {
    /// The inverse of [`NamedQueue::partition_keys`]. `None` for any other filter.
    pub fn parse(key: &str) -> Option<Self> {
        let (share, _) = key.strip_prefix(PARTITION)?.split_once('/')?;
        let mut parts = share.split(':').skip(1);
        let (queue, number, count) =
            (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        (number < count && parts.next().is_none()).then_some(Self { queue, topics: PartitionTopics { number, count } })
    }

    /// The owner of a queue as people know it: a partition is `$queue/NAME`.
    pub fn shown(owner: &Arc<str>) -> Arc<str> {
        let name = Self::parse(owner).and_then(|_| owner.strip_prefix(PARTITION)?.split(':').next());
        name.map_or_else(|| owner.clone(), |name| format!("{WORK}{name}").into())
    }
}

/// The filter of a subscription that asks for a named queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueFilter<'a> {
    /// The name of the queue.
    pub name: &'a str,
    /// Where a replay begins, see [`ReplayFrom::parse`]. `None` for a worker.
    pub replay: Option<&'a str>,
}

impl<'a> QueueFilter<'a> {
    /// `None` unless the filter begins with `$queue/` or `$replay/`.
    pub fn parse(filter: &'a str) -> Option<Self> {
        if let Some(name) = filter.strip_prefix(WORK) {
            return Some(Self { name, replay: None });
        }
        let rest = filter.strip_prefix(REPLAY)?;
        let (name, from) = rest.split_once('/').unwrap_or((rest, ""));
        Some(Self { name, replay: Some(from) })
    }
}

/// Where the replay of one partition begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplayFrom {
    /// At this position, or at the oldest message after it.
    Position(u64),
    /// With the messages that were queued at this time or later.
    Time(UnixMillis),
}

impl ReplayFrom {
    /// Reads `first`, a time of RFC 3339, or a position for each partition with commas between them. Gives one for each
    /// partition.
    pub fn parse(text: &str, partitions: u16) -> Option<Vec<Self>> {
        let for_all = |from| Some(vec![from; partitions.into()]);
        if text == "first" {
            return for_all(Self::Position(0));
        }
        if let Ok(at) = OffsetDateTime::parse(text, &Rfc3339) {
            return for_all(Self::Time(UnixMillis(u64::try_from(at.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))));
        }
        let positions = text.split(',').map(|position| position.parse().ok().map(Self::Position));
        positions.collect::<Option<Vec<_>>>().filter(|all| all.len() == usize::from(partitions))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn partitions(count: u16) -> Vec<Arc<str>> {
        let (id, broker, created_on) = (NamedQueueId(7), BrokerId(1), UnixMillis(0));
        let (name, filter) = ("jobs".into(), "a:b/#".into());
        let queue = NamedQueue {
            id,
            broker,
            name,
            filter,
            keep_s: 0,
            partitions: count,
            partition_bytes: 1,
            purges: 0,
            options: QueueOptions::default(),
            updates: 0,
            created_on,
        };
        queue.partition_keys().collect()
    }

    #[test]
    fn topics_keep_their_partitions_in_every_release() {
        let all = Vec::from_iter(partitions(4).iter().filter_map(|key| Partition::parse(key)));
        let of = |n| all.iter().position(|partition| partition.topics.contains(&format!("jobs/{n}"))).unwrap();
        assert_eq!(Vec::from_iter((0..12).map(of)), [3, 1, 0, 0, 3, 0, 0, 3, 1, 2, 3, 1]);
    }

    #[test]
    fn other_shared_subscriptions_are_no_partitions() {
        assert_eq!(&*Partition::shown(&partitions(2)[1]), "$queue/jobs");
        for other in
            ["$share/g/a", "$share/$queue/a", "$share/$queue:jobs:7:0:1/a", &partitions(1)[0].replace(":0:1", ":1:1")]
        {
            assert_eq!((Partition::parse(other), &*Partition::shown(&other.into())), (None, other));
        }
    }

    #[test]
    fn a_replay_begins_at_the_first_message_at_a_time_or_at_positions() {
        use ReplayFrom::{Position, Time};
        assert_eq!(ReplayFrom::parse("first", 2), Some(vec![Position(0); 2]));
        assert_eq!(ReplayFrom::parse("5,9", 2), Some(vec![Position(5), Position(9)]));
        assert_eq!(ReplayFrom::parse("1970-01-01T00:00:01.5-01:00", 1), Some(vec![Time(UnixMillis(3_601_500))]));
        assert_eq!(ReplayFrom::parse("1900-01-01T00:00:00Z", 1), Some(vec![Time(UnixMillis(0))]));
        for wrong in ["", "5", "5,", "5,9,1", "-1,2", "last", "2026-01-01", "first/x"] {
            assert_eq!(ReplayFrom::parse(wrong, 2), None, "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn exactly_one_partition_takes_a_topic(topic in ".{1,20}", count in 1..=MAX_PARTITIONS) {
            let takers = partitions(count).into_iter().filter(|key| Partition::parse(key).unwrap().topics.contains(&topic));
            prop_assert_eq!(takers.count(), 1);
        }
    }
}
