//! Asks a broker's on-publish hook about a message before anybody gets it. `hook` handles the answer.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::Moment;

use super::{ConnKey, Core, DropReason};
use crate::core::dropped::Missed;
use crate::core::hook::{Asked, Author, FULL, Held, HookMessage};
use crate::core::read::{Fault, Taken};
use crate::core::routes::Blocked;
use crate::mqtt::codec::{Forwardable, PayloadFormat, PublishRef, QoS, ReasonCode};
use crate::mqtt::session::hub::Forwarded;
use crate::mqtt::session::stamp::Stamp;
use crate::mqtt::session::{Message, Settings, stamp};

/// The message as an MQTT 5 PUBLISH with its full topic, without what the broker does not pass on.
pub(in crate::core) fn encoded(
    publish: &PublishRef<'_>,
    topic: &str,
    (settings, stamp): (&Settings, Stamp<'_>),
    forwarded: Forwarded,
) -> Option<Bytes> {
    let stripped = forwarded.of(&publish.properties);
    let mut message = Message::new(topic, publish);
    if let Some(stripped) = &stripped {
        message.properties = Forwardable::stored(stripped);
    }
    let stamped = stamp::added(settings, || stamp, topic, message.properties);
    if let Some(stamped) = &stamped {
        message.properties = Forwardable::stored(stamped);
    }
    let mut packet = BytesMut::new();
    message.encode_transfer(&mut packet).ok().map(|_| packet.freeze())
}

impl Core {
    /// Handles a client's PUBLISH to a topic for which the hook is asked. The message is published, and acknowledged,
    /// once the hook has answered.
    pub(super) fn publish_after_hook(
        &mut self,
        now: Moment,
        key: ConnKey,
        publish: &PublishRef<'_>,
        topic: &str,
    ) -> Result<Taken, Fault> {
        let Some(client) = self.clients.active(key) else { return Ok(Taken::Yes) };
        let (tenant, settings) = (client.tenant(), client.settings().clone());
        let (broker, id, jti) = (client.broker(), client.id().clone(), client.admitted().jti.clone());
        let ingest = client.admitted().ingest().map(|ingest| (ingest, client.stamp().user.into()));
        let owner = client.admitted().ownership.owner;
        let will_qos = client.will_qos_for(topic, publish.qos);
        let stamp = Stamp { received: Some(self.calendar.at(now)), ..client.stamp() };
        let Some(packet) = encoded(publish, topic, (&settings, stamp), super::forwarded(client)) else {
            self.stats.impossible("a publish that cannot be encoded");
            return Ok(Taken::Yes);
        };
        let has_room = self.held.has_room(broker, packet.len());
        if !has_room && matches!(self.held.blocked(broker), Some(Blocked::Gate(_))) {
            // The hook keeps up and the cluster does not, so the client is slowed down like one without a hook.
            self.clients.pause(key);
            return Ok(Taken::NotYet);
        }
        if settings.publishes_per_second > 0
            && let Err(why) = client.may_publish_now(now)
        {
            return self.refuse_publish(now, key, publish, topic, why);
        }
        if !has_room || self.tenants[tenant].memory_limit().is_some() {
            if publish.qos == QoS::AtMostOnce {
                self.drop_message(tenant, DropReason::HookBehind, Missed::From(&id), &Message::new(topic, publish));
                return Ok(Taken::Yes);
            }
            return self.refuse_publish(now, key, publish, topic, FULL);
        }
        self.stats.publishes_received += 1;
        self.tenants[tenant].count_publish(publish.payload.len());
        self.stats.payload_bytes_received += publish.payload.len() as u64;
        let ack = publish.packet_id.and_then(|packet_id| {
            let session = self.clients.active(key)?.session_mut();
            session.acks.push(packet_id, publish.qos, ReasonCode::SUCCESS, 0, now);
            if publish.qos == QoS::ExactlyOnce {
                session.received(packet_id);
            }
            Some(session.acks.hold())
        });
        if self.traces.are_on() {
            self.note_step(tenant, &id, (topic, 0), "asked", "the broker's hook decides about it");
        }
        let author = Author::Client { conn: key, ack };
        let (strategy, time) = (settings.shared_strategy, self.time_on_arrival(publish.retain));
        let held = Held { broker, client: id, owner, packet, author, strategy, since: now, time, ingest, will_qos };
        self.ask_hook(now, Asked::Message(held), Some(jti));
        Ok(Taken::Yes)
    }

    /// Keeps a message until its broker's hook has answered. The question goes out with the next flush.
    pub(in crate::core) fn ask_hook(&mut self, now: Moment, asked: Asked, jti: Option<Arc<str>>) {
        let packet: Bytes = asked.packet().clone();
        let Some(publish) = super::publish_in(&packet) else {
            self.stats.impossible("a message for the hook that cannot be decoded");
            return;
        };
        let question = HookMessage {
            token: 0,
            broker: asked.broker(),
            client: asked.client().clone(),
            jti,
            topic: publish.topic.into(),
            payload: packet.slice(packet.len() - publish.payload.len()..),
            content_type: publish.properties.content_type.map(Into::into),
            is_text: publish.properties.payload_format == Some(PayloadFormat::Utf8),
            received: self.calendar.at(now),
        };
        self.held.ask(asked, question);
    }
}
