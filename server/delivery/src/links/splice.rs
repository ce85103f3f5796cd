//! Passes the packets of one session on to another, with their packet identifiers. PURE.
//!
//! The broker that sends a message thus gets its acknowledgements from the broker that receives it. Both keep their part of
//! each handshake, so a link that begins again, at any node, needs no memory of it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use rookery_broker::mqtt::codec::{
    Ack, Packet, PacketId, Publish, QoS, ReasonCode, Sender, Suback, Subscribe, Version, decode, encode, encode_within,
};
use rookery_query::status::LinkCounts;
use rookery_shard::worker_api::cut;

use super::topics::{Side, Topics, add_hop};

/// Types of packets.
const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBREC: u8 = 5;

/// The write buffers of the two connections.
pub type Outputs<'a> = [&'a mut BytesMut; 2];

/// What a broker has agreed to.
#[derive(Clone, Debug)]
pub struct Terms {
    /// Identifies it in the messages that have left it.
    pub name: String,
    pub version: Version,
    pub max_qos: QoS,
    pub max_packet: usize,
    pub retains: bool,
}

/// What outlasts a pair of connections, for each side.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The messages from this side.
    pub counts: [LinkCounts; 2],
    /// How many of them have left its queue.
    pub dequeued: [u64; 2],
    /// Whether this side may remember packet identifiers that the other one has forgotten. It would take new messages with
    /// these identifiers for repetitions.
    pub is_stale: [bool; 2],
    /// Whether the link is so new that a session at its server can only be that of an earlier link.
    pub is_new: bool,
    /// Why the last message was dropped.
    pub refusal: Option<String>,
}

/// The handshakes of the messages from one side.
#[derive(Debug, Default)]
struct Flow {
    /// The messages that wait for PUBACK or PUBREC, with the QoS that they came with.
    sent: BTreeMap<PacketId, QoS>,
    /// The PUBRELs whose PUBCOMP is passed on.
    released: BTreeSet<PacketId>,
    /// How many PUBCOMPs of each identifier are due that nobody waits for.
    unawaited: BTreeMap<PacketId, u32>,
}

/// The state of one pair of connections.
#[derive(Debug)]
pub struct Splice<'a> {
    topics: &'a Topics,
    terms: [Terms; 2],
    flows: [Flow; 2],
    /// The QoS that each side allows; `None` until its SUBACK.
    granted: [Option<QoS>; 2],
    pub history: &'a mut History,
}

/// The SUBSCRIBE for `side`, if the link carries messages from there.
pub fn subscribe(topics: &Topics, side: Side) -> Option<Packet> {
    // No queue of this product uses that identifier for a message.
    let (packet_id, filters) = (PacketId::MAX, vec![topics.subscription(side)?]);
    Some(Packet::Subscribe(Subscribe { packet_id, filters, subscription_id: None, user_properties: Vec::new() }))
}

/// The QoS that the answer to [`subscribe`] grants.
///
/// # Errors
/// It refuses.
pub fn granted(answer: &Suback) -> Result<QoS, String> {
    let reason = answer.reasons.first().copied().unwrap_or(ReasonCode::UNSPECIFIED_ERROR);
    QoS::from_u8(reason.value()).ok_or_else(|| format!("it refused the subscription: {reason}"))
}

fn ack(id: PacketId) -> Ack {
    Ack::new(id, ReasonCode::SUCCESS)
}

fn explained(reason: ReasonCode, text: Option<&str>) -> String {
    text.map_or_else(|| reason.to_string(), |text| format!("{reason} ({})", cut(text)))
}

impl<'a> Splice<'a> {
    /// Both brokers have sent their CONNACK.
    pub fn begin(topics: &'a Topics, terms: [Terms; 2], history: &'a mut History, out: &mut Outputs<'_>) -> Self {
        let mut it = Self { topics, terms, flows: Default::default(), granted: [None; 2], history };
        for side in Side::BOTH {
            it.history.is_stale[side as usize] &= topics.filter(side.other()).is_some() && it.takes_qos_2(side);
            if it.history.is_stale[side as usize] {
                for id in (1..=u16::MAX).filter_map(PacketId::new) {
                    it.flows[side.other() as usize].unawaited.insert(id, 1);
                    it.write(side, &Packet::Pubrel(ack(id)), out);
                }
            }
            match subscribe(topics, side) {
                Some(packet) => it.write(side, &packet, out),
                None => it.granted[side as usize] = Some(it.terms[side as usize].max_qos),
            }
        }
        it
    }

