//! Members of shared subscriptions take jobs from the subscriptions' queues. Each member asks, also while there is no
//! queue: it begins with the first member that has a session, which may be anywhere. Consumers and replays of a named queue
//! ask each of its partitions.

use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Nonce};
use rookery_base::topics::{Partition, QueueOptions, ReplayFrom, name_hash};
use rookery_shard::worker_api::{Consumer, ConsumerOrder, ConsumerTerms, Holder, Job};
use rookery_shard::{Addressed, Failure, QueuedMessage, Receivers};

use super::clients::Client;
use super::routes::Waiter;
use super::tenants::{is_shared, of_consumers};
use super::{ConnKey, Core, DropReason, Dropped, Effect};
use crate::mqtt::codec::{QoS, ReasonCode};
use crate::mqtt::session::{
    Departure, Dequeued, Ending, JobOrder, JobRules, JobSource, LARGE_BYTES, Message, Settings, TakenJob,
};

const QUEUE_DELETED: Ending =
    Ending::with(ReasonCode::ADMINISTRATIVE_ACTION, "a queue that this client reads was deleted");
const QUEUE_CREATED: Ending = Ending::with(
    ReasonCode::ADMINISTRATIVE_ACTION,
    "a subscription of this client names a queue that was just created",
);

const QUEUE_REPLAY_ONLY: Ending =
    Ending::with(ReasonCode::ADMINISTRATIVE_ACTION, "a queue that this client consumes is now only for replays");

/// The options of the named queue that a subscription consumes. A replay and a shared subscription have none.
fn options_for(settings: &Settings, filter: &str) -> QueueOptions {
    match settings.queue_for(filter) {
        Some((queue, None)) => queue.options,
        _ => QueueOptions::default(),
    }
}

/// The shared queues from which a subscription takes jobs, and where it begins in each if it is a replay.
fn sources(settings: &Settings, filter: &Arc<str>) -> Vec<(Arc<str>, Option<ReplayFrom>)> {
    match settings.queue_for(filter) {
        None => Vec::from_iter(is_shared(filter).then(|| (filter.clone(), None))),
        Some((queue, None)) if queue.options.is_replay_only => Vec::new(),
        Some((queue, None)) => queue.partition_keys().map(|key| (key, None)).collect(),
        Some((queue, Some(from))) => {
            let places = ReplayFrom::parse(from, queue.partitions).unwrap_or_default();
            queue.partition_keys().zip(places.into_iter().map(Some)).collect()
        }
    }
}

/// The number of shared queues or partitions from which a subscription takes jobs.
pub(super) fn consumers_for(settings: &Settings, filter: &str) -> usize {
    settings.queue_for(filter).map_or(is_shared(filter).into(), |(queue, _)| queue.partitions as usize)
}

fn memory_of_consumers(client: &Client) -> usize {
    of_consumers(client.session().job_sources().count())
}

fn orders(nonce: Nonce, all: Vec<JobOrder>) -> impl Iterator<Item = Effect> {
    all.into_iter().map(move |(shard, number, order)| Effect::Consume {
        shard,
        consumer: Consumer { nonce, number },
        order: order.into(),
    })
}

