//! The session of an MQTT client of a hub: passes packets between the client and its worker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rookery_base::text::prefix;
use rookery_broker::budgets::KEPT_BYTES;
use rookery_broker::mqtt::codec::{
    Ack, Connack, Disconnect, Forwardable, MessageProperties, Packet, PacketId, Publish, PublishHead, PublishRef, QoS,
    ReasonCode, Sender, Suback, Unsuback, Version, decode, encode, encode_publish, encode_within, split,
};
use rookery_broker::mqtt::session::Settings;
use rookery_edge::outbound::Response;
use rookery_webpubsub::events::{Event, MQTT_HEADER, MqttEnd};
use rookery_webpubsub::names::{EVENTS, is_event};
use tokio_tungstenite::tungstenite::Message;

use super::groups::{Asker, Groups, refusal};
use super::rights::{may_publish, may_receive, may_subscribe};
use super::{BATCH_BYTES, Broken, Effect, End, Input, NO_MEMORY, Step, Throttle, Wants, code, end, publishes};
use crate::properties::{HubProperties, addressed};

/// The QoS of the subscriptions to groups that the client has not asked for itself.
pub const GROUP_QOS: QoS = QoS::AtLeastOnce;
/// Replaces a topic or a filter that the roles do not allow. No client may use this topic, so the worker refuses the
/// packet in the usual way, and the answers stay in order.
const FORBIDDEN: &str = "$forbidden";
/// Messages for the client that share the cost of one step.
const PUBLISHES_AT_ONCE: usize = 16;
/// Longest reason of the REST API in a DISCONNECT, bytes.
const REASON_BYTES: usize = 1024;

/// What was settled when the client was admitted.
pub struct Terms {
    pub version: Version,
    pub settings: Arc<Settings>,
    /// The largest packet that the client takes.
    pub max_packet: usize,
    /// Most publishes that may wait for the worker's answer.
    pub max_publishes: usize,
    /// Whether the session may have messages for which the client has no permission.
    pub is_present: bool,
    /// Whether the session is new to the hub, so that it joins its first groups and the event handler gets `connected`.
    pub is_new: bool,
}

/// How the connection has ended. Its MQTT session may outlive it.
#[derive(Debug, PartialEq, Eq)]
pub struct Exit {
    pub end: End,
    /// For the event handler, when the MQTT session ends.
    pub event: Event,
    /// Whether the MQTT session must end now, because it is not in its first groups.
    pub discard: bool,
}

/// A user event that waits for its answer.
struct Raised {
    topic: String,
    qos: QoS,
    packet_id: Option<PacketId>,
    correlation_data: Option<Bytes>,
}

pub struct MqttSession {
    terms: Terms,
    groups: Groups,
    throttle: Throttle,
    /// Whether the CONNACK and the event `connected` still wait for the first groups.
    is_starting: bool,
    /// The client's bytes that are not handled yet.
    input: BytesMut,
    /// The size of the allocation behind `input`, whose capacity leaves out the bytes that were handled.
    input_memory: usize,
    aliases: BTreeMap<u16, String>,
    /// Publishes that the worker has not answered.
    publishes: BTreeSet<PacketId>,
    raised: VecDeque<Raised>,
    /// User events of QoS 2 whose PUBREL has not come.
    unreleased: BTreeSet<PacketId>,
    /// PINGREQs of the session itself that the worker has not answered.
    own_pings: usize,
    /// The DISCONNECT that has ended the connection.
    last_packet: MqttEnd,
    /// See [`Exit::discard`].
    discard: bool,
}

impl MqttSession {
    /// `input` is what the client has sent behind its CONNECT.
    pub fn new(terms: Terms, input: BytesMut) -> Self {
        let (throttle, aliases, publishes, raised, unreleased, own_pings, last_packet, discard) = Default::default();
        let (groups, is_starting) = (Groups::new(GROUP_QOS), true);
        Self {
            terms,
            groups,
            throttle,
            is_starting,
            // The copy frees the bytes of the CONNECT.
            input: BytesMut::from(&input[..]),
            input_memory: input.len(),
            aliases,
            publishes,
            raised,
            unreleased,
            own_pings,
            last_packet,
            discard,
        }
    }

