//! Members of shared subscriptions borrow messages from the subscriptions' queues. Each member asks, also while there is
//! no queue: it begins with the first member that has a session, which may be anywhere. Workers and replays of a named
//! queue borrow from each of its partitions.

use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, Nonce};
use rookery_base::topics::{Partition, ReplayFrom, name_hash};
use rookery_shard::worker_api::{BorrowOrder, BorrowTerms, Borrower, Holder, Loan};
use rookery_shard::{Addressed, QueuedMessage, Receivers};

use super::clients::Client;
use super::routes::Waiter;
use super::tenants::{is_shared, of_borrowers};
use super::{ConnKey, Core, DropReason, Dropped, Effect};
use crate::mqtt::codec::{QoS, ReasonCode};
use crate::mqtt::session::{Debt, Dequeued, Ending, LARGE_BYTES, Lender, LoanOrder, Message, Settings};

const QUEUE_DELETED: Ending =
    Ending::with(ReasonCode::ADMINISTRATIVE_ACTION, "a queue that this client reads was deleted");
const QUEUE_CREATED: Ending = Ending::with(
    ReasonCode::ADMINISTRATIVE_ACTION,
    "a subscription of this client names a queue that was just created",
);

/// The shared queues from which a subscription borrows, and where it begins in each if it is a replay.
fn sources(settings: &Settings, filter: &Arc<str>) -> Vec<(Arc<str>, Option<ReplayFrom>)> {
    match settings.queue_for(filter) {
        None => Vec::from_iter(is_shared(filter).then(|| (filter.clone(), None))),
        Some((queue, None)) => queue.partition_keys().map(|key| (key, None)).collect(),
        Some((queue, Some(from))) => {
            let places = ReplayFrom::parse(from, queue.partitions).unwrap_or_default();
            queue.partition_keys().zip(places.into_iter().map(Some)).collect()
        }
    }
}

/// The number of shared queues or partitions from which a subscription borrows.
pub(super) fn borrowers_for(settings: &Settings, filter: &str) -> usize {
    settings.queue_for(filter).map_or(is_shared(filter).into(), |(queue, _)| queue.partitions as usize)
}

fn memory_of_borrowers(client: &Client) -> usize {
    of_borrowers(client.session().lenders().len())
}

fn orders(nonce: Nonce, all: Vec<LoanOrder>) -> impl Iterator<Item = Effect> {
    all.into_iter().map(move |(shard, number, order)| Effect::Borrow {
        shard,
        borrower: Borrower { nonce, number },
        order: order.into(),
    })
}

