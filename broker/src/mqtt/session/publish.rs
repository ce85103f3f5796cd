//! PUBLISH and PUBREL from a client: topic alias, QoS, receive window (MQTT 5 §3.3, §4.3.3, §4.9).

use std::sync::Arc;

use rookery_base::clock::Moment;

use super::{Ending, Session};
use crate::mqtt::codec::{PacketId, PublishRef, QoS, ReasonCode, Version};

/// What to do with a PUBLISH that the session accepted.
#[derive(Debug)]
pub enum Incoming {
    /// Deliver it. The topic is here if the packet had only an alias, and in the packet otherwise.
    New(Option<Arc<str>>),
    /// Do not deliver it: it is a repeated QoS 2 publish that was delivered already (MQTT-4.3.3-10).
    Again {
        /// Whether to send PUBREC now. `false` if the first PUBREC is still owed.
        answer: bool,
    },
    /// Answer with an error: it is a repeated QoS 2 publish, and whether the first one was delivered is unknown.
    Doubtful,
}

impl Session {
    /// Bytes of the topic aliases that the client has set.
    pub fn alias_bytes(&self) -> usize {
        self.aliases.inbound_bytes()
    }

    /// Checks a PUBLISH against the receive window and resolves its topic alias. [`super::allow::publish`] must have
    /// accepted it. For a new QoS 2 publish, the caller then calls [`Session::received`].
    #[inline]
    pub fn on_publish(&mut self, publish: &PublishRef<'_>) -> Result<Incoming, Ending> {
        if publish.qos == QoS::AtMostOnce && publish.properties.topic_alias.is_none() {
            return Ok(Incoming::New(None));
        }
        self.take_publish(publish)
    }

    fn take_publish(&mut self, publish: &PublishRef<'_>) -> Result<Incoming, Ending> {
        let again = match publish.packet_id {
            // A refused one is not in `received`, but its PUBREC may still be owed.
            Some(id)
                if publish.qos == QoS::ExactlyOnce
                    && (self.received.contains(&id) || publish.dup && self.acks.owes(id)) =>
            {
                Some(id)
            }
            _ => None,
        };
        // Without DUP this is another message. So the client knows what became of the earlier one.
        let doubtful = publish.packet_id.is_some_and(|id| self.doubtful.remove(&id)) && publish.dup;
        let takes_room = publish.qos != QoS::AtMostOnce && again.is_none();
        if takes_room && self.version == Version::V5 && self.unacknowledged() >= usize::from(self.receive_maximum) {
            // A link exceeds it only if this session has stale handshakes, which the link learns from the DISCONNECT.
            let is_strict = self.is_strict || self.is_link();
            // A bridge of mosquitto 2.0 sends its retained and unacknowledged messages at once after each CONNACK. If it
            // were disconnected, it would never get past them.
            self.overruns |= !is_strict || publish.retain || publish.dup;
            if !self.overruns {
                return Err(Ending::with(
                    ReasonCode::RECEIVE_MAXIMUM_EXCEEDED,
                    "more unacknowledged publishes than the Receive Maximum in CONNACK",
                ));
            }
        }
        let aliased = match publish.properties.topic_alias {
            Some(alias) => Some(self.aliases.resolve(alias, publish.topic)?),
            None => None,
        };
        if let Some(id) = publish.packet_id.filter(|_| doubtful && publish.qos == QoS::ExactlyOnce) {
            return Ok(self.repeats_doubtful(id));
        }
        if let Some(id) = publish.packet_id.filter(|_| publish.qos == QoS::ExactlyOnce && again.is_none()) {
            self.handshakes().into_iter().for_each(|handshakes| handshakes.begin(id, publish.dup));
        }
        Ok(again.map_or(Incoming::New(aliased), |id| Incoming::Again { answer: !self.acks.owes(id) }))
    }

    fn repeats_doubtful(&mut self, packet_id: PacketId) -> Incoming {
        self.doubtful.made().insert(packet_id);
        if self.acks.owes(packet_id) { Incoming::Again { answer: false } } else { Incoming::Doubtful }
    }

    /// A new QoS 2 publish is being delivered. Its packet identifier stays in use until PUBREL (MQTT-4.3.3-10).
    pub fn received(&mut self, packet_id: PacketId) {
        self.received.made().insert(packet_id);
    }

    /// Whether QoS 2 publish `number` was delivered is unknown. PUBREC will say so and free the identifier (MQTT 5
    /// §4.3.3). If that PUBREC is lost, the client repeats the publish and gets the same answer. Returns `false` for
    /// another QoS, and for MQTT 3.1.1, whose PUBREC has no reason code.
    pub fn doubt(&mut self, number: u64) -> bool {
        if self.version != Version::V5 {
            return false;
        }
        let Some(packet_id) = self.acks.fail(number) else { return false };
        self.received.remove(&packet_id);
        self.doubtful.made().insert(packet_id)
    }

    /// The broker's hook has answered for publish `number`, which now waits for `waiting` destinations.
    pub fn settle(&mut self, number: u64, reason: ReasonCode, waiting: u16, now: Moment) {
        if let Some(refused) = self.acks.settle(number, reason, waiting, now) {
            self.received.remove(&refused);
        }
    }

    /// See [`PendingAcks::abandon`](super::PendingAcks::abandon).
    pub fn abandon(&mut self, number: u64) {
        if let Some(forgotten) = self.acks.abandon(number) {
            self.received.remove(&forgotten);
        }
    }

    /// Takes back publish `number`, if it has QoS 2 and waits for the hook.
    pub fn withdraw(&mut self, number: u64) -> bool {
        let taken = self.acks.holds_exactly_once(number);
        if taken {
            self.abandon(number);
        }
        taken
    }

    /// Handles PUBREL; returns the reason code for PUBCOMP.
    ///
    /// # Errors
    /// The publish has no PUBREC yet. PUBCOMP would tell the client that the message was delivered.
    pub fn on_pubrel(&mut self, packet_id: PacketId) -> Result<ReasonCode, Ending> {
        if self.acks.awaited(packet_id) {
            return Err(Ending::with(ReasonCode::PROTOCOL_ERROR, "PUBREL before PUBREC"));
        }
        let known = self.received.remove(&packet_id);
        Ok(if known { ReasonCode::SUCCESS } else { ReasonCode::PACKET_ID_NOT_FOUND })
    }

    /// Whether to stop reading from the client. MQTT 3.1.1 cannot announce a Receive Maximum, and some clients of
    /// MQTT 5 ignore it. Publishes that wait for PUBREL do not count, because PUBREL comes only if the server reads.
    pub fn paused(&self) -> bool {
        let (most, completions) = (usize::from(self.receive_maximum), self.feed().map(|it| &it.handshakes.completions));
        self.version == Version::V311 && self.acks.len() >= most
            || self.overruns && self.acks.len() > most
            || completions.is_some_and(|it| it.len() >= most)
    }

    /// Since when the client has waited for its oldest PUBACK, PUBREC or PUBCOMP.
    pub fn unanswered_since(&self) -> Option<Moment> {
        self.acks.oldest().into_iter().chain(self.feed().and_then(|it| it.handshakes.completions.oldest())).min()
    }

    /// Publishes that use up the client's receive window: QoS 1 until PUBACK, QoS 2 until PUBCOMP or a PUBREC that
    /// refuses it.
    fn unacknowledged(&self) -> usize {
        self.acks.counted() + self.received.len()
    }
}