    /// Before [`MqttSession::start`], makes the worker's `subscriptions` (filters and options) agree with the groups, which
    /// the REST API may have changed meanwhile. A session that is new to the hub keeps its `first` groups, and the
    /// subscriptions that its roles allow.
    pub fn reconcile(&mut self, step: &mut Step<'_>, subscriptions: &[(Arc<str>, u64)], first: &[String]) {
        let first: BTreeSet<&str> = first.iter().map(String::as_str).collect();
        self.groups.reconcile(step, subscriptions, self.terms.is_new.then_some(&first));
    }

    /// Queues the CONNACK. A session that is new to the hub joins its `first` groups.
    pub fn start(&mut self, step: &mut Step<'_>, mut connack: Connack, first: &[String]) {
        if self.terms.is_new {
            self.groups.join(step, first, Asker::Start);
            // Messages that have waited in the session come before the SUBACK.
            let early = first.iter().filter(|group| self.terms.is_present && !step.profile.groups.contains_key(*group));
            step.effects.extend(early.map(|group| Effect::Group(group.clone(), Some(GROUP_QOS as u8))));
        }
        // The handler's properties may be such that no CONNACK can have them.
        if !self.say(step, Packet::Connack(Box::new(connack.clone()))) {
            connack.properties.user_properties.clear();
            self.say(step, Packet::Connack(Box::new(connack)));
        }
        self.uncork(step, false);
    }

    pub fn wants(&self) -> Wants {
        let has_room = self.groups.takes_requests() && self.publishes.len() < self.terms.max_publishes;
        let reads = has_room && !self.is_starting && !self.throttle.is_paused();
        let needs_bytes = matches!(split(&self.input, self.terms.settings.max_packet), Ok(None));
        Wants {
            frames: reads && needs_bytes,
            ahead: false,
            resume: reads && !needs_bytes,
            packets: PUBLISHES_AT_ONCE,
            orders: self.groups.takes_orders(),
            corked: self.is_starting,
            deadline: self.throttle.paused_until,
        }
    }

    pub fn handle(&mut self, step: &mut Step<'_>, input: Input) -> Option<Exit> {
        let end = self.on_input(step, input).err();
        self.uncork(step, end.is_some());
        let mut end = end?;
        let event = Event::disconnected(&end.reason, Some(&self.last_packet));
        if end.code == code::NORMAL {
            end.reason.clear();
        }
        Some(Exit { end, event, discard: self.discard })
    }

    /// Lets the client have its CONNACK once it is in its first groups, or when the connection `ends`.
    fn uncork(&mut self, step: &mut Step<'_>, ends: bool) {
        // The worker's answers may wait behind more messages than the driver buffers.
        if self.is_starting && (ends || !self.groups.is_changing() || step.to_client.len() >= BATCH_BYTES) {
            self.is_starting = false;
            step.effects.extend(self.terms.is_new.then(|| Effect::Event(Event::connected())));
        }
    }

    fn on_input(&mut self, step: &mut Step<'_>, input: Input) -> Result<(), End> {
        match input {
            Input::Frame(Message::Binary(bytes)) => {
                self.input.extend_from_slice(&bytes);
                self.input_memory = self.input_memory.max(self.input.capacity());
                self.count_input(step);
            }
            Input::Frame(_) => return Err(end(code::UNSUPPORTED, "offence", "MQTT is sent in binary frames")),
            Input::Memory(false) => return Err(self.dismiss(step, "broker", ReasonCode::QUOTA_EXCEEDED, NO_MEMORY)),
            Input::Resume => {
                self.read(step)?;
                self.free_input(step);
            }
            Input::Broken(Broken::Offence(code, why)) => return Err(end(code, "offence", why)),
            Input::Broken(_) => return Err(end(code::NORMAL, "lost", "the network connection was lost")),
            Input::Closed => return Err(end(code::NORMAL, "broker", "the node has ended the connection")),
            Input::Publishes(all) => publishes(&all).for_each(|(publish, bytes)| self.deliver(step, publish, bytes)),
            Input::Packet(packet) => return self.on_worker(step, packet),
            Input::Answer(answer) => self.on_answer(step, answer),
            Input::Join(order, groups) => self.groups.join(step, &groups, Asker::Order(order)),
            Input::Leave(order, groups) => self.groups.leave(step, groups, Asker::Order(order)),
            Input::Close(why) => return Err(self.dismiss(step, "closed", ReasonCode::ADMINISTRATIVE_ACTION, &why)),
            Input::Timeout => {
                // During the pause, the client's pings wait in the socket.
                self.ping(step);
                self.throttle.check(step);
            }
            Input::Memory(true) | Input::Attached | Input::Yield | Input::Overflow | Input::Undelivered(_) => {}
        }
        Ok(())
    }

