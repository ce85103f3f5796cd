//! Handles SUBSCRIBE and UNSUBSCRIBE. SUBACK waits until all workers and live nodes know the filters (P8), and until
//! the session's shard has stored them.

mod count;
mod interest;
mod persist;

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::mutants::Mutant;
use rookery_base::topics::{name_hash, validate_filter};
use rookery_shard::worker_api::Need;

pub(super) use self::persist::are_settled;
use super::clients::{Answer, Client};
use super::consume::consumers_for;
use super::gates::{GateId, Waiting};
use super::keys::{FOR_TURN, TenantIndex};
use super::read::Fault;
use super::tenants::{Announcement, Interest, Options, is_shared, of_subscription};
use super::{Attempt, ConnKey, Core, Effect};
use crate::mqtt::codec::{
    Packet, PacketId, QoS, ReasonCode, ReasonProperties, Suback, Subscribe, SubscribeFilter, Unsuback, Unsubscribe,
};
use crate::mqtt::session::{Ending, allow};

const UNCONFIRMED: Ending =
    Ending::with(ReasonCode::IMPLEMENTATION_SPECIFIC, "not every live node confirmed the subscription in time");

/// The open barriers: filters that other workers or nodes do not know yet.
#[derive(Debug, Default)]
pub(super) struct Barriers {
    open: BTreeMap<u64, Barrier>,
    last_token: u64,
}

#[derive(Debug)]
struct Barrier {
    broker: BrokerId,
    filter: Arc<str>,
    waiters: Vec<BarrierWaiter>,
}

/// Waits until all workers and live nodes know a filter.
#[derive(Clone, Copy, Debug)]
pub(super) enum BarrierWaiter {
    /// The answer to a SUBSCRIBE, for the filter at this position in the packet. `replaced`: the subscription that
    /// goes on if the barrier fails.
    Suback { conn: ConnKey, packet_id: PacketId, slot: usize, replaced: Option<Options> },
    /// A connection that resumes its session.
    Resume(ConnKey),
}

impl Barriers {
    /// A new number that identifies a request and its answer.
    pub(super) fn next_token(&mut self) -> u64 {
        self.last_token += 1;
        self.last_token
    }
}

impl Core {
    /// Whether the client's SUBSCRIBE or UNSUBSCRIBE has to wait for its turn. If so, it waits from now on.
    pub(super) fn waits_to_subscribe(&mut self, now: Moment, key: ConnKey) -> bool {
        let Some(client) = self.clients.active(key) else { return false };
        let broker = client.broker();
        let waits = !client.first_requests().cover(now) && self.gates.closed(GateId::Subscribes, broker).is_some();
        if waits {
            let shard = client.session_name().map(|session| session.shard);
            self.gates.wait(now, GateId::Subscribes, broker, Waiting::Connection(key), shard);
            self.clients.block(key, FOR_TURN);
        }
        waits
    }

    pub(super) fn on_subscribe(
        &mut self,
        key: ConnKey,
        mut subscribe: Subscribe,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let Some(client) = self.clients.active(key) else {
            self.stats.impossible("a subscribe of a client that is not served");
            return Ok(());
        };
        client.session().check_answer(subscribe.filters.len())?;
        client.check_unused(subscribe.packet_id)?;
        client.may_ask(&subscribe)?;
        if client.session().dialect.is_bridge {
            // MQTT 3.1.1 has no options to ask for this.
            for wanted in &mut subscribe.filters {
                (wanted.no_local, wanted.retain_as_published) = (!is_shared(&wanted.filter), true);
            }
        }
        self.count_and_subscribe(key, subscribe, out);
        Ok(())
    }

