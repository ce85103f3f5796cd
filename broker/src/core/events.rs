//! Publishes client events. A shard's leader gives a batch of events to a worker on the same node. The shard keeps the
//! batch until every worker and node with a subscriber has accepted it.

mod message;

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId, WillName};
use rookery_shard::worker_api::{EventBatch, EventsPublished};

use super::routes::Waiter;
use super::{Core, Effect, View};
use crate::mqtt::codec::{Forwardable, QoS};
use crate::mqtt::session::{Message, WillKey, stamp};

/// The batches that this worker is publishing.
#[derive(Debug, Default)]
pub(super) struct Events {
    /// Batches that wait to be accepted, each with the number of workers and nodes that have yet to do so.
    pending: BTreeMap<u32, (EventsPublished, usize)>,
    last: u32,
    /// Answers to the shards' driver, to be sent with the current step.
    settled: Vec<Effect>,
}

impl Events {
    /// Takes the answers that are due.
    pub fn take_settled(&mut self) -> impl Iterator<Item = Effect> {
        self.settled.drain(..)
    }

    /// A worker or node has accepted the batch, or its incarnation is over.
    pub fn accepted(&mut self, number: u32) {
        let Some((answer, waiting)) = self.pending.get_mut(&number) else { return };
        *waiting -= 1;
        if *waiting == 0 {
            self.settled.push(Effect::EventsPublished(*answer));
            self.pending.remove(&number);
        }
    }

    /// A node has ended before it accepted the batch. The batch is published again.
    pub fn missed(&mut self, number: u32) {
        if let Some((answer, _)) = self.pending.get_mut(&number) {
            answer.through = None;
        }
    }

    /// Whether the events of a batch have to wait. An earlier try that is still under way makes a repetition useless.
    fn must_wait(&self, shard: GroupId, broker: BrokerId) -> bool {
        self.pending.values().any(|(earlier, _)| (earlier.shard, earlier.broker) == (shard, broker))
    }
}

impl Core {
    pub(super) fn on_events(&mut self, now: Moment, batch: &EventBatch, view: &dyn View, out: &mut Vec<Effect>) {
        let EventBatch { shard, broker, ref events } = *batch;
        let mut answer = EventsPublished { shard, broker, through: None };
        // Without a lease, another node will lead the shard (R1). Before this node knows all subscriptions, some
        // subscribers would miss the events (R11).
        if self.lapsed || !self.interest_complete || self.events.must_wait(shard, broker) {
            return out.push(Effect::EventsPublished(answer));
        }
        let (tenant, properties) = (self.tenants.of(broker), message::properties());
        let settings = view.settings(broker);
        if let Some(settings) = &settings {
            // This worker may have no client of the broker.
            self.tenants[tenant].set_strategy(settings.shared_strategy);
        }
        let mut routes = BTreeSet::new();
        for (number, event) in events {
            let topic = message::topic(&event.client);
            let payload = message::payload(event, &view.node_name(event.node), view.wall());
            let mut message = Message::own(&topic, QoS::ExactlyOnce, Forwardable::stored(&properties), &payload);
            let date = || stamp::Stamp { received: Some(view.wall()), ..stamp::Stamp::default() };
            let stamped = settings
                .as_ref()
                .filter(|it| it.has_long_stamps)
                .and_then(|it| stamp::added(it, date, &topic, message.properties));
            if let Some(stamped) = &stamped {
                message.properties = Forwardable::stored(stamped);
            }
            message.will = Some(WillKey { name: WillName::of_event(shard, *number), client: None });
            // Later events must not overtake one that has to wait.
            let Some(used) = self.publish_own(now, tenant, &mut message) else { break };
            routes.extend(used);
            answer.through = Some(*number);
            self.stats.events_published += 1;
        }
        self.tenants.drop_idle(tenant);
        self.events.last = self.events.last.wrapping_add(1);
        let number = self.events.last;
        match routes.into_iter().filter(|&to| self.routes.await_all(to, broker, Waiter::Events(number))).count() {
            0 => out.push(Effect::EventsPublished(answer)),
            waiting => _ = self.events.pending.insert(number, (answer, waiting)),
        }
    }
}
