//! Receives messages from other workers and nodes, and delivers them to this worker's clients.

use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_shard::worker_api::Run;

use super::{ConnKey, Core, DropReason};
use crate::core::keys::TenantIndex;
use crate::core::routes::directions::Directions;
use crate::core::routes::encoding::{self, Framed, Group, Item, Payloads};
use crate::core::tenants::{Matches, Receiver};
use crate::core::{Dropped, Via};
use crate::mqtt::codec::{QoS, Sender, Version, decode_publish};
use crate::mqtt::session::{DedupKey, HandshakeKey, Message};

/// A PUBLISH from another worker: the packet's first byte and body, then [`Message::handshake`] and [`Message::will_qos`].
type Packet<'a> = (u8, &'a [u8], Option<HandshakeKey>, QoS);

/// `None` if the packet is invalid.
fn message_in(origin: u64, (first, body, handshake, will_qos): Packet<'_>) -> Option<Message<'_>> {
    let publish = decode_publish(Version::V5, Sender::Client, first, body).ok()?;
    let mut message = Message::new(publish.topic, &publish);
    (message.dedup_key, message.handshake) = (DedupKey { origin, number: publish.packet_id }, handshake);
    message.will_qos = will_qos;
    Some(message)
}

impl Core {
    pub(in crate::core) fn on_forwarded(&mut self, now: Moment, origin: u64, via: Via<'_>, runs: &[Run]) {
        for run in runs {
            // Also creates an unknown tenant: shared messages whose members have left are forwarded to other members,
            // or counted.
            let tenant = self.tenants.of(run.broker);
            self.stats.publishes_from_others += u64::from(run.count);
            if !self.deliver_run(now, tenant, origin, via, &run.body) {
                self.stats.drop(DropReason::Corrupt, 1);
            }
            self.tenants.drop_idle(tenant);
        }
    }

    /// Delivers the publishes of one broker; `false` if the bytes are invalid.
    fn deliver_run(&mut self, now: Moment, tenant: TenantIndex, origin: u64, via: Via<'_>, mut rest: &[u8]) -> bool {
        // A batch often has several publishes from one read of a publisher's socket, mostly on one topic.
        let mut recent: Option<(&str, Arc<Matches>)> = None;
        let broker = self.tenants[tenant].broker();
        while !rest.is_empty() {
            let Some(Framed { handshake, name, will_qos, directions, item }) = encoding::take(&mut rest) else {
                return false;
            };
            if let Item::Release(handshake) = item {
                self.tenants[tenant].delivered().release(handshake);
                continue;
            }
            let Some(bytes) = item.topic() else { return false };
            let (topic, matches) = match &mut recent {
                Some((topic, matches)) if topic.as_bytes() == bytes => (*topic, &*matches),
                recent => {
                    let Ok(topic) = std::str::from_utf8(bytes) else { return false };
                    (topic, &recent.insert((topic, self.tenants[tenant].matches(topic))).1)
                }
            };
            let receivers = &*self.wills.receivers(now, &self.clients, broker, name, &matches.receivers);
            if let Some(directions) = directions {
                let Item::Publish(head, body) = item else { return false };
                let packet = (head, body, handshake, will_qos);
                if !self.deliver_directed(now, tenant, receivers, origin, via, directions, packet) {
                    return false;
                }
                continue;
            }
            // All workers with subscribers of the broker get the whole batch, so many of its messages are for other
            // workers.
            if receivers.is_empty() {
                continue;
            }
            let done = match item {
                Item::Group(group) => self.deliver_group(now, tenant, receivers, origin, topic, group),
                Item::Publish(first, body) => {
                    self.deliver_packet(now, tenant, receivers, origin, (first, body, handshake, will_qos))
                }
                Item::Release(_) => true,
            };
            if !done {
                return false;
            }
        }
        true
    }

    /// Delivers a publish with directions: to ordinary subscribers, if the directions say so, and to one member of each
    /// shared subscription for which this worker has to choose.
    #[expect(clippy::too_many_arguments, reason = "one message, and where it goes")]
    fn deliver_directed(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        to: &[Receiver],
        origin: u64,
        via: Via<'_>,
        directions: Directions<'_>,
        packet: Packet<'_>,
    ) -> bool {
        let chooses = directions.filters().any(|filter| self.chooses_for(via, filter));
        let ordinary = directions.ordinary && !to.is_empty();
        if !chooses && !ordinary {
            return true;
        }
        let Some(mut message) = message_in(origin, packet) else { return false };
        if ordinary {
            self.deliver(now, tenant, to, None, &mut message);
        }
        if chooses {
            self.deliver_shared(now, tenant, &directions, via, &mut message);
        }
        true
    }

    fn deliver_packet(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        to: &[Receiver],
        origin: u64,
        packet: Packet<'_>,
    ) -> bool {
        let Some(mut message) = message_in(origin, packet) else { return false };
        self.deliver(now, tenant, to, None, &mut message);
        true
    }

    fn deliver_group(
        &mut self,
        now: Moment,
        tenant: TenantIndex,
        to: &[Receiver],
        origin: u64,
        topic: &str,
        group: Group<'_>,
    ) -> bool {
        let Some(payloads) = group.payloads() else { return false };
        for receiver in to {
            let at_once = group.qos.min(receiver.qos) == QoS::AtMostOnce && receiver.ids.is_empty();
            let limited = self.tenants[tenant].memory_limit().is_some();
            // Traces and reports of drops are about single messages.
            let watched = self.traces.are_on() || self.tenants[tenant].wants_dropped();
            if at_once && !limited && !watched && self.deliver_at_once(tenant, receiver.conn, topic, &payloads) {
                continue;
            }
            for (number, payload) in payloads.clone() {
                let publish = encoding::publish(topic, group.qos, payload);
                let mut message = Message::new(topic, &publish);
                message.dedup_key = DedupKey { origin, number };
                self.deliver(now, tenant, std::slice::from_ref(receiver), None, &mut message);
            }
        }
        true
    }

    /// Delivers publishes of one topic together, at QoS 0; `false` if the client is not connected.
    fn deliver_at_once(&mut self, tenant: TenantIndex, key: ConnKey, topic: &str, payloads: &Payloads<'_>) -> bool {
        let payloads = payloads.clone().map(|(_, payload)| payload);
        let Some((delivered, bytes)) = self.clients.deliver_group(key, topic, payloads) else { return false };
        self.stats.publishes_delivered += delivered.written;
        self.tenants[tenant].count_delivered(delivered.written, delivered.payload_bytes);
        self.count_copied(tenant, bytes);
        self.count_dropped(tenant, DropReason::Subscriber(Dropped::TooLarge), delivered.too_large);
        self.count_dropped(tenant, DropReason::Subscriber(Dropped::SlowSubscriber), delivered.slow);
        true
    }
}
