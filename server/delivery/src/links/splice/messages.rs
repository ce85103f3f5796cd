//! What becomes of one message: it is sent on, left out, or set aside. PURE.

use bytes::Bytes;
use rookery_broker::mqtt::codec::{
    Ack, EncodeError, Packet, PacketId, Publish, QoS, ReasonCode, Sender, Version, decode, encode_within,
};
use rookery_broker::mqtt::session::internal::{LINK_NOTES, Route};
use rookery_metadata::Side;
use rookery_shard::worker_api::cut;

use super::{End, Outputs, Splice, ack, explained};
use crate::links::restarts::UPTIME_TOPIC;
use crate::links::subscriptions::LOOKUP_ID;
use crate::links::trial::{Shape, Verdict, has_control_character};

/// Maximum size of the unanswered packets that a link keeps for each direction, in bytes. If the destination rejects
/// another one, the link reconnects to get that packet again.
const KEPT_BYTES: usize = 2 << 20;

/// A PUBLISH as it has arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Raw<'a> {
    pub first_byte: u8,
    pub body: &'a [u8],
}

/// The acknowledgement that the source of a message waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub source: Side,
    id: PacketId,
    qos: QoS,
}

/// A rejected message, with the topic that it has at its source.
#[derive(Debug)]
pub struct Letter {
    pub message: Publish,
    pub why: String,
    /// The name of its source in routes. `None` if the message could not be read.
    pub source_name: Option<String>,
    pub receipt: Receipt,
}

/// A message that waits for its PUBACK or PUBREC.
#[derive(Debug)]
pub(super) struct Sent {
    /// The QoS that it came with.
    qos: QoS,
    /// Whether it was sent with QoS 1, and so may arrive twice.
    may_repeat: bool,
    pub number: u64,
    pub shape: Shape,
    /// The first byte and the body of its packet.
    kept: Option<(u8, Box<[u8]>)>,
}

enum Fate {
    /// It was sent with this QoS, and the destination will answer.
    Sent(QoS),
    /// It was sent with QoS 0, or earlier as a witness.
    Carried,
    Looped,
    /// It is no message for the other broker.
    LeftOut,
    /// See [`Verdict::Skip`].
    Skipped,
    Dropped(String),
    Rejected(String),
}