    /// The QoS with which messages travel. `None` until the subscriptions are granted.
    pub fn qos(&self) -> Option<QoS> {
        Some(self.granted[0]?.min(self.granted[1]?).min(self.topics.qos))
    }

    fn takes_qos_2(&self, side: Side) -> bool {
        self.terms[side as usize].max_qos.min(self.topics.qos) == QoS::ExactlyOnce
    }

    /// Handles a packet of the broker at `from`.
    ///
    /// # Errors
    /// The reason why the link must close both connections. Closing them loses no queued message.
    pub fn on_frame(&mut self, from: Side, first_byte: u8, body: &[u8], out: &mut Outputs<'_>) -> Result<(), String> {
        let why = match decode(Some(self.terms[from as usize].version), Sender::Server, first_byte, body) {
            Ok(packet) => return self.on_packet(from, packet, out),
            Err(why) => why,
        };
        // These would come again on each connection.
        let number = |at: usize| Some(u16::from_be_bytes(*body.get(at..)?.first_chunk()?));
        let (id, qos) = (|at| PacketId::new(number(at)?), QoS::from_u8(first_byte >> 1 & 0b11));
        match (first_byte >> 4, qos, id(0)) {
            // A server has passed on what its publisher must not send.
            (PUBLISH, Some(qos), _) => {
                self.count_refused(from, &format!("it is invalid: {why}"));
                let id = number(0).and_then(|topic| id(2 + usize::from(topic))).filter(|_| qos != QoS::AtMostOnce);
                id.into_iter().for_each(|id| self.acknowledge(from, id, qos, out));
                Ok(())
            }
            // Mosquitto refuses a message with this code, which the standard does not allow here.
            (PUBACK | PUBREC, _, Some(id)) if body.get(2) == Some(&ReasonCode::PACKET_TOO_LARGE.value()) => {
                self.on_answer(from.other(), &Ack::new(id, ReasonCode::PACKET_TOO_LARGE), out)
            }
            _ => Err(format!("it sent an invalid packet: {why}")),
        }
    }

    fn on_packet(&mut self, from: Side, packet: Packet, out: &mut Outputs<'_>) -> Result<(), String> {
        match packet {
            Packet::Publish(message) => self.on_publish(from, message, out),
            Packet::Puback(answer) | Packet::Pubrec(answer) => self.on_answer(from.other(), &answer, out)?,
            Packet::Pubrel(Ack { packet_id, .. }) if self.takes_qos_2(from.other()) => {
                if self.flows[from as usize].released.insert(packet_id) {
                    self.write(from.other(), &Packet::Pubrel(ack(packet_id)), out);
                }
            }
            Packet::Pubrel(Ack { packet_id, .. }) => self.write(from, &Packet::Pubcomp(ack(packet_id)), out),
            Packet::Pubcomp(Ack { packet_id, .. }) => self.on_completed(from.other(), packet_id, out),
            Packet::Suback(answer) => {
                self.granted[from as usize] = Some(granted(&answer)?.min(self.terms[from as usize].max_qos));
            }
            Packet::Pingresp => {}
            Packet::Disconnect(end) => {
                // The link sends no more than the other side, which has the same limit.
                self.history.is_stale[from as usize] |= end.reason == ReasonCode::RECEIVE_MAXIMUM_EXCEEDED;
                return Err(format!(
                    "it disconnected: {}",
                    explained(end.reason, end.properties.reason_string.as_deref())
                ));
            }
            other => return Err(format!("it sent an unexpected {:?}", other.packet_type())),
        }
        Ok(())
    }