    fn count_input(&self, step: &mut Step<'_>) {
        let aliases: usize = self.aliases.values().map(String::len).sum();
        step.effects.push(Effect::Buffer(self.input_memory + aliases));
    }

    /// Frees a large input buffer once all its packets are handled.
    fn free_input(&mut self, step: &mut Step<'_>) {
        if self.input.is_empty() && self.input_memory > KEPT_BYTES {
            self.input = BytesMut::new();
            self.input_memory = 0;
            self.count_input(step);
        }
    }

    /// Queues a packet for the client; `false` if the client cannot take it.
    fn say(&self, step: &mut Step<'_>, packet: Packet) -> bool {
        encode_within(packet, self.terms.version, self.terms.max_packet, step.to_client).is_ok()
    }

    /// Tells the worker that the client lives.
    fn ping(&mut self, step: &mut Step<'_>) {
        let _ = step.send(&Packet::Pingreq);
        self.own_pings += 1;
    }

    /// Ends the connection with a DISCONNECT, which MQTT 3.1.1 does not have.
    fn dismiss(&mut self, step: &mut Step<'_>, cause: &'static str, reason: ReasonCode, why: &str) -> End {
        let mut packet = Disconnect::new(reason);
        packet.properties.reason_string = Some(prefix(why, REASON_BYTES).replace('\0', ""));
        self.disconnect(step, cause, packet)
    }

    fn disconnect(&mut self, step: &mut Step<'_>, cause: &'static str, packet: Disconnect) -> End {
        let reason = packet.properties.reason_string.clone().unwrap_or_else(|| packet.reason.name().to_owned());
        let told = (packet.reason.value(), packet.properties.user_properties.clone());
        let is_told = self.terms.version == Version::V5 && self.say(step, Packet::Disconnect(packet));
        self.last_packet = MqttEnd { by_client: false, packet: is_told.then_some(told) };
        end(code::NORMAL, cause, reason)
    }

    fn on_worker(&mut self, step: &mut Step<'_>, mut packet: Packet) -> Result<(), End> {
        let answered = self.groups.on_answer(step, &packet);
        match (&mut packet, answered) {
            (
                Packet::Suback(Suback { packet_id, .. }) | Packet::Unsuback(Unsuback { packet_id, .. }),
                Some((Asker::Client(id), _)),
            ) => {
                *packet_id = id.and_then(|id| PacketId::new(id as u16)).unwrap_or(PacketId::MIN);
            }
            (_, Some((Asker::Start, Some(reason)))) => {
                self.discard = true;
                return Err(self.dismiss(step, "broker", ReasonCode::IMPLEMENTATION_SPECIFIC, &refusal(reason)));
            }
            (Packet::Suback(_) | Packet::Unsuback(_), _) => return Ok(()),
            (Packet::Disconnect(packet), _) => return Err(self.disconnect(step, "broker", packet.clone())),
            (Packet::Pingresp, _) if self.own_pings > 0 => {
                self.own_pings -= 1;
                return Ok(());
            }
            (Packet::Puback(ack) | Packet::Pubrec(ack), _) => {
                self.publishes.remove(&ack.packet_id);
                // Without a reason code, the answer would say that the message is published (R9).
                if ack.reason.is_error() && self.terms.version == Version::V311 {
                    let why = format!("a publish was refused: {}", ack.reason.name());
                    return Err(self.dismiss(step, "broker", ack.reason, &why));
                }
            }
            _ => {}
        }
        self.say(step, packet);
        Ok(())
    }

