//! Finds the queues whose filters match a topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ClaimKey;
use super::durable::Session;
use super::queued::{Delivery, NO_LOCAL};
use super::shared::{SharedQueue, inner_filter};
use crate::ids::{BrokerId, QueueId, SessionId};
use crate::topics::{Index, validate_filter};

/// An index for each broker that has had a publish. It follows from the sessions, so it is no part of the replicated
/// state: a copy is empty, and all are equal.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    /// See [`Index::new`]. No result depends on it.
    pub(super) seed: u64,
    by_broker: BTreeMap<BrokerId, Filters>,
}

/// The options of a broker's subscriptions, by filter and queue. A shared queue has none.
#[derive(Debug)]
pub(super) struct Filters(Index<QueueId, Option<u64>>);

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
    pub(super) fn of(
        &mut self,
        broker: BrokerId,
        sessions: &BTreeMap<ClaimKey, Session>,
        shared: &BTreeMap<ClaimKey, SharedQueue>,
    ) -> &Filters {
        self.by_broker.entry(broker).or_insert_with(|| {
            let mut filters = Filters(Index::new(self.seed));
            let from = sessions.range(ClaimKey { broker, client: "".into() }..);
            for (_, session) in from.take_while(|(key, _)| key.broker == broker) {
                session
                    .subscriptions
                    .iter()
                    .for_each(|(filter, options)| filters.set(session.id, filter, Some(*options)));
            }
            let from = shared.range(ClaimKey { broker, client: "".into() }..);
            for (key, shared) in from.take_while(|(key, _)| key.broker == broker) {
                inner_filter(&key.client).into_iter().for_each(|filter| _ = filters.0.insert(filter, shared.id, None));
            }
            filters
        })
    }

    /// A session has subscribed with these options, or has unsubscribed.
    pub(super) fn set(&mut self, broker: BrokerId, session: SessionId, filter: &Arc<str>, options: Option<u64>) {
        if let Some(filters) = self.by_broker.get_mut(&broker) {
            filters.set(session, filter, options);
        }
    }

    /// A shared queue for the messages of `filter` has begun, or has ended.
    pub(super) fn set_shared(&mut self, broker: BrokerId, queue: QueueId, filter: &Arc<str>, exists: bool) {
        match self.by_broker.get_mut(&broker) {
            Some(filters) if exists => _ = filters.0.insert(filter.clone(), queue, None),
            Some(filters) => _ = filters.0.remove(filter, &queue),
            None => {}
        }
    }

    /// The broker has no queue any more.
    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.by_broker.remove(&broker);
    }
}

impl Filters {
    fn set(&mut self, session: SessionId, filter: &Arc<str>, options: Option<u64>) {
        // The messages of a shared subscription are not those of a session.
        if validate_filter(filter).is_ok_and(|parsed| parsed.share.is_none()) {
            match options {
                Some(options) => self.0.insert(filter.clone(), session.into(), Some(options)),
                None => self.0.remove(filter, &session.into()),
            };
        }
    }

    /// Fills `found`, which is empty, with the matching queues in the order of their IDs.
    pub(super) fn find(&self, topic: &str, publisher: Option<SessionId>, found: &mut Vec<(QueueId, Delivery)>) {
        let publisher = publisher.map(QueueId::from);
        self.0.for_each_match(topic, |queue, options| match *options {
            Some(options) if options & NO_LOCAL != 0 && publisher == Some(*queue) => {}
            options => found.push((*queue, options.map_or(Delivery::SHARED, Delivery::by))),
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