    fn on_publish(&mut self, from: Side, mut message: Box<Publish>, out: &mut Outputs<'_>) {
        let (id, qos) = (message.packet_id, message.qos);
        // A broker may free an identifier right before it uses it. The answer must not pass for that of the new message.
        if let Some(id) = id.filter(|id| self.flows[from as usize].released.remove(id)) {
            let due = self.flows[from as usize].unawaited.entry(id).or_default();
            *due = due.saturating_add(1);
            self.write(from, &Packet::Pubcomp(ack(id)), out);
        }
        let [source, target] = [from, from.other()].map(|side| &self.terms[side as usize]);
        if source.version == Version::V311 && message.retain {
            // An old message, which comes again with each SUBSCRIBE.
        } else if !add_hop(&mut message, &source.name, &target.name) {
            self.history.counts[from as usize].looped += 1;
        } else {
            match self.send(from, message, out) {
                Ok(Some(id)) => {
                    self.flows[from as usize].sent.insert(id, qos);
                    return;
                }
                Ok(None) => self.history.counts[from as usize].carried += 1,
                Err(why) => self.count_refused(from, &why),
            }
        }
        id.into_iter().for_each(|id| self.acknowledge(from, id, qos, out));
    }

    /// Returns the identifier of the answer, if one will come.
    fn send(&self, from: Side, mut message: Box<Publish>, out: &mut Outputs<'_>) -> Result<Option<PacketId>, String> {
        let target = &self.terms[from.other() as usize];
        if !self.topics.translate(from, &mut message) {
            return Err(format!("the bridge has no name there for the topic {:?}", cut(&message.topic)));
        }
        message.qos = message.qos.min(target.max_qos).min(self.topics.qos);
        let id = message.packet_id.filter(|_| message.qos != QoS::AtMostOnce);
        (message.packet_id, message.topic_alias, message.subscription_ids) = (id, None, Vec::new());
        message.dup &= id.is_some();
        message.retain &= target.retains;
        let written =
            encode_within(Packet::Publish(message), target.version, target.max_packet, out[from.other() as usize]);
        written.map(|_| id).map_err(|why| why.to_string())
    }

    /// A message of `source` has got its PUBACK or PUBREC.
    fn on_answer(&mut self, source: Side, answer: &Ack, out: &mut Outputs<'_>) -> Result<(), String> {
        let Some(qos) = self.flows[source as usize].sent.remove(&answer.packet_id) else { return Ok(()) };
        let why = || explained(answer.reason, answer.properties.reason_string.as_deref());
        match answer.reason {
            reason if reason.refuses_for_good() => self.count_refused(source, &why()),
            // Some brokers say so when a message comes again that they have.
            ReasonCode::PACKET_ID_IN_USE if self.takes_qos_2(source.other()) && qos == QoS::ExactlyOnce => {
                self.history.counts[source as usize].carried += 1;
            }
            reason if reason.is_error() => return Err(format!("it accepts no message now: {}", why())),
            _ => self.history.counts[source as usize].carried += 1,
        }
        self.acknowledge(source, answer.packet_id, qos, out);
        Ok(())
    }

    fn on_completed(&mut self, source: Side, id: PacketId, out: &mut Outputs<'_>) {
        let flow = &mut self.flows[source as usize];
        if let Some(due) = flow.unawaited.remove(&id) {
            flow.unawaited.extend((due > 1).then_some((id, due - 1)));
            self.history.is_stale[source.other() as usize] &= !flow.unawaited.is_empty();
        } else if flow.released.remove(&id) {
            self.write(source, &Packet::Pubcomp(ack(id)), out);
        }
    }

    fn count_refused(&mut self, source: Side, why: &str) {
        self.history.counts[source as usize].refused += 1;
        self.history.refusal = Some(format!("a message for {} was dropped: {why}", source.other().name()));
    }

    fn acknowledge(&mut self, source: Side, id: PacketId, qos: QoS, out: &mut Outputs<'_>) {
        self.history.dequeued[source as usize] += 1;
        let packet = if qos == QoS::ExactlyOnce { Packet::Pubrec(ack(id)) } else { Packet::Puback(ack(id)) };
        self.write(source, &packet, out);
    }

    fn write(&self, to: Side, packet: &Packet, out: &mut Outputs<'_>) {
        // Acknowledgements and a checked filter can always be encoded.
        let _ = encode(packet, self.terms[to as usize].version, out[to as usize]);
    }
}