impl Splice<'_> {
    pub(super) fn on_publish(&mut self, from: Side, message: Box<Publish>, raw: Raw<'_>, out: &mut Outputs<'_>) {
        let receipt = message.packet_id.map(|id| Receipt { source: from, id, qos: message.qos });
        let flow = &mut self.flows[from as usize];
        flow.count += 1;
        // A broker may free an identifier right before it uses it. The answer must not pass for that of the new message.
        if let Some(id) = message.packet_id
            && flow.released.remove(&id)
        {
            let due = flow.unawaited.entry(id).or_default();
            *due = due.saturating_add(1);
            self.write(from, &Packet::Pubcomp(ack(id)), out);
        }
        self.copy.note(from, &message);
        if from == Side::Remote && (message.retain || self.terms[from as usize].clears_retain()) {
            self.copy.note_present(&message.topic);
        }
        let shape = Shape::of(&message);
        match (self.pass_on(from, message, shape, out), receipt) {
            (Fate::Sent(qos), Some(receipt)) => return self.await_answer(receipt, qos, shape, raw),
            (Fate::Skipped, Some(_)) => return,
            (Fate::Rejected(why), Some(receipt)) => return self.set_aside(receipt, raw, why),
            (Fate::Sent(_) | Fate::Carried, _) => self.history.counts[from as usize].carried += 1,
            (Fate::Looped, _) => self.history.counts[from as usize].looped += 1,
            (Fate::LeftOut | Fate::Skipped, _) => {}
            (Fate::Dropped(why) | Fate::Rejected(why), _) => self.count_refused(from, "dropped", &why),
        }
        if let Some(receipt) = receipt {
            self.acknowledge(receipt, out);
        }
    }

    fn pass_on(&mut self, from: Side, mut message: Box<Publish>, shape: Shape, out: &mut Outputs<'_>) -> Fate {
        let rejected = message.packet_id.and_then(|id| self.history.rejected[from as usize].remove(&id));
        if let Some((_, why)) = rejected.filter(|(same, _)| *same == shape) {
            return Fate::Rejected(why);
        }
        if let Some(fate) = self.if_unwanted(from, &message) {
            return fate;
        }
        let mut route = Route::take(&mut message);
        if !route.allows(&self.terms[from as usize].name, &self.terms[from.other() as usize].name) {
            if from == Side::Remote && message.retain {
                self.note_returned(&message, &route);
            }
            if from == Side::Remote || !self.is_restored(&message, &route) {
                return Fate::Looped;
            }
            route.clear();
        }
        let source_topic = (message.retain && self.topics.is_two_way).then(|| message.topic.clone());
        if source_topic.is_some() {
            // Several topics may have the same name at the other side. A restore must not choose another one.
            route.remember_topic(&message.topic);
        }
        if !self.adapt(from, &mut message, route) {
            return Fate::Dropped(format!("no rule gives the topic {:?} a name there", cut(&message.topic)));
        }
        if self.is_tried(from) {
            let has_control = has_control_character(&message, self.terms[from.other() as usize].version);
            match self.history.trial.judge(message.packet_id, shape, has_control, self.flows[from as usize].count) {
                Verdict::Send => {}
                Verdict::Delivered => return Fate::Carried,
                Verdict::Skip if message.packet_id.is_some() => return Fate::Skipped,
                Verdict::Skip => {
                    return Fate::Dropped("it has QoS 0, and the bridge was testing the server".to_owned());
                }
                Verdict::Reject(why) => return Fate::Rejected(why.to_owned()),
            }
        }
        if let Some(source_topic) = &source_topic
            && message.retain
        {
            self.note_retained(from, source_topic, &message);
            self.write_notes(out);
        }
        let fate = if message.packet_id.is_some() { Fate::Sent(message.qos) } else { Fate::Carried };
        self.send(from, message, out).map_or_else(|why| Fate::Rejected(why.to_string()), |()| fate)
    }

    /// Makes a message of `from` fit for the other side. Returns `false` if it has no topic there.
    pub(super) fn adapt(&self, from: Side, message: &mut Publish, route: Route) -> bool {
        if !self.topics.translate(from, message) {
            return false;
        }
        route.put(message, &self.terms[from as usize].name);
        let target = &self.terms[from.other() as usize];
        message.qos = message.qos.min(target.max_qos);
        if message.qos == QoS::AtMostOnce {
            message.packet_id = None;
            message.dup = false;
        }
        message.topic_alias = None;
        message.subscription_ids.clear();
        message.retain &= target.retains;
        true
    }

    /// Writes an adapted message of `from` to the other side.
    pub(super) fn send(&mut self, from: Side, message: Box<Publish>, out: &mut Outputs<'_>) -> Result<(), EncodeError> {
        let target = &self.terms[from.other() as usize];
        if target.version == Version::V311
            && self.topics.is_two_way
            && self.topics.carries(Side::Remote, &message.topic)
        {
            if !target.has_bridge_bit {
                self.history.echoes.expect(&message, 1);
            }
            if message.retain && !self.copy.is_done() {
                let copies = self.subscriptions[Side::Remote as usize].matching(&message.topic);
                self.copied.expect(&message, copies as u32);
            }
        }
        encode_within(Packet::Publish(message), target.version, target.max_packet, out[from.other() as usize]).map(drop)
    }

    /// The fate of a message that the link gets only because its subscriptions cannot exclude it.
    fn if_unwanted(&mut self, from: Side, message: &Publish) -> Option<Fate> {
        // The link tells each broker its state itself. A queued 0 would arrive after the next 1.
        if self.topics.state[from as usize].as_ref() == Some(&message.topic) {
            return Some(Fate::LeftOut);
        }
        if message.topic.starts_with(LINK_NOTES) {
            return Some(Fate::LeftOut);
        }
        if from == Side::Remote
            && message.retain
            && self.own_values.as_mut().is_some_and(|it| it.beats(&message.topic, &message.payload))
        {
            self.copied.take(message);
            return Some(Fate::Looped);
        }
        let source = &self.terms[from as usize];
        if source.is_rookery {
            return None;
        }
        if message.topic == UPTIME_TOPIC {
            self.history.restarts.on_uptime(&message.payload);
            if !self.topics.carries(from, UPTIME_TOPIC) {
                return Some(Fate::LeftOut);
            }
        }
        let subscriptions = &self.subscriptions[from as usize];
        if subscriptions.is_covered(&message.topic) {
            let is_wanted = self.topics.carries(from, &message.topic);
            self.history.covers.on_message(is_wanted);
            if !is_wanted {
                return Some(Fate::LeftOut);
            }
            // A stored message comes once for each SUBSCRIBE, and a repeated one may have lost its copies.
            if subscriptions.is_narrowed && !message.dup && (!message.retain || self.copy.is_done()) {
                self.history.covers.watch(message, subscriptions.matching(&message.topic));
            }
        }
        if message.subscription_ids.contains(&LOOKUP_ID) {
            // A new message also comes for the subscription of its rule.
            return (message.subscription_ids.len() == 1 && !message.retain).then_some(Fate::LeftOut);
        }
        if source.version == Version::V5 {
            return self.overlaps.is_copy(message).then_some(Fate::LeftOut);
        }
        let is_echo = if message.retain { self.copied.take(message) } else { self.history.echoes.take(message) };
        let is_stored = message.retain && source.clears_retain();
        if is_stored && !self.topics.copies_retained { Some(Fate::LeftOut) } else { is_echo.then_some(Fate::Looped) }
    }

    fn await_answer(&mut self, Receipt { source, id, qos }: Receipt, sent_with: QoS, shape: Shape, raw: Raw<'_>) {
        let flow = &mut self.flows[source as usize];
        // An acknowledgement of MQTT 3.1.1 cannot reject a message.
        let may_reject = self.terms[source.other() as usize].version == Version::V5;
        let is_kept = may_reject && flow.kept_bytes + raw.body.len() <= KEPT_BYTES;
        let kept = is_kept.then(|| (raw.first_byte, raw.body.into()));
        let sent = Sent { qos, may_repeat: sent_with == QoS::AtLeastOnce, number: flow.count, shape, kept };
        flow.kept_bytes += sent.kept_bytes();
        flow.kept_bytes -= flow.sent.insert(id, sent).map_or(0, |repeated| repeated.kept_bytes());
    }

    /// A message of `source` has got its PUBACK or PUBREC.
    pub(super) fn on_answer(&mut self, source: Side, answer: &Ack, out: &mut Outputs<'_>) -> Result<(), End> {
        let (id, reason) = (answer.packet_id, answer.reason);
        let Some(qos) = self.flows[source as usize].sent.get(&id).map(|it| it.qos) else {
            return if source == Side::Local { self.on_own_answer(answer) } else { Ok(()) };
        };
        let why = || explained(reason, answer.properties.reason_string.as_deref());
        // Some brokers say so when a message comes again that they have.
        let has_it =
            reason == ReasonCode::PACKET_ID_IN_USE && qos == QoS::ExactlyOnce && self.takes_qos_2(source.other());
        if reason.is_error() && !reason.refuses_for_good() && !has_it {
            return Err(End::Suspicious(source.other(), format!("it accepts no message now: {}", why())));
        }
        let flow = &mut self.flows[source as usize];
        let Some(sent) = flow.sent.remove(&id) else { return Ok(()) };
        flow.kept_bytes -= sent.kept_bytes();
        if source == Side::Local {
            self.ignored_pings = 0;
        }
        let mut restarts = self.is_tried(source) && self.history.trial.on_answer((id, sent.shape), sent.number);
        let receipt = Receipt { source, id, qos };
        if !reason.refuses_for_good() {
            if restarts && sent.may_repeat && self.history.trial.keeps((id, sent.shape)) {
                return Err(End::Restart);
            }
            self.history.counts[source as usize].carried += 1;
            self.acknowledge(receipt, out);
        } else if source == Side::Remote && reason == ReasonCode::NOT_AUTHORIZED {
            // The hook of the link's own broker has dropped it, so that broker must not keep it (P11).
            self.count_refused(source, "dropped", &why());
            self.acknowledge(receipt, out);
        } else if let Some((first_byte, body)) = &sent.kept {
            self.set_aside(receipt, Raw { first_byte: *first_byte, body }, why());
        } else {
            self.history.rejected[source as usize].insert(id, (sent.shape, why()));
            restarts = true;
        }
        if restarts { Err(End::Restart) } else { Ok(()) }
    }

    fn set_aside(&mut self, receipt: Receipt, raw: Raw<'_>, why: String) {
        let version = self.terms[receipt.source as usize].version;
        match decode(Some(version), Sender::Server, raw.first_byte, raw.body) {
            Ok(Packet::Publish(message)) => {
                let source_name = Some(self.terms[receipt.source as usize].name.clone());
                self.add_letter(Letter { message: *message, why, source_name, receipt });
            }
            _ => self.on_unreadable(receipt.source, raw, raw.body, why),
        }
    }

    /// Sets aside a PUBLISH of which only the topic and the packet identifier can be read.
    pub(super) fn on_unreadable(&mut self, source: Side, raw: Raw<'_>, payload: &[u8], why: String) {
        let parts = raw
            .body
            .split_first_chunk()
            .and_then(|(length, rest)| rest.split_at_checked(u16::from_be_bytes(*length).into()));
        let is_retained = raw.first_byte & 1 == 1;
        if let Some((topic, _)) = parts.filter(|_| is_retained && source == Side::Remote) {
            self.note_unreadable(&String::from_utf8_lossy(topic));
        }
        let read = || {
            let qos = QoS::from_u8(raw.first_byte >> 1 & 0b11).filter(|qos| *qos != QoS::AtMostOnce)?;
            let (topic, rest) = parts?;
            let id = PacketId::new(u16::from_be_bytes(*rest.first_chunk()?))?;
            Some((String::from_utf8_lossy(topic).replace('\0', "\u{fffd}"), Receipt { source, id, qos }))
        };
        let Some((topic, receipt)) = read() else { return self.count_refused(source, "dropped", &why) };
        let message = Publish { topic, payload: Bytes::copy_from_slice(payload), ..Publish::default() };
        self.add_letter(Letter { message, why, source_name: None, receipt });
    }

    fn add_letter(&mut self, letter: Letter) {
        self.count_refused(letter.receipt.source, "rejected", &letter.why);
        self.letters.push(letter);
    }

    /// The letters with these receipts are stored, or could not be.
    pub fn on_set_aside(&mut self, receipts: Vec<Receipt>, out: &mut Outputs<'_>) {
        for receipt in receipts {
            self.acknowledge(receipt, out);
        }
    }

    fn count_refused(&mut self, source: Side, fate: &str, why: &str) {
        self.history.counts[source as usize].refused += 1;
        self.history.refusal = Some(format!("a message for {} was {fate}: {why}", source.other().name()));
    }

    fn acknowledge(&mut self, Receipt { source, id, qos }: Receipt, out: &mut Outputs<'_>) {
        self.history.dequeued[source as usize] += 1;
        let packet = if qos == QoS::ExactlyOnce { Packet::Pubrec(ack(id)) } else { Packet::Puback(ack(id)) };
        self.write(source, &packet, out);
    }
}

impl Letter {
    /// About its size in memory.
    pub fn bytes(&self) -> usize {
        let Publish { topic, payload, properties, .. } = &self.message;
        let own = properties.user_properties.iter().map(|(name, value)| name.len() + value.len());
        topic.len() + payload.len() + own.sum::<usize>()
    }
}

impl Sent {
    fn kept_bytes(&self) -> usize {
        self.kept.as_ref().map_or(0, |(_, body)| body.len())
    }
}