impl Core {
    /// The client's subscription to `filter` has begun, changed or ended.
    pub(super) fn borrow_for(&mut self, key: ConnKey, filter: &Arc<str>, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key) else { return };
        let (sources, borrows) = (sources(client.settings(), filter), client.session().borrows(filter));
        if sources.is_empty() && borrows.is_none() {
            return;
        }
        let options = self.tenants[client.tenant()].options(key, filter);
        let session = client.session_name().filter(|_| options.is_some_and(|it| it.qos == QoS::ExactlyOnce));
        if borrows == options.map(|_| session.is_some()) {
            return;
        }
        let before = memory_of_borrowers(client);
        let mut all = client.session_mut().end_borrowing(filter, true);
        let (broker, count, session) = (client.broker(), sources.len(), session.map(|it| (it, client.epoch())));
        for (share, replay) in sources.into_iter().filter(|_| options.is_some()) {
            let shard = self.feeds.shard_of(broker, &share);
            let (partition, is_replay, takes_assignments) =
                (Partition::parse(&share), replay.is_some(), session.is_some());
            let lender = Lender { filter: filter.clone(), shard, partition, is_replay, takes_assignments };
            let (number, credit) = client.session_mut().begin_borrowing(lender, count);
            let terms = BorrowTerms { broker, share, client: name_hash(client.id()), session, replay };
            all.push((shard, number, BorrowOrder::Open { terms, credit }));
        }
        self.tenants.book(broker, before, memory_of_borrowers(client));
        out.extend(orders(client.nonce(), all));
    }

    /// A client is served from now on, with the subscriptions of its session.
    pub(super) fn begin_borrowing(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.served(key) else { return };
        let borrows = |filter: &&Arc<str>| is_shared(filter) || client.settings().queue_for(filter).is_some();
        let filters = Vec::from_iter(client.filters().filter(borrows).cloned());
        filters.iter().for_each(|filter| self.borrow_for(key, filter, out));
    }

    /// The client's connection has ended.
    pub(super) fn end_borrowing(&mut self, client: &mut Client, out: &mut Vec<Effect>) {
        self.count_dropped(client.tenant(), DropReason::ShareUnfinished, client.session().unfinished_loans());
        self.tenants.book(client.broker(), memory_of_borrowers(client), 0);
        for filter in Vec::from_iter(client.session().lenders().map(|lender| lender.filter.clone())) {
            out.extend(orders(client.nonce(), client.session_mut().end_borrowing(&filter, false)));
        }
    }

    /// The connections that must end, because a subscription names a queue that the broker's `settings` have lost or
    /// gained. MQTT cannot end or refuse one subscription afterwards.
    pub(super) fn readers_of_changed_queues(&self, broker: BrokerId, settings: &Settings) -> Vec<(ConnKey, Ending)> {
        let is_deleted = |lender: &Lender| {
            let now = settings.queue_for(&lender.filter).map(|(queue, _)| queue.id);
            lender.partition.is_some_and(|partition| Some(partition.queue) != now)
        };
        let ending = |client: &Client| {
            if client.session().lenders().any(is_deleted) {
                return Some(QUEUE_DELETED);
            }
            let is_new = |it: &Arc<str>| settings.queue_for(it).is_some() && client.session().borrows(it).is_none();
            (settings.queues.is_some() && client.filters().any(is_new)).then_some(QUEUE_CREATED)
        };
        let own = self.clients.admitted().filter(|(_, it)| it.broker == broker);
        own.filter_map(|(key, _)| Some((key, ending(self.clients.served(key)?)?))).collect()
    }

    /// Takes a message for a member.
    pub(super) fn take_loan(&mut self, now: Moment, key: ConnKey, number: u32, loan: &Loan) {
        let Some(client) = self.clients.active(key) else { return };
        let (tenant, debt) = (client.tenant(), Debt::of(number, loan));
        // The client may have unsubscribed.
        let Some(&Lender { ref filter, is_replay, .. }) = client.session().lender(number) else { return };
        let Some(options) = self.tenants[tenant].options(key, filter) else { return };
        if loan.assignment.is_some() {
            return client.session_mut().take_assigned(number, loan.clone());
        }
        let dequeue = if is_replay { Dequeued::replayed } else { Dequeued::of };
        let read = QueuedMessage::decode(&loan.body).and_then(|it| dequeue(&it, self.feeds.time()));
        let Some(Dequeued { message, marks, is_expired }) = read else {
            client.session_mut().finish_loan(debt);
            return self.count_dropped(tenant, DropReason::Corrupt, 1);
        };
        let (topic, is_allowed) = (message.topic, client.admitted().acl.may_receive(message.topic));
        if is_expired || !is_allowed {
            client.session_mut().finish_loan(debt);
            if !is_replay {
                let why = if is_allowed { Dropped::Expired } else { Dropped::Forbidden };
                self.drop_delivery(tenant, DropReason::Subscriber(why), key, &message);
            }
            return;
        }
        let (qos, retain) = (message.qos.min(options.qos), message.retain && options.retain_as_published);
        let broker = client.broker();
        let hold = |message: &mut Message<'_>| self.room.hold(broker, message);
        client.session_mut().take_loan(now, debt, message, (qos, retain), options.id.as_slice(), hold);
        self.stats.publishes_delivered += 1;
        self.tenants[tenant].count_delivered(1);
        if self.traces.are_on() {
            let detail = if is_replay { "in a replay" } else { "from the group's queue" };
            self.note_delivery(tenant, key, (topic, marks.traced.unwrap_or(0)), "sent", detail);
        }
    }

    /// Sends assigned messages to the session's queue, and tells the shared queues what the client has finished.
    pub(super) fn settle_loans(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        if self.clients.served(key).is_some_and(|client| client.session().has_room_for_assigned()) {
            while let Some((number, loan)) = self.clients.active(key).and_then(|it| it.session_mut().next_assigned()) {
                if self.append_assigned(key, number, &loan).is_none() {
                    self.clients.active(key).into_iter().for_each(|it| it.session_mut().assigned_is_queued(true));
                }
            }
        }
        // A message of QoS 0 is finished once it is in the output. Without memory, its credit waits for the socket.
        if let Some((client, output)) = self.clients.connected(key)
            && (output.len() < LARGE_BYTES || self.tenants[client.tenant()].memory_limit().is_none())
        {
            out.extend(orders(client.nonce(), client.session_mut().take_loan_orders()));
        }
    }

    /// `None` if the message is dropped.
    fn append_assigned(&mut self, key: ConnKey, number: u32, loan: &Loan) -> Option<()> {
        let client = self.clients.served(key)?;
        let (&Lender { ref filter, shard, .. }, session, tenant) =
            (client.session().lender(number)?, client.session_name()?, client.tenant());
        let options = self.tenants[tenant].options(key, filter)?.to_bits();
        let read = QueuedMessage::decode(&loan.body).and_then(|it| Dequeued::of(&it, self.feeds.time()));
        let Some(Dequeued { message, marks, is_expired: false }) = read else {
            match read {
                Some(it) => self.drop_delivery(tenant, DropReason::Subscriber(Dropped::Expired), key, &it.message),
                None => self.count_dropped(tenant, DropReason::Corrupt, 1),
            }
            return None;
        };
        let reason =
            Addressed::Assigned { session: session.id, from: (shard, loan.lent.queue), number: loan.assignment? };
        let (route, to) =
            (self.routes.to(Holder::Shard(session.shard)), Receivers::Session { client: client.id(), options, reason });
        let appended = self.routes.append(route, client.broker(), |body| body.put_queued(&message, marks, to));
        self.routes.await_appended(route, appended, Waiter::Assigned(key), false);
        Some(())
    }
}
