//! Makes links wait for subscribers that have no persistent session and are falling behind. Shards do the same for the
//! queues of persistent sessions.
//!
//! Once messages of a link fill half of such a subscriber's queue, its worker announces the subscriber's filter to all
//! workers and nodes, in the form of a full queue's filter. It withdraws the filter when the queue is shorter again.

use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId};
use rookery_base::topics::{FilterWithExceptions, matches, validate_filter};
use rookery_shard::worker_api::{Holder, Need};
use rookery_shard::{ClaimKey, Reading};

use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::PacketId;

/// Most filters that are announced for one subscriber. A link waits at its first message for any of them.
const FILTERS: usize = 64;
/// Stands for this worker's own slow subscribers in its index. No shard has this group.
const OWN: Holder = Holder::SlowQueues(GroupId::METADATA);

#[derive(Debug, Default)]
pub(super) struct SlowSubscribers {
    /// The subscribers that have had a message of a link in their queue since it was last empty.
    by_conn: BTreeMap<ConnKey, SlowSubscriber>,
    /// The number of subscribers for which each filter is announced.
    announced: BTreeMap<(BrokerId, Arc<str>), usize>,
    /// What other workers and nodes have yet to be told.
    untold: Vec<Effect>,
}

#[derive(Debug)]
struct SlowSubscriber {
    broker: BrokerId,
    filters: Vec<Arc<str>>,
    /// The identifier of its next delivery, and about how many deliveries came before that.
    next_id: PacketId,
    taken: u64,
    reading: Reading,
    /// Links do not wait for a subscriber that has stalled.
    is_stalled: bool,
}

impl SlowSubscribers {
    pub(super) fn are_due(&self) -> bool {
        !self.untold.is_empty()
    }

    pub(super) fn flush(&mut self, out: &mut Vec<Effect>) {
        out.append(&mut self.untold);
    }
}

impl Core {
    /// A message of a link or a push subscription on `topic` was queued for the client. The client is watched from its first
    /// queued message on, so one that hangs has usually stalled before a link would wait for it.
    #[cold]
    pub(super) fn watch_subscriber(&mut self, now: Moment, key: ConnKey, topic: &str) {
        let Some(client) = self.clients.served(key).filter(|_| self.feeds.paces_links()) else { return };
        let (broker, next_id) = (client.broker(), client.session().next_packet_id());
        let reading = Reading::new(now, 0);
        let new = || SlowSubscriber { broker, filters: Vec::new(), next_id, taken: 0, reading, is_stalled: false };
        let slow = self.slow_subscribers.by_conn.entry(key).or_insert_with(new);
        let is_awaited = client.session().is_behind() && !slow.is_stalled;
        if !is_awaited || slow.filters.len() >= FILTERS || slow.filters.iter().any(|it| matches(it, topic)) {
            return;
        }
        let mut filters = client.filters().filter_map(|filter| Some(validate_filter(filter).ok()?.filter));
        let Some(filter) = filters.find(|filter| matches(filter, topic)).map(Arc::<str>::from) else { return };
        slow.filters.push(filter.clone());
        let text = FilterWithExceptions::without_exceptions(&filter);
        let subscribers = self.slow_subscribers.announced.entry((broker, filter)).or_default();
        *subscribers += 1;
        if *subscribers == 1 {
            self.tenants[client.tenant()].add_route(self.routes.to(OWN), &text, Need::Copy);
            let token = self.barriers.next_token();
            self.slow_subscribers.untold.push(Effect::Subscribe { broker, filter: text, need: Need::Copy, token });
        }
    }

    /// Lets links go on whose subscribers have caught up, left or stalled.
    pub(super) fn tick_slow_subscribers(&mut self, now: Moment) {
        for (key, mut slow) in mem::take(&mut self.slow_subscribers.by_conn) {
            let session = self.clients.served(key).map(|client| client.session());
            let Some(session) = session.filter(|it| it.queued_messages() > 0) else {
                self.withdraw_slow(slow.broker, slow.filters);
                continue;
            };
            let last_id = mem::replace(&mut slow.next_id, session.next_packet_id());
            slow.taken += u64::from(slow.next_id.get().wrapping_sub(last_id.get()));
            slow.is_stalled = slow.reading.update(now, slow.taken);
            if slow.is_stalled || !session.is_behind() {
                self.withdraw_slow(slow.broker, mem::take(&mut slow.filters));
            }
            self.slow_subscribers.by_conn.insert(key, slow);
        }
    }

    /// At most `most` of the subscribers for which links wait.
    pub fn slow_subscribers(&self, most: usize) -> Vec<ClaimKey> {
        let awaited = self.slow_subscribers.by_conn.iter().filter(|(_, slow)| !slow.filters.is_empty());
        let clients = awaited.filter_map(|(key, _)| self.clients.served(*key));
        clients.map(|client| ClaimKey { broker: client.broker(), client: client.id().clone() }).take(most).collect()
    }

    fn withdraw_slow(&mut self, broker: BrokerId, filters: Vec<Arc<str>>) {
        for filter in filters {
            let key = (broker, filter);
            let Some(subscribers) = self.slow_subscribers.announced.get_mut(&key) else { continue };
            *subscribers -= 1;
            if *subscribers > 0 {
                continue;
            }
            self.slow_subscribers.announced.remove(&key);
            let text = FilterWithExceptions::without_exceptions(&key.1);
            if let Some(tenant) = self.tenants.find(broker) {
                self.tenants[tenant].remove_route(self.routes.to(OWN), &text);
                self.tenants.drop_idle(tenant);
            }
            self.slow_subscribers.untold.push(Effect::Unsubscribe { broker, filter: text, need: Need::Copy });
        }
    }
}