    /// Performs a SUBSCRIBE after its subscribers were counted. `uncounted`: the reason code for filters for which the
    /// client could not be counted.
    fn subscribe(&mut self, key: ConnKey, subscribe: &Subscribe, uncounted: ReasonCode, out: &mut Vec<Effect>) {
        let packet_id = subscribe.packet_id;
        let Some(client) = self.clients.active(key) else { return };
        let (seen, index, tenant) = (client.retained_seen(), client.tenant(), &self.tenants[client.tenant()]);
        let stored = subscribe.filters.iter().filter(|_| client.durable().is_some());
        let before = Vec::from_iter(stored.map(|wanted| tenant.options(key, &wanted.filter).map(Options::to_bits)));
        let (reasons, reads) = Default::default();
        let mut answer = Answer { packet_id, unsubscribe: false, reasons, reads, seen, waiting: 0 };
        for (slot, wanted) in subscribe.filters.iter().enumerate() {
            if self.brings_retained(key, wanted) {
                answer.reads.push((slot, wanted.filter.as_str().into()));
            }
            let replaced = self.tenants[index].options(key, &wanted.filter);
            let held = self.subscribe_one(key, wanted, subscribe.subscription_id, uncounted, out);
            let (reason, barrier) = held.unwrap_or_else(|why| {
                self.note_refusal(key, Attempt::Subscribe, why, &wanted.filter);
                (why.reason, None)
            });
            answer.reasons.push(reason);
            let waiter = BarrierWaiter::Suback { conn: key, packet_id, slot, replaced };
            if barrier.is_some_and(|token| !Mutant::DropBarrier.is_on() && self.await_barrier(token, waiter)) {
                answer.waiting += 1;
            }
        }
        let granted =
            subscribe.filters.iter().zip(before).zip(&answer.reasons).filter(|(_, reason)| !reason.is_error());
        let filters = Vec::from_iter(granted.map(|((wanted, before), _)| (wanted.filter.as_str().into(), before)));
        if !self.is_stored_already(key, &filters, &answer.reads) {
            answer.waiting += usize::from(self.persist(key, packet_id, filters, &answer.reads, out));
        }
        self.answer_if_due(key, answer);
    }

    /// Adds one subscription. Returns its reason code, and the barrier that it must wait for.
    ///
    /// # Errors
    /// Why it is refused.
    fn subscribe_one(
        &mut self,
        key: ConnKey,
        wanted: &SubscribeFilter,
        id: Option<u32>,
        uncounted: ReasonCode,
        out: &mut Vec<Effect>,
    ) -> Result<(ReasonCode, Option<u64>), Ending> {
        let client = self
            .clients
            .active(key)
            .ok_or(Ending::with(ReasonCode::UNSPECIFIED_ERROR, "the client has disconnected"))?;
        if !client.may_have(wanted)? {
            if client.is_uncounted(&wanted.filter) {
                let what = match uncounted {
                    ReasonCode::QUOTA_EXCEEDED => "more subscribers than this broker's limit subscribers_per_filter",
                    _ => "not every live node counted the filter's subscribers in time",
                };
                return Err(Ending::with(uncounted, what));
            }
            let consumers = consumers_for(client.settings(), &wanted.filter);
            if let Err((limit, what)) = self.tenants.check_room(client.as_subscriber(), &wanted.filter, consumers) {
                *self.stats.subscriptions_refused.entry(limit).or_default() += 1;
                return Err(Ending::with(ReasonCode::QUOTA_EXCEEDED, what));
            }
        }
        let most = match client.settings().queue_for(&wanted.filter) {
            // At QoS 2, a message would be lost with a worker that has no session. A replay may repeat itself anyway.
            Some((_, replay)) if replay.is_some() || client.session_name().is_none() => QoS::AtLeastOnce,
            Some((queue, _)) if queue.options.handles_failures() => QoS::AtLeastOnce,
            _ => QoS::ExactlyOnce,
        };
        let qos = wanted.qos.min(most).min(client.settings().qos());
        let options = Options { qos, no_local: wanted.no_local, retain_as_published: wanted.retain_as_published, id };
        let filter: Arc<str> = wanted.filter.as_str().into();
        let barrier = self.add_subscription(key, &filter, options, out);
        self.consume_for(key, &filter, out);
        Ok((ReasonCode::granted(qos), barrier))
    }

    /// Adds a subscription on this worker. Returns the barrier that must end first if some workers or nodes do not know
    /// the filter yet.
    pub(super) fn add_subscription(
        &mut self,
        key: ConnKey,
        filter: &Arc<str>,
        options: Options,
        out: &mut Vec<Effect>,
    ) -> Option<u64> {
        let client = self.clients.subscriber(key)?;
        if client.subscribed(filter.clone()) {
            self.tenants.attribute(client.admitted(), 0, of_subscription(filter));
        }
        let index = client.tenant();
        let tenant = &mut self.tenants[index];
        let (broker, token) = (tenant.broker(), self.barriers.last_token + 1);
        let need = match options.qos {
            _ if is_shared(filter) => Need::Acceptance,
            QoS::AtMostOnce => Need::Copy,
            _ if client.session().feed().is_some() => Need::Unqueued,
            _ => Need::Acceptance,
        };
        let (interest, ended) = match is_shared(filter) {
            true => (tenant.join(key, name_hash(client.id()), filter, options, token), None),
            false => tenant.subscribe(key, filter, (options, need), token),
        };
        let barrier = match interest {
            Interest::Known => None,
            Interest::Pending(token) => Some(token),
            Interest::New(token) => {
                self.barriers.last_token = token;
                self.barriers.open.insert(token, Barrier { broker, filter: filter.clone(), waiters: Vec::new() });
                out.push(Effect::Subscribe { broker, filter: filter.clone(), need, token });
                Some(token)
            }
        };
        // After the new need, so that the others have the filter all the time.
        out.extend(ended.map(|need| Effect::Unsubscribe { broker, filter: filter.clone(), need }));
        self.announce_fanouts(index, out);
        barrier
    }