impl Core {
    /// The client's subscription to `filter` has begun, changed or ended.
    pub(super) fn consume_for(&mut self, key: ConnKey, filter: &Arc<str>, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key) else { return };
        let (sources, consumes) = (sources(client.settings(), filter), client.session().consumes(filter));
        if sources.is_empty() && consumes.is_none() {
            return;
        }
        let options = self.tenants[client.tenant()].options(key, filter);
        let is_exactly_once = options.is_some_and(|it| it.qos == QoS::ExactlyOnce)
            && !options_for(client.settings(), filter).handles_failures();
        let session = if is_exactly_once { client.session_name() } else { None };
        if consumes == options.map(|_| session.is_some()) {
            return;
        }
        let before = memory_of_consumers(client);
        let mut all = client.session_mut().end_consuming(filter);
        let (broker, count, session) = (client.broker(), sources.len(), session.map(|it| (it, client.epoch())));
        for (share, replay) in sources.into_iter().filter(|_| options.is_some()) {
            let shard = self.feeds.shard_of(broker, &share);
            let (partition, is_replay, takes_assignments) =
                (Partition::parse(&share), replay.is_some(), session.is_some());
            let source = JobSource { filter: filter.clone(), shard, partition, is_replay, takes_assignments };
            let (number, credit) = client.session_mut().begin_consuming(source, count);
            let terms = ConsumerTerms { broker, share, client: name_hash(client.id()), session, replay };
            all.push((shard, number, ConsumerOrder::Open { terms, credit }));
        }
        self.tenants.book(broker, before, memory_of_consumers(client));
        out.extend(orders(client.nonce(), all));
    }

    /// A client is served from now on, with the subscriptions of its session.
    pub(super) fn begin_consuming(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.served(key) else { return };
        let consumes = |filter: &&Arc<str>| is_shared(filter) || client.settings().queue_for(filter).is_some();
        let filters = Vec::from_iter(client.filters().filter(consumes).cloned());
        filters.iter().for_each(|filter| self.consume_for(key, filter, out));
    }

    /// The client's connection has ended.
    pub(super) fn end_consuming(&mut self, client: &mut Client, departure: Departure, out: &mut Vec<Effect>) {
        self.tenants.book(client.broker(), memory_of_consumers(client), 0);
        out.extend(orders(client.nonce(), client.session_mut().end_all_consuming(departure)));
    }

    /// The options of the broker's queues may have changed. They decide whether consumers take assignments.
    pub(super) fn renew_consumers(&mut self, broker: BrokerId, out: &mut Vec<Effect>) {
        let own = self.clients.admitted().filter(|(_, it)| it.broker == broker).map(|(key, _)| key);
        let consuming = own.filter(|key| self.clients.served(*key).is_some_and(|it| it.session().has_consumers()));
        for key in Vec::from_iter(consuming) {
            self.begin_consuming(key, out);
        }
    }

    /// The connections that must end, because a subscription names a queue that the broker's `settings` have lost or
    /// gained. MQTT cannot end or refuse one subscription afterwards.
    pub(super) fn readers_of_changed_queues(&self, broker: BrokerId, settings: &Settings) -> Vec<(ConnKey, Ending)> {
        let is_deleted = |source: &JobSource| {
            let now = settings.queue_for(&source.filter).map(|(queue, _)| queue.id);
            source.partition.is_some_and(|partition| Some(partition.queue) != now)
        };
        let ending = |client: &Client| {
            if client.session().job_sources().any(is_deleted) {
                return Some(QUEUE_DELETED);
            }
            let is_closed = |source: &JobSource| options_for(settings, &source.filter).is_replay_only;
            if client.session().job_sources().any(is_closed) {
                return Some(QUEUE_REPLAY_ONLY);
            }
            let is_new = |it: &Arc<str>| {
                settings.queue_for(it).is_some()
                    && !options_for(settings, it).is_replay_only
                    && client.session().consumes(it).is_none()
            };
            (settings.queues.is_some() && client.filters().any(is_new)).then_some(QUEUE_CREATED)
        };
        let own = self.clients.admitted().filter(|(_, it)| it.broker == broker);
        own.filter_map(|(key, _)| Some((key, ending(self.clients.served(key)?)?))).collect()
    }

    /// Takes a job for a consumer.
    pub(super) fn take_job(&mut self, now: Moment, key: ConnKey, number: u32, job: &Job) {
        let Some(client) = self.clients.active(key) else { return };
        let tenant = client.tenant();
        let source = client.session().job_source(number);
        let Some((source, options)) = source.and_then(|it| Some((it, self.tenants[tenant].options(key, &it.filter)?)))
        else {
            // The client has unsubscribed.
            if job.assignment.is_none() {
                client.session_mut().give_back(TakenJob::of(number, job, JobRules::default()), Failure::Unsent);
            }
            return;
        };
        let (is_replay, is_named) = (source.is_replay, source.partition.is_some());
        let attempts = job.terms.map(|terms| terms.attempts).unwrap_or_default();
        let taken = TakenJob::of(number, job, JobRules::new(options_for(client.settings(), &source.filter), attempts));
        let dequeue = if is_replay { Dequeued::replayed } else { Dequeued::of };
        let stored = QueuedMessage::decode(&job.body).map(|it| it.at_most(client.settings().queue_age));
        let read = stored.and_then(|it| dequeue(&it, self.feeds.time()));
        if job.assignment.is_some() {
            let cannot_get = read.is_some_and(|Dequeued { message, is_expired, .. }| {
                let is_allowed = client.admitted().acl.may_receive(message.topic);
                !(is_expired || is_allowed && client.session().takes_packet(now, message, options.id.as_slice()))
            });
            if cannot_get && job.terms.is_some_and(|terms| !terms.may_have_begun) {
                return client.session_mut().give_back(taken, Failure::Declined);
            }
            return client.session_mut().take_assigned(number, job.clone());
        }
        let Some(Dequeued { message, marks, is_expired }) = read else {
            client.session_mut().drop_job(taken);
            return self.count_dropped(tenant, DropReason::Corrupt, 1);
        };
        let topic = message.topic;
        let payload_bytes = message.payload.len() as u64;
        if is_expired {
            client.session_mut().drop_job(taken);
            if !is_replay {
                self.drop_delivery(tenant, DropReason::Subscriber(Dropped::Expired), key, &message);
            }
            return;
        }
        if !client.admitted().acl.may_receive(topic) {
            return client.session_mut().give_back(taken, Failure::Declined);
        }
        // Without an assignment, a QoS 2 job would be lost with its consumer.
        let most = if is_named { options.qos.min(QoS::AtLeastOnce) } else { options.qos };
        let (qos, retain) = (message.qos.min(most), message.retain && options.retain_as_published);
        let broker = client.broker();
        let hold = |message: &mut Message<'_>| self.room.hold(broker, message);
        if !client.session_mut().take_job(now, taken, message, (qos, retain), options.id.as_slice(), hold) {
            return;
        }
        self.stats.publishes_delivered += 1;
        self.tenants[tenant].count_delivered(1, payload_bytes);
        if self.traces.are_on() {
            let detail = match attempts.deliveries {
                _ if is_replay => "in a replay",
                0 => "from the group's queue",
                _ => "again, from the group's queue",
            };
            self.note_delivery(tenant, key, (topic, marks.traced.unwrap_or(0)), "sent", detail);
        }
    }

    /// Sends assigned messages to the session's queue, and tells the shared queues what the client has finished.
    pub(super) fn settle_jobs(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if self.clients.served(key).is_some_and(|client| client.session().has_room_for_assigned()) {
            while let Some((number, job)) = self.clients.active(key).and_then(|it| it.session_mut().next_assigned()) {
                if self.append_assigned(key, number, &job).is_none() {
                    self.clients.active(key).into_iter().for_each(|it| it.session_mut().assigned_is_queued(true));
                }
            }
        }
        // A job of QoS 0 is finished once it is in the output. Without memory, its credit waits for the socket.
        if let Some((client, output)) = self.clients.connected(key)
            && (output.len() < LARGE_BYTES || self.tenants[client.tenant()].memory_limit().is_none())
        {
            out.extend(orders(client.nonce(), client.session_mut().take_job_orders()));
        }
    }

    /// `None` if the message is dropped.
    fn append_assigned(&mut self, key: ConnKey, number: u32, job: &Job) -> Option<()> {
        let client = self.clients.served(key)?;
        let (&JobSource { ref filter, shard, .. }, session, tenant) =
            (client.session().job_source(number)?, client.session_name()?, client.tenant());
        let options = self.tenants[tenant].options(key, filter)?.to_bits();
        let read = QueuedMessage::decode(&job.body).map(|it| it.at_most(client.settings().queue_age));
        let read = read.and_then(|it| Dequeued::of(&it, self.feeds.time()));
        let Some(Dequeued { message, marks, is_expired: false }) = read else {
            match read {
                Some(it) => self.drop_delivery(tenant, DropReason::Subscriber(Dropped::Expired), key, &it.message),
                None => self.count_dropped(tenant, DropReason::Corrupt, 1),
            }
            return None;
        };
        let reason = Addressed::Assigned { session: session.id, from: (shard, job.id.queue), number: job.assignment? };
        let (route, to) =
            (self.routes.to(Holder::Shard(session.shard)), Receivers::Session { client: client.id(), options, reason });
        let appended = self.routes.append(route, client.broker(), |body| body.put_queued(&message, marks, to));
        self.routes.await_appended(route, appended, Waiter::Assigned(key), false);
        Some(())
    }
}
