//! Publishes wills. The node that leads a client's shard gives the will to one of its workers. The shard waits until
//! the will is accepted, like a client for its acknowledgement (R16).

pub(super) mod birth;
pub(super) mod owner;
mod seen;

use std::borrow::Cow;
use std::collections::BTreeMap;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::{FiringWill, Owner};

use self::seen::SeenWills;
use super::clients::Clients;
use super::hook::Asked;
use super::publish::{Origin, Source, encoded, publish_in};
use super::retain::Publisher;
use super::tenants::Receiver;
use super::view::View;
use super::{ConnKey, Core, DropReason, Effect, HookTopics};
use crate::mqtt::session::hub::Forwarded;
use crate::mqtt::session::stamp::Stamp;
use crate::mqtt::session::{Message, WillKey};

/// Wills that this worker is publishing, and the names of delivered wills.
#[derive(Debug, Default)]
pub(super) struct Wills {
    /// Wills that wait to be accepted.
    pending: BTreeMap<u32, PendingWill>,
    last: u32,
    /// Answers to the shard's driver, to be sent with the current step.
    settled: Vec<Effect>,
    seen: SeenWills,
}

#[derive(Debug)]
struct PendingWill {
    /// Identifies the will in the answer to the shard's driver.
    token: u64,
    /// How many workers and nodes have yet to accept it.
    waiting: u16,
    /// How many live nodes have yet to confirm that they keep it (P9).
    needed: u16,
}

impl Wills {
    /// How many wills have reached this worker.
    pub fn came(&self) -> u64 {
        self.seen.last()
    }

    /// Takes the answers that are due.
    pub fn take_settled(&mut self) -> impl Iterator<Item = Effect> {
        self.settled.drain(..)
    }

    /// The receivers of a message. A `will` or client event is not delivered to clients that have had it before (R16),
    /// nor a will to its own client on a subscription with No Local (MQTT-3.8.3-3).
    #[inline(always)]
    pub fn receivers<'a>(
        &mut self,
        now: Moment,
        clients: &Clients,
        broker: BrokerId,
        will: Option<WillKey>,
        to: &'a [Receiver],
    ) -> Cow<'a, [Receiver]> {
        let Some(will) = will else { return Cow::Borrowed(to) };
        self.receivers_of_will(now, clients, broker, will, to)
    }

    #[inline(never)]
    fn receivers_of_will<'a>(
        &mut self,
        now: Moment,
        clients: &Clients,
        broker: BrokerId,
        WillKey { name, client }: WillKey,
        to: &'a [Receiver],
    ) -> Cow<'a, [Receiver]> {
        let mut receivers = match self.seen.arrives(now, broker, name) {
            None => Cow::Borrowed(to),
            Some(before) => Cow::Owned(resumed_since(clients, before, to)),
        };
        let own = |receiver: &Receiver| {
            client.is_some()
                && receiver.treats_own_publishes_differently()
                && hashed_client(clients, receiver.conn) == client
        };
        if receivers.iter().any(own) {
            let all = receivers.iter().filter_map(|it| if own(it) { it.for_own_publishes() } else { Some(it) });
            receivers = Cow::Owned(all.cloned().collect());
        }
        receivers
    }

    fn settle_if_done(&mut self, number: u32) {
        if self.pending.get(&number).is_some_and(|will| will.waiting == 0)
            && let Some(PendingWill { token, needed, .. }) = self.pending.remove(&number)
        {
            let published = needed == 0;
            self.settled.push(if published { Effect::WillPublished { token } } else { Effect::WillRefused { token } });
        }
    }

    /// A worker or node has accepted the will, or its incarnation is over. `confirmed`: another node has the will.
    pub fn accepted(&mut self, number: u32, confirmed: bool) {
        if let Some(will) = self.pending.get_mut(&number) {
            will.waiting -= 1;
            will.needed = will.needed.saturating_sub(u16::from(confirmed));
            self.settle_if_done(number);
        }
    }
}