    /// Tells other workers and nodes which filters have many subscribers here. Nobody waits for that.
    fn announce_fanouts(&mut self, tenant: TenantIndex, out: &mut Vec<Effect>) {
        let (broker, need) = (self.tenants[tenant].broker(), Need::Copy);
        for announcement in self.tenants[tenant].take_announcements() {
            out.push(match announcement {
                Announcement::Add(filter) => {
                    Effect::Subscribe { broker, filter, need, token: self.barriers.next_token() }
                }
                Announcement::Remove(filter) => Effect::Unsubscribe { broker, filter, need },
            });
        }
    }

    /// Undoes a subscription that SUBACK refuses. If it `replaced` an earlier subscription, this restores the earlier
    /// options, because the client is still owed those messages.
    fn restore_subscription(
        &mut self,
        key: ConnKey,
        filter: &Arc<str>,
        replaced: Option<Options>,
        out: &mut Vec<Effect>,
    ) {
        let tenant = self.clients.served(key).map(|client| &self.tenants[client.tenant()]);
        match replaced.filter(|_| tenant.is_some_and(|tenant| tenant.options(key, filter).is_some())) {
            Some(options) => {
                self.add_subscription(key, filter, options, out);
                self.consume_for(key, filter, out);
            }
            None => _ = self.unsubscribe_one(key, filter, out),
        }
    }

    /// Tells `waiter` when the barrier ends; `false` if it has ended already.
    pub(super) fn await_barrier(&mut self, token: u64, waiter: BarrierWaiter) -> bool {
        let barrier = self.barriers.open.get_mut(&token);
        barrier.map(|barrier| barrier.waiters.push(waiter)).is_some()
    }

    /// A barrier ended. `seen`: all workers and live nodes know the filter; otherwise one did not confirm in time.
    /// Returns the connections whose resuming sessions waited for the barrier.
    pub(super) fn on_barrier(&mut self, token: u64, seen: bool, out: &mut Vec<Effect>) -> Vec<ConnKey> {
        let mut resuming = Vec::new();
        let Some(barrier) = self.barriers.open.remove(&token) else { return resuming };
        let tenant = self.tenants.find(barrier.broker);
        let holds = tenant.is_some_and(|tenant| self.tenants[tenant].barrier_ended(&barrier.filter, token, seen));
        if !seen {
            self.stats.barrier_timeouts += 1;
            tracing::warn!(broker = %barrier.broker, "not every live node confirmed a subscription in time");
        }
        for waiter in barrier.waiters {
            match waiter {
                BarrierWaiter::Suback { conn, packet_id, slot, replaced } => {
                    // A later subscription of the same filter has its own barrier, and stays.
                    if holds && !seen {
                        self.restore_subscription(conn, &barrier.filter, replaced, out);
                        self.persist_unawaited(conn, vec![barrier.filter.clone()], out);
                    }
                    if !seen {
                        self.note_refusal(conn, Attempt::Subscribe, UNCONFIRMED, &barrier.filter);
                    }
                    self.barrier_passed(conn, packet_id, slot, seen);
                }
                BarrierWaiter::Resume(conn) => resuming.push(conn),
            }
        }
        resuming
    }

    fn barrier_passed(&mut self, key: ConnKey, packet_id: PacketId, slot: usize, seen: bool) {
        // The client may be gone by now.
        let Some(client) = self.clients.active(key) else { return };
        let was_full = client.has_full_answers();
        let due = client.advance_answer(packet_id, |answer| {
            if !seen {
                answer.reasons[slot] = UNCONFIRMED.reason;
            }
        });
        if let Some(due) = due {
            self.answer_if_due(key, due);
            if was_full {
                self.clients.resume(key);
            }
        }
    }