    /// Handles the client's next packet.
    fn read(&mut self, step: &mut Step<'_>) -> Result<(), End> {
        let frame = split(&self.input, self.terms.settings.max_packet);
        let Some(frame) = frame.map_err(|error| self.dismiss(step, "offence", error.reason, error.what))? else {
            return Ok(());
        };
        self.throttle.count(step, frame.total).map_err(|why| self.dismiss(step, "broker", why.reason, why.what))?;
        let bytes = self.input.split_to(frame.total);
        let packet = decode(Some(self.terms.version), Sender::Client, frame.first_byte, frame.body(&bytes));
        let sent = match packet.map_err(|error| self.dismiss(step, "offence", error.reason, error.what))? {
            Packet::Publish(publish) => return self.on_publish(step, publish),
            Packet::Subscribe(mut subscribe) => {
                let forbidden = subscribe.filters.iter_mut().filter(|it| !may_subscribe(step.profile, &it.filter));
                forbidden.for_each(|wanted| FORBIDDEN.clone_into(&mut wanted.filter));
                let asker = Asker::Client(Some(subscribe.packet_id.get().into()));
                self.groups.ask(step, Packet::Subscribe(subscribe), asker)
            }
            Packet::Unsubscribe(unsubscribe) => {
                let asker = Asker::Client(Some(unsubscribe.packet_id.get().into()));
                self.groups.ask(step, Packet::Unsubscribe(unsubscribe), asker)
            }
            Packet::Pubrel(ack) if self.unreleased.remove(&ack.packet_id) => {
                self.say(step, Packet::Pubcomp(Ack::new(ack.packet_id, ReasonCode::SUCCESS)));
                Ok(())
            }
            Packet::Disconnect(packet) => {
                let reason = packet.properties.reason_string.clone().unwrap_or_default();
                let told = Some((packet.reason.value(), packet.properties.user_properties.clone()));
                self.last_packet = MqttEnd { by_client: true, packet: told };
                let _ = step.send(&Packet::Disconnect(packet));
                return Err(end(code::NORMAL, "client", reason));
            }
            other => step.send(&other).map(drop),
        };
        sent.map_err(|why| self.dismiss(step, "offence", ReasonCode::PROTOCOL_ERROR, &why.to_string()))
    }

    fn on_publish(&mut self, step: &mut Step<'_>, mut publish: Box<Publish>) -> Result<(), End> {
        if let Some(alias) = publish.topic_alias.take() {
            if alias > self.terms.settings.topic_alias_maximum {
                let why = "the topic alias is too high";
                return Err(self.dismiss(step, "offence", ReasonCode::TOPIC_ALIAS_INVALID, why));
            }
            if !publish.topic.is_empty() {
                self.aliases.insert(alias, publish.topic.clone());
            }
            let known = self.aliases.get(&alias).cloned();
            publish.topic = known
                .ok_or_else(|| self.dismiss(step, "offence", ReasonCode::PROTOCOL_ERROR, "unknown topic alias"))?;
        }
        if let Some(name) = publish.topic.strip_prefix(EVENTS).filter(|name| is_event(name)) {
            self.raise(step, name.to_owned(), *publish);
            return Ok(());
        }
        if !may_publish(step.profile, &publish.topic) {
            FORBIDDEN.clone_into(&mut publish.topic);
        }
        let own = HubProperties { from: step.profile.user.as_deref(), ..HubProperties::default() };
        own.put(&mut publish.properties.user_properties);
        self.publishes.extend(publish.packet_id);
        let sent = step.send(&Packet::Publish(publish)).map(drop);
        sent.map_err(|why| self.dismiss(step, "offence", ReasonCode::PROTOCOL_ERROR, &why.to_string()))
    }

