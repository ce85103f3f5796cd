//! Finds the queues whose filters match a topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::{BrokerId, QueueId, SessionId};
use rookery_base::topics::{Index, Partition, PartitionTopics, validate_filter};

use super::Queues;
use super::queued::{Delivery, NO_LOCAL};
use super::shared::inner_filter;
use crate::ClaimKey;
use crate::sessions::durable::Sessions;

/// An index for each broker that has had a publish. It follows from the sessions, so it is no part of the replicated
/// state: a copy is empty, and all are equal.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    /// See [`Index::new`]. No result depends on it.
    pub(crate) seed: u64,
    by_broker: BTreeMap<BrokerId, Filters>,
}

/// A broker's queues, by filter.
#[derive(Debug)]
pub(crate) struct Filters(Index<QueueId, Owner>);

#[derive(Clone, Copy, Debug)]
enum Owner {
    /// A session, with the options of its subscription.
    Session(u64),
    /// A shared subscription.
    Shared,
    /// A partition of a named queue.
    Partition(PartitionTopics),
}

impl Clone for Subscribers {
    fn clone(&self) -> Self {
        Self { seed: self.seed, by_broker: BTreeMap::new() }
    }
}

impl PartialEq for Subscribers {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Subscribers {}

impl Subscribers {
    /// The index of a broker. The first call makes it.
    pub(crate) fn of(&mut self, broker: BrokerId, sessions: &Sessions, queues: &Queues) -> &Filters {
        self.by_broker.entry(broker).or_insert_with(|| {
            let mut filters = Filters(Index::new(self.seed));
            let from = sessions.range(ClaimKey { broker, client: "".into() }..);
            for (_, session) in from.take_while(|(key, _)| key.broker == broker) {
                session
                    .subscriptions
                    .iter()
                    .for_each(|(filter, options)| filters.set(session.id, filter, Some(*options)));
            }
            let from = queues.shared.range(ClaimKey { broker, client: "".into() }..);
            for (key, shared) in from.take_while(|(key, _)| key.broker == broker) {
                let log = queues.partitions.get(key).and_then(|partition| partition.log);
                log.into_iter().chain([shared.id]).for_each(|queue| filters.set_shared(&key.client, queue, true));
            }
            filters
        })
    }

    /// A session has subscribed with these options, or has unsubscribed.
    pub(crate) fn set(&mut self, broker: BrokerId, session: SessionId, filter: &Arc<str>, options: Option<u64>) {
        if let Some(filters) = self.by_broker.get_mut(&broker) {
            filters.set(session, filter, options);
        }
    }

    /// A queue of the shared subscription `key` has begun, or has ended.
    pub(crate) fn set_shared(&mut self, key: &ClaimKey, queue: QueueId, exists: bool) {
        if let Some(filters) = self.by_broker.get_mut(&key.broker) {
            filters.set_shared(&key.client, queue, exists);
        }
    }

    /// The broker has no queue any more.
    pub(crate) fn forget(&mut self, broker: BrokerId) {
        self.by_broker.remove(&broker);
    }
}

impl Filters {
    fn set(&mut self, session: SessionId, filter: &Arc<str>, options: Option<u64>) {
        // The messages of a shared subscription are not those of a session.
        if validate_filter(filter).is_ok_and(|parsed| parsed.share.is_none()) {
            match options {
                Some(options) => self.0.insert(filter.clone(), session.into(), Owner::Session(options)),
                None => self.0.remove(filter, &session.into()),
            };
        }
    }

    fn set_shared(&mut self, share: &str, queue: QueueId, exists: bool) {
        let owner = Partition::parse(share).map_or(Owner::Shared, |partition| Owner::Partition(partition.topics));
        match inner_filter(share) {
            Some(filter) if exists => _ = self.0.insert(filter, queue, owner),
            Some(filter) => _ = self.0.remove(&filter, &queue),
            None => {}
        }
    }

    /// Fills `found`, which is empty, with the matching queues in the order of their IDs.
    pub(crate) fn find(&self, topic: &str, publisher: Option<SessionId>, found: &mut Vec<(QueueId, Delivery)>) {
        let publisher = publisher.map(QueueId::from);
        self.0.for_each_match(topic, |queue, owner| match *owner {
            Owner::Session(options) if options & NO_LOCAL != 0 && publisher == Some(*queue) => {}
            Owner::Session(options) => found.push((*queue, Delivery::by(options))),
            Owner::Partition(topics) if !topics.contains(topic) => {}
            Owner::Shared | Owner::Partition(_) => found.push((*queue, Delivery::SHARED)),
        });
        found.sort_unstable_by_key(|(queue, _)| *queue);
        found.dedup_by(|(queue, later), (same, earlier)| {
            let is_same = queue == same;
            if is_same {
                earlier.merge(*later);
            }
            is_same
        });
    }
}