    /// Sends SUBACK or UNSUBACK, or keeps the answer if it has to wait.
    fn answer_if_due(&mut self, key: ConnKey, answer: Answer) {
        let Some(client) = self.clients.active(key) else { return };
        let (now, request) = (self.clock, (key, Some(answer.packet_id)));
        if answer.waiting > 0 {
            let gate = if client.first_requests().take(now) { GateId::Connects } else { GateId::Subscribes };
            self.gates.begin_request(now, gate, client.broker(), request);
            return client.keep_answer(answer);
        }
        self.gates.finish_request(now, request);
        client.read_retained_after(&answer);
        let (packet_id, reasons, properties) = (answer.packet_id, answer.reasons.clone(), ReasonProperties::default());
        let packet = if answer.unsubscribe {
            Packet::Unsuback(Unsuback { packet_id, reasons, properties })
        } else {
            Packet::Suback(Suback { packet_id, reasons, properties })
        };
        self.clients.send(key, &packet);
        self.send_first_figures(key, &answer);
        self.continue_reads(key);
    }

    pub(super) fn on_unsubscribe(
        &mut self,
        key: ConnKey,
        unsubscribe: &Unsubscribe,
        out: &mut Vec<Effect>,
    ) -> Result<(), Fault> {
        let packet_id = unsubscribe.packet_id;
        if let Some(client) = self.clients.active(key) {
            client.session().check_answer(unsubscribe.filters.len())?;
            client.check_unused(packet_id)?;
        }
        let reasons: Vec<ReasonCode> =
            unsubscribe.filters.iter().map(|filter| self.unsubscribe_one(key, filter, out)).collect();
        let gone = unsubscribe.filters.iter().zip(&reasons).filter(|(_, reason)| **reason == ReasonCode::SUCCESS);
        let filters = gone.map(|(filter, _)| (filter.as_str().into(), None)).collect();
        let waiting = usize::from(self.persist(key, packet_id, filters, &[], out));
        self.answer_if_due(key, Answer { packet_id, unsubscribe: true, reasons, reads: Vec::new(), seen: 0, waiting });
        Ok(())
    }

    /// Ends a subscription. Returns the reason code for UNSUBACK.
    fn unsubscribe_one(&mut self, key: ConnKey, filter: &str, out: &mut Vec<Effect>) -> ReasonCode {
        let Some(client) = self.clients.active(key) else { return ReasonCode::NO_SUBSCRIPTION_EXISTED };
        let Some(filter) = client.unsubscribed(filter) else { return ReasonCode::NO_SUBSCRIPTION_EXISTED };
        let tenant = client.tenant();
        self.tenants.attribute(client.admitted(), of_subscription(&filter), 0);
        if let Some(counted) = client.uncount_for(&filter) {
            self.tenants.give_subscriber(client.broker(), counted);
        }
        self.withdraw(key, tenant, filter.clone(), out);
        self.consume_for(key, &filter, out);
        ReasonCode::SUCCESS
    }

    fn withdraw(&mut self, key: ConnKey, tenant: TenantIndex, filter: Arc<str>, out: &mut Vec<Effect>) {
        if let Some(need) = self.tenants[tenant].unsubscribe(key, &filter) {
            out.push(Effect::Unsubscribe { broker: self.tenants[tenant].broker(), filter, need });
        }
        self.announce_fanouts(tenant, out);
    }

    /// Ends all subscriptions of a connection that has ended.
    pub(super) fn forget_subscriptions(&mut self, key: ConnKey, client: &Client, out: &mut Vec<Effect>) {
        self.uncount_all(client);
        for filter in client.filters() {
            self.tenants.attribute(client.admitted(), of_subscription(filter), 0);
            self.withdraw(key, client.tenant(), filter.clone(), out);
        }
    }

    /// A session is resumed, perhaps with a different token. Removes the subscriptions that the new
    /// token does not allow. Must be called before any message is sent.
    pub(super) fn drop_forbidden(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let Some(client) = self.clients.active(key) else { return };
        let (acl, settings) = (client.admitted().acl.clone(), client.settings().clone());
        let allowed =
            |filter: &str| validate_filter(filter).is_ok_and(|it| allow::may_subscribe(filter, &it, &settings, &acl));
        let forbidden: Vec<Arc<str>> = client.filters().filter(|filter| !allowed(filter)).cloned().collect();
        let shares = client.session().shares().into_iter().filter(|share| !allowed(share)).collect();
        // First, so that the client is not a member any more when other members are chosen.
        for filter in &forbidden {
            // Only a consumer that leaves makes the leader withdraw the jobs that are assigned to this session.
            self.consume_for(key, filter, out);
            self.unsubscribe_one(key, filter, out);
        }
        if let Some(client) = self.clients.active(key) {
            let (tenant, strategy) = (client.tenant(), client.settings().shared_strategy);
            let left = client.session_mut().take_shared(&shares);
            self.redeliver(tenant, strategy, left);
        }
        self.persist_unawaited(key, forbidden, out);
    }
}