    /// Raises a user event. It is acknowledged when the handler has answered, or has failed to.
    fn raise(&mut self, step: &mut Step<'_>, name: String, publish: Publish) {
        let Publish { topic, qos, packet_id, properties, payload, .. } = publish;
        self.ping(step);
        if let Some(id) = packet_id.filter(|id| qos == QoS::ExactlyOnce && !self.unreleased.insert(*id)) {
            // It is repeated. If the first one waits, its PUBREC will do.
            if !self.raised.iter().any(|raised| raised.packet_id == packet_id) {
                self.say(step, acknowledgement(qos, id));
            }
            return;
        }
        let MessageProperties { content_type, user_properties, correlation_data, .. } = properties;
        step.effects.push(Effect::Event(Event::of_mqtt(name, content_type.as_deref(), user_properties, payload)));
        self.raised.push_back(Raised { topic, qos, packet_id, correlation_data });
    }

    fn on_answer(&mut self, step: &mut Step<'_>, answer: Result<Response, String>) {
        let Some(Raised { topic, qos, packet_id, correlation_data }) = self.raised.pop_front() else { return };
        if let Some(id) = packet_id {
            self.say(step, acknowledgement(qos, id));
        }
        let reply = |succeeded, status: u16, content_type: Option<&str>, mut user_properties: Vec<_>, payload| {
            user_properties.push(("azure-status-code".to_owned(), status.to_string()));
            HubProperties { to: step.profile.addressee(), ..HubProperties::default() }.put(&mut user_properties);
            let (content_type, correlation_data) = (content_type.map(str::to_owned), correlation_data.clone());
            let properties = MessageProperties { content_type, correlation_data, user_properties, ..<_>::default() };
            let topic = format!("{topic}/{}", if succeeded { "succeeded" } else { "failed" });
            addressed(Publish { topic, qos, properties, payload, ..Publish::default() }, self.terms.settings.max_packet)
        };
        let packet = answer.and_then(|answer| {
            let own =
                |(name, value): &(String, String)| Some((name.strip_prefix(MQTT_HEADER)?.to_owned(), value.clone()));
            let (content_type, properties) = (answer.header("content-type"), answer.headers.iter().filter_map(own));
            let made =
                reply(answer.is_success(), answer.status, content_type, properties.collect(), answer.body.clone());
            made.map_err(|problem| problem.message)
        });
        // One for each event of this client, so the worker's mailbox cannot grow faster than the handler answers.
        let packet = packet.or_else(|why| reply(false, 500, Some("text/plain"), Vec::new(), why.into()));
        step.effects.extend(packet.map(Effect::Address));
    }

    fn deliver(&self, step: &mut Step<'_>, publish: PublishRef<'_>, bytes: &[u8]) {
        let own = HubProperties::of(&publish);
        // What was decoded can be encoded.
        if self.terms.is_present && !may_receive(step.profile, publish.topic, own.to) {
            // The client answers the PUBREL that follows, whether it knows the message or not.
            let _ = publish.packet_id.map(|id| step.send(&acknowledgement(publish.qos, id)));
        } else if self.terms.version == Version::V311 {
            let (dup, qos, retain, topic) = (publish.dup, publish.qos, publish.retain, publish.topic);
            let head = PublishHead { dup, qos, retain, topic, packet_id: publish.packet_id, ..PublishHead::default() };
            let _ = encode_publish(step.to_client, Version::V311, &head, Forwardable::EMPTY, publish.payload);
        } else if own == HubProperties::default() {
            step.to_client.extend_from_slice(bytes);
        } else {
            let mut publish = Box::new(Publish::from(publish));
            HubProperties::default().put(&mut publish.properties.user_properties);
            let _ = encode(&Packet::Publish(publish), Version::V5, step.to_client);
        }
    }
}

fn acknowledgement(qos: QoS, id: PacketId) -> Packet {
    let ack = Ack::new(id, ReasonCode::SUCCESS);
    if qos == QoS::ExactlyOnce { Packet::Pubrec(ack) } else { Packet::Puback(ack) }
}
