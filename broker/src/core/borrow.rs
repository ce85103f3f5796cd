//! Members of shared subscriptions borrow messages from the subscriptions' queues. Each member asks, also while there is
//! no queue: it begins with the first member that has a session, which may be anywhere.

use std::sync::Arc;

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::{BorrowOrder, BorrowTerms, Borrower, Holder, Loan};
use rookery_cluster::ids::Nonce;
use rookery_cluster::sessions::{Addressed, QueuedMessage, Receivers};
use rookery_cluster::topics::name_hash;

use super::clients::Client;
use super::routes::Waiter;
use super::tenants::is_shared;
use super::{ConnKey, Core, DropReason, Dropped, Effect};
use crate::mqtt::codec::QoS;
use crate::mqtt::session::{Debt, Delivery, Dequeued, LoanOrder};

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
        let Some(client) = self.clients.active(key).filter(|_| is_shared(filter)) else { return };
        let Some(shard) = self.feeds.shard_of(client.broker(), filter) else { return };
        let options = self.tenants[client.tenant()].options(key, filter);
        let session = client.session_name().filter(|_| options.is_some_and(|it| it.qos == QoS::ExactlyOnce));
        if client.session().borrows(filter) == options.map(|_| session.is_some()) {
            return;
        }
        let mut all = client.session_mut().end_borrowing(filter, true);
        if options.is_some() {
            let (number, credit) = client.session_mut().begin_borrowing(filter.clone(), shard, session.is_some());
            let (broker, share, session) = (client.broker(), filter.clone(), session.map(|it| (it, client.epoch())));
            let terms = BorrowTerms { broker, share, client: name_hash(client.id()), session };
            all.push((shard, number, BorrowOrder::Open { terms, credit }));
        }
        out.extend(orders(client.nonce(), all));
    }

    /// A client is served from now on, with the subscriptions of its session.
    pub(super) fn begin_borrowing(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.served(key).filter(|_| self.feeds.are_on()) else { return };
        let shares = Vec::from_iter(client.filters().filter(|filter| is_shared(filter)).cloned());
        shares.iter().for_each(|share| self.borrow_for(key, share, out));
    }

    /// The client's connection has ended.
    pub(super) fn end_borrowing(&mut self, client: &mut Client, out: &mut Vec<Effect>) {
        if self.feeds.are_on() {
            self.count_dropped(client.tenant(), DropReason::ShareUnfinished, client.session().unfinished_loans());
            for share in Vec::from_iter(client.filters().filter(|filter| is_shared(filter)).cloned()) {
                out.extend(orders(client.nonce(), client.session_mut().end_borrowing(&share, false)));
            }
        }
    }

    /// Takes a message for a member.
    pub(super) fn take_loan(&mut self, now: Moment, key: ConnKey, number: u32, loan: &Loan) {
        let Some(client) = self.clients.active(key) else { return };
        let (tenant, debt) = (client.tenant(), Debt::of(number, loan));
        // The client may have unsubscribed.
        let options =
            client.session().borrower(number).and_then(|(share, _)| self.tenants[tenant].options(key, &share));
        let Some(options) = options else { return };
        if loan.assignment.is_some() {
            return client.session_mut().take_assigned(number, loan.clone());
        }
        let read = QueuedMessage::decode(&loan.body).and_then(|it| Dequeued::of(&it, self.feeds.time()));
        let Some(Dequeued { mut message, marks, is_expired }) = read else {
            client.session_mut().finish_loan(debt);
            return self.count_dropped(tenant, DropReason::Corrupt, 1);
        };
        let (qos, retain) = (message.qos.min(options.qos), message.retain && options.retain_as_published);
        let is_allowed = client.admitted().acl.may_receive(message.topic);
        let delivery = if qos != QoS::AtMostOnce && is_allowed && !is_expired {
            client.session_mut().take_loan(now, debt, &mut message, (qos, retain), options.id.as_slice());
            Some(Delivery::Queued)
        } else {
            client.session_mut().finish_loan(debt);
            match (is_allowed, is_expired) {
                (true, false) => self.clients.deliver_own(now, key, &mut message, qos, retain, options.id.as_slice()),
                (true, true) => Some(Delivery::Dropped(Dropped::Expired)),
                (false, _) => Some(Delivery::Dropped(Dropped::Forbidden)),
            }
        };
        if let Some(Delivery::Dropped(why)) = delivery {
            return self.drop_delivery(tenant, DropReason::Subscriber(why), key, &message);
        }
        self.stats.publishes_delivered += 1;
        self.tenants[tenant].count_delivered(1);
        if self.traces.are_on() {
            self.note_delivery(
                tenant,
                key,
                (message.topic, marks.traced.unwrap_or(0)),
                "sent",
                "from the group's queue",
            );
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
        if let Some(client) = self.clients.active(key) {
            out.extend(orders(client.nonce(), client.session_mut().take_loan_orders()));
        }
    }

    /// `None` if the message is dropped.
    fn append_assigned(&mut self, key: ConnKey, number: u32, loan: &Loan) -> Option<()> {
        let client = self.clients.served(key)?;
        let ((share, shard), session, tenant) =
            (client.session().borrower(number)?, client.session_name()?, client.tenant());
        let options = self.tenants[tenant].options(key, &share)?.to_bits();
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