impl Core {
    /// A shard wants this will published. It gets its stamp here, before the hook is asked.
    pub(super) fn on_due_will(
        &mut self,
        now: Moment,
        token: u64,
        broker: BrokerId,
        will: &FiringWill,
        view: &dyn View,
        out: &mut Vec<Effect>,
    ) {
        let settings = view.settings(broker).unwrap_or_default();
        let (packet, owner) = owner::split_off(&will.message);
        let stamp = Stamp { client: &will.client, received: Some(view.wall()), ..Stamp::default() };
        let stamped = publish_in(&packet).and_then(|it| encoded(&it, it.topic, (&settings, stamp), Forwarded::All));
        let will = FiringWill { message: stamped.unwrap_or(packet), ..will.clone() };
        self.on_will(now, token, broker, (&will, owner), settings.hook.as_deref(), out);
    }

    pub(super) fn on_will(
        &mut self,
        now: Moment,
        token: u64,
        broker: BrokerId,
        (will, owner): (&FiringWill, Option<Owner>),
        hook: Option<&HookTopics>,
        out: &mut Vec<Effect>,
    ) {
        // Without a lease, another node will lead the shard and publish the will (R1). Before this node knows all
        // subscriptions, some subscribers would miss the will (R11).
        if self.lapsed || !self.interest_complete {
            return out.push(Effect::WillRefused { token });
        }
        let Some(publish) = publish_in(&will.message) else {
            // The will was checked at CONNECT, so this is damage. Trying again would not help.
            self.stats.drop(DropReason::Corrupt, 1);
            return out.push(Effect::WillPublished { token });
        };
        if publish.retain && self.is_behind_store() {
            // Its time could be wrong, see `is_behind_store`. The shard's driver will post the will again.
            return out.push(Effect::WillRefused { token });
        }
        if let Some(time) = self.retained_time().filter(|_| publish.retain && will.time.is_none()) {
            // The shard fixes the time first. So if the will is published twice, the second copy cannot replace
            // messages that were retained after the first one.
            return out.push(Effect::TimeWill { token, time });
        }
        if hook.is_some_and(|hook| hook.selects(publish.topic)) {
            return match self.held.has_room(broker, will.message.len()) {
                true => self.ask_hook(now, Asked::Will { token, broker, will: will.clone(), owner, since: now }, None),
                false => out.push(Effect::WillRefused { token }),
            };
        }
        let (tenant, number) = (self.tenants.of(broker), self.wills.last.wrapping_add(1));
        let mut message = Message::new(publish.topic, &publish);
        message.will = Some(WillKey { name: will.name, client: Some(Publisher::of(&will.client).hash()) });
        let (from, strategy) = ((Source::Will(number), tenant), self.tenants[tenant].strategy());
        let mut origin = Origin::client(
            from,
            &will.client,
            owner,
            strategy,
            &message,
            self.traces.are_on() || self.samplers.are_on(),
        );
        origin.time = will.time;
        let matches = self.tenants[tenant].matches(publish.topic);
        let plan = self.plan(now, &origin, matches, &message).ok();
        let published = plan.and_then(|plan| self.commit(now, &origin, &plan, &mut message).ok());
        self.tenants.drop_idle(tenant);
        let Some(published) = published else { return out.push(Effect::WillRefused { token }) };
        self.stats.wills_published += 1;
        self.wills.last = number;
        self.wills
            .pending
            .insert(number, PendingWill { token, waiting: published.waiting, needed: published.needed() });
        self.wills.settle_if_done(number);
    }
}

/// A hash of the ID of the client with this key.
fn hashed_client(clients: &Clients, key: ConnKey) -> Option<u64> {
    Some(Publisher::of(clients.client(key)?.id()).hash())
}

/// The receivers whose sessions were resumed after the will number `before` had arrived. They did not get it from this
/// worker.
fn resumed_since(clients: &Clients, before: u64, to: &[Receiver]) -> Vec<Receiver> {
    let wills_before = |key: ConnKey| clients.client(key)?.wills_before();
    to.iter().filter(|it| wills_before(it.conn).is_some_and(|wills| wills >= before)).cloned().collect()
}
