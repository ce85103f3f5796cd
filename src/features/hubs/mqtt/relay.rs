//! The task of an MQTT connection: passes packets between the client and its worker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::{Bytes, BytesMut};
use rookery_broker::Mail;
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::{
    Ack, Disconnect, Forwardable, MessageProperties, Packet, PacketId, Publish, PublishHead, QoS, ReasonCode, Sender,
    Suback, Unsuback, Version, decode, decode_publish, encode, encode_publish, encode_within, split,
};
use rookery_webpubsub::events::{Event, MQTT_HEADER, MqttEnd};
use rookery_webpubsub::names::{EVENTS, is_event};
use rookery_webpubsub::roles::Permission;
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::Message;

use super::away::{Away, Fate};
use super::{Admission, may_publish, may_subscribe};
use crate::features::hubs::handlers::{Answer, is_success};
use crate::features::hubs::link::{Asker, Link, News, Wants, group_in};
use crate::features::hubs::marks::Marks;
use crate::features::hubs::members::Command;
use crate::features::hubs::pipe::Raw;
use crate::features::hubs::records::{Counter, cut};
use crate::features::hubs::rest::packet;
use crate::features::hubs::socket::{Broken, NO_MEMORY, Socket, code};

/// Replaces a topic or a filter that the roles do not allow. No client may use it, so the worker refuses the packet as it
/// refuses those of other clients, and its answers keep their order.
const FORBIDDEN: &str = "$forbidden";
/// Longest reason of the REST API in a DISCONNECT, bytes.
const REASON_BYTES: usize = 1024;

/// Why the connection ends.
struct End {
    /// The label of the counter.
    cause: &'static str,
    reason: String,
    mqtt: MqttEnd,
    code: u16,
}

impl End {
    fn silent(cause: &'static str, reason: &str, code: u16) -> Self {
        Self { cause, reason: reason.to_owned(), mqtt: MqttEnd::default(), code }
    }
}

/// A user event that waits for its answer.
struct Raised {
    topic: String,
    qos: QoS,
    packet_id: Option<PacketId>,
    correlation_data: Option<Bytes>,
}

pub(super) struct Relay {
    link: Link,
    by: Admitted,
    version: Version,
    user: Option<String>,
    /// The largest packet that the client takes.
    most: usize,
    expiry: u32,
    fate: Fate,
    /// The client's socket, until the connection is in its first groups. The CONNACK waits for that.
    held: Option<Socket>,
    joined: oneshot::Receiver<Result<(), String>>,
    /// Whether the event handler gets `connected`. Like the CONNACK, that event waits for the first groups.
    is_new: bool,
    input: BytesMut,
    /// Whether the session may have messages for which the client has no permission.
    is_continued: bool,
    aliases: BTreeMap<u16, String>,
    /// Publishes that the worker has not answered, and how many there may be.
    publishes: (BTreeSet<PacketId>, usize),
    raised: VecDeque<Raised>,
    /// User events of QoS 2 whose PUBREL has not come.
    unreleased: BTreeSet<PacketId>,
    /// PINGREQs of this task, which tell the worker that the client lives.
    own_pings: usize,
}

impl Relay {
    pub(super) fn new(admission: Admission, socket: Socket, input: BytesMut) -> Box<Self> {
        let Admission { link, by, version, connack, most, expiry, publishes, joined, is_new } = admission;
        let user = link.seat.profile.lock().user.clone();
        let mut relay = Box::new(Self {
            link,
            by,
            version,
            user,
            most,
            expiry,
            fate: Fate::Open,
            held: Some(socket),
            joined,
            is_new,
            input,
            is_continued: connack.session_present,
            aliases: BTreeMap::new(),
            publishes: (BTreeSet::new(), publishes),
            raised: VecDeque::new(),
            unreleased: BTreeSet::new(),
            own_pings: 0,
        });
        let mut plain = Box::new(connack.clone());
        plain.properties.user_properties.clear();
        // The handler's properties may be such that no CONNACK can have them.
        let _ = relay.say(Packet::Connack(Box::new(connack))) || relay.say(Packet::Connack(plain));
        relay
    }

    pub async fn run(mut self: Box<Self>) {
        let end = loop {
            // The worker's answers may wait behind more messages than are taken without a socket.
            if !self.link.is_changing() || self.link.is_backed_up() {
                self.release();
            }
            if let Ok(Err(why)) = self.joined.try_recv() {
                self.fate = Fate::Closed(None);
                break self.dismiss("broker", ReasonCode::IMPLEMENTATION_SPECIFIC, &why);
            }
            let frames = match self.read() {
                Ok(needs_more) => needs_more,
                Err(end) => break end,
            };
            let news = self.link.next(Wants { frames, ahead: false, packets: true }).await;
            if let Err(end) = self.attend(news) {
                break end;
            }
        };
        self.release();
        let (Self { link, expiry, fate, .. }, End { cause, reason, mqtt, code }) = (*self, end);
        let Link { seat, pipe, socket, events, .. } = link;
        seat.hubs.records.count(Counter::Ended, cause);
        let reason_of_close = if code == code::NORMAL { String::new() } else { reason.clone() };
        let close = Box::pin(async move { socket.close(code, &reason_of_close).await });
        let away = Away { seat, events, fate, last_event: Event::disconnected(&reason, Some(&mqtt)) };
        tokio::join!(close, away.run(pipe, expiry));
    }

    /// Lets the client have its CONNACK, and all that follows. Tells the event handler of a new session.
    fn release(&mut self) {
        if let Some(mut socket) = self.held.take() {
            socket.packets = std::mem::take(&mut self.link.socket.packets);
            self.link.socket = socket;
            if self.is_new {
                self.link.events.push(Event::connected());
            }
        }
    }

    /// Queues a packet for the client; `false` if it cannot have it.
    fn say(&mut self, packet: Packet) -> bool {
        encode_within(packet, self.version, self.most, &mut self.link.socket.packets).is_ok()
    }

    /// Ends the connection with a DISCONNECT, which MQTT 3.1.1 does not have.
    fn dismiss(&mut self, cause: &'static str, reason: ReasonCode, why: &str) -> End {
        let mut packet = Disconnect::new(reason);
        packet.properties.reason_string = Some(cut(why, REASON_BYTES).replace('\0', ""));
        self.disconnect(cause, packet)
    }

    fn disconnect(&mut self, cause: &'static str, packet: Disconnect) -> End {
        let reason = packet.properties.reason_string.clone().unwrap_or_else(|| packet.reason.name().to_owned());
        let told = (packet.reason.value(), packet.properties.user_properties.clone());
        let is_told = self.version == Version::V5 && self.say(Packet::Disconnect(packet));
        End { cause, reason, mqtt: MqttEnd { by_client: false, packet: is_told.then_some(told) }, code: code::NORMAL }
    }

    fn attend(&mut self, news: News) -> Result<(), End> {
        match news {
            News::Frame(Message::Binary(bytes)) => {
                self.input.extend_from_slice(&bytes);
                let held = self.input.capacity() + self.aliases.values().map(String::len).sum::<usize>();
                if self.link.socket.hold_input(held).is_err() {
                    return Err(self.dismiss("broker", ReasonCode::QUOTA_EXCEEDED, NO_MEMORY));
                }
            }
            News::Frame(_) => return Err(End::silent("offence", "MQTT is sent in binary frames", code::UNSUPPORTED)),
            News::Broken(Broken::Offence(code, why)) => return Err(End::silent("offence", why, code)),
            News::Broken(_) => return Err(End::silent("lost", "the network connection was lost", code::NORMAL)),
            News::Closed => return Err(End::silent("broker", "the node has ended the connection", code::NORMAL)),
            News::Publish(raw) => self.deliver(&raw),
            News::Changed(id, answer) => {
                let packet_id = id.and_then(|id| PacketId::new(id as u16)).unwrap_or(PacketId::MIN);
                self.say(match answer {
                    Packet::Suback(answer) => Packet::Suback(Suback { packet_id, ..answer }),
                    Packet::Unsuback(answer) => Packet::Unsuback(Unsuback { packet_id, ..answer }),
                    other => other,
                });
            }
            News::Packet(Packet::Disconnect(packet)) => return Err(self.disconnect("broker", packet)),
            News::Packet(Packet::Pingresp) if self.own_pings > 0 => self.own_pings -= 1,
            News::Packet(packet) => {
                if let Packet::Puback(ack) | Packet::Pubrec(ack) = &packet {
                    self.publishes.0.remove(&ack.packet_id);
                    // Without a reason code, the answer would say that the message is published (R9).
                    if ack.reason.is_error() && self.version == Version::V311 {
                        let why = format!("a publish was refused: {}", ack.reason.name());
                        return Err(self.dismiss("broker", ack.reason, &why));
                    }
                }
                self.say(packet);
            }
            News::Answer(answer) => self.on_answer(answer),
            News::Command(Command::Close(why, reply)) => {
                self.fate = Fate::Closed(Some(reply));
                return Err(self.dismiss("closed", ReasonCode::ADMINISTRATIVE_ACTION, &why));
            }
            // The worker ends this connection too, and tells the client why.
            News::Command(Command::Yield(successor, reply)) => self.fate = Fate::of(&self.link.seat, &successor, reply),
            News::Command(_) | News::Late | News::Progress => {}
        }
        Ok(())
    }

    /// Passes on the client's packets, as far as there is room. Returns whether the next frame is needed.
    fn read(&mut self) -> Result<bool, End> {
        while self.held.is_none() && self.link.has_room() && self.publishes.0.len() < self.publishes.1 {
            let frame = match split(&self.input, self.by.settings.max_packet) {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(true),
                Err(error) => return Err(self.dismiss("offence", error.reason, error.what)),
            };
            let bytes = self.input.split_to(frame.total);
            let packet = decode(Some(self.version), Sender::Client, frame.first_byte, frame.body(&bytes));
            let packet = packet.map_err(|error| self.dismiss("offence", error.reason, error.what))?;
            self.on_packet(packet)?;
        }
        Ok(false)
    }

    fn on_packet(&mut self, packet: Packet) -> Result<(), End> {
        let sent = match packet {
            Packet::Publish(publish) => return self.on_publish(publish),
            Packet::Subscribe(mut subscribe) => {
                let profile = self.link.seat.profile.lock();
                let forbidden = subscribe.filters.iter_mut().filter(|wanted| !may_subscribe(&profile, &wanted.filter));
                forbidden.for_each(|wanted| FORBIDDEN.clone_into(&mut wanted.filter));
                drop(profile);
                let asker = Asker::Client(Some(subscribe.packet_id.get().into()));
                self.link.ask(Packet::Subscribe(subscribe), asker)
            }
            Packet::Unsubscribe(unsubscribe) => {
                let asker = Asker::Client(Some(unsubscribe.packet_id.get().into()));
                self.link.ask(Packet::Unsubscribe(unsubscribe), asker)
            }
            Packet::Pubrel(ack) if self.unreleased.remove(&ack.packet_id) => {
                self.say(Packet::Pubcomp(Ack::new(ack.packet_id, ReasonCode::SUCCESS)));
                Ok(())
            }
            Packet::Disconnect(packet) => {
                if let Some(wanted) = packet.properties.session_expiry.filter(|_| self.expiry > 0) {
                    self.expiry = self.by.settings.session_expiry(wanted);
                }
                let reason = packet.properties.reason_string.clone().unwrap_or_default();
                let told = Some((packet.reason.value(), packet.properties.user_properties.clone()));
                let _ = self.link.pipe.send(&Packet::Disconnect(packet));
                let mqtt = MqttEnd { by_client: true, packet: told };
                return Err(End { cause: "client", reason, mqtt, code: code::NORMAL });
            }
            other => self.link.pipe.send(&other).map(drop),
        };
        sent.map_err(|why| self.dismiss("offence", ReasonCode::PROTOCOL_ERROR, &why.to_string()))
    }

    fn on_publish(&mut self, mut publish: Box<Publish>) -> Result<(), End> {
        if let Some(alias) = publish.topic_alias.take() {
            if alias > self.by.settings.topic_alias_maximum {
                return Err(self.dismiss("offence", ReasonCode::TOPIC_ALIAS_INVALID, "the topic alias is too high"));
            }
            if !publish.topic.is_empty() {
                self.aliases.insert(alias, publish.topic.clone());
            }
            let unknown =
                |relay: &mut Self| relay.dismiss("offence", ReasonCode::PROTOCOL_ERROR, "unknown topic alias");
            publish.topic = self.aliases.get(&alias).cloned().ok_or_else(|| unknown(self))?;
        }
        if let Some(name) = publish.topic.strip_prefix(EVENTS).filter(|name| is_event(name)) {
            self.raise(name.to_owned(), *publish);
            return Ok(());
        }
        if !may_publish(&self.link.seat.profile.lock(), &publish.topic) {
            FORBIDDEN.clone_into(&mut publish.topic);
        }
        Marks { from: self.user.as_deref(), ..Marks::default() }.put(&mut publish.properties.user_properties);
        self.publishes.0.extend(publish.packet_id);
        let sent = self.link.pipe.send(&Packet::Publish(publish)).map(drop);
        sent.map_err(|why| self.dismiss("offence", ReasonCode::PROTOCOL_ERROR, &why.to_string()))
    }

    /// Queues a user event. It is acknowledged when the handler has answered, or has failed to.
    fn raise(&mut self, name: String, publish: Publish) {
        let Publish { topic, qos, packet_id, properties, payload, .. } = publish;
        self.link.pipe.send_bytes(&[0xc0, 0]);
        self.own_pings += 1;
        if let Some(id) = packet_id.filter(|id| qos == QoS::ExactlyOnce && !self.unreleased.insert(*id)) {
            // It is repeated. If the first one waits, its PUBREC will do.
            if !self.raised.iter().any(|raised| raised.packet_id == packet_id) {
                self.say(Packet::Pubrec(Ack::new(id, ReasonCode::SUCCESS)));
            }
            return;
        }
        let MessageProperties { content_type, user_properties, correlation_data, .. } = properties;
        self.link.events.push(Event::of_mqtt(name, content_type.as_deref(), user_properties, payload));
        self.raised.push_back(Raised { topic, qos, packet_id, correlation_data });
    }

    fn on_answer(&mut self, answer: Answer) {
        let Some(Raised { topic, qos, packet_id, correlation_data }) = self.raised.pop_front() else { return };
        if let Some(ack) = packet_id.map(|id| Ack::new(id, ReasonCode::SUCCESS)) {
            self.say(if qos == QoS::ExactlyOnce { Packet::Pubrec(ack) } else { Packet::Puback(ack) });
        }
        let reply = |succeeded, status: u16, content_type: Option<&str>, mut user_properties: Vec<_>, payload| {
            user_properties.push(("azure-status-code".to_owned(), status.to_string()));
            Marks { to: self.link.seat.profile.lock().addressee(), ..Marks::default() }.put(&mut user_properties);
            let (content_type, correlation_data) = (content_type.map(str::to_owned), correlation_data.clone());
            let properties = MessageProperties { content_type, correlation_data, user_properties, ..<_>::default() };
            let topic = format!("{topic}/{}", if succeeded { "succeeded" } else { "failed" });
            packet(Publish { topic, qos, properties, payload, ..Publish::default() }, self.by.settings.max_packet)
        };
        let failed = |why: String| reply(false, 500, Some("text/plain"), Vec::new(), why.into());
        let packet = answer.map_err(|failure| failure.for_client()).and_then(|answer| {
            let own =
                |(name, value): &(String, String)| Some((name.strip_prefix(MQTT_HEADER)?.to_owned(), value.clone()));
            let (content_type, properties) = (answer.header("content-type"), answer.headers.iter().filter_map(own));
            let made =
                reply(is_success(&answer), answer.status, content_type, properties.collect(), answer.body.clone());
            made.map_err(|problem| problem.message)
        });
        if let Ok(packet) = packet.or_else(failed) {
            // One for each event of this client, so the mailbox cannot grow faster than the handler answers.
            let (broker, to) = (self.by.broker, vec![(self.by.client.clone(), qos)]);
            self.link.seat.worker.post(Mail::Address { broker, to, packet });
        }
    }

    fn deliver(&mut self, raw: &Raw) {
        let Ok(publish) = decode_publish(Version::V5, Sender::Server, raw.frame.first_byte, raw.body()) else { return };
        let marks = Marks::of(&publish);
        if self.is_continued && !self.may_receive(publish.topic, marks) {
            // The client answers the PUBREL that follows, whether it knows the message or not.
            if let Some(ack) = publish.packet_id.map(|id| Ack::new(id, ReasonCode::SUCCESS)) {
                let is_once = publish.qos == QoS::ExactlyOnce;
                let _ = self.link.pipe.send(&if is_once { Packet::Pubrec(ack) } else { Packet::Puback(ack) });
            }
            return;
        }
        // What was decoded can be encoded.
        let out = &mut self.link.socket.packets;
        if self.version == Version::V311 {
            let (dup, qos, retain, topic) = (publish.dup, publish.qos, publish.retain, publish.topic);
            let head = PublishHead { dup, qos, retain, topic, packet_id: publish.packet_id, ..PublishHead::default() };
            let _ = encode_publish(out, Version::V311, &head, Forwardable::EMPTY, publish.payload);
        } else if marks == Marks::default() {
            out.extend_from_slice(&raw.bytes);
        } else {
            let mut publish = Box::new(Publish::from(publish));
            Marks::default().put(&mut publish.properties.user_properties);
            let _ = encode(&Packet::Publish(publish), Version::V5, out);
        }
    }

    fn may_receive(&self, topic: &str, marks: Marks<'_>) -> bool {
        let profile = self.link.seat.profile.lock();
        let may_read =
            |group: &str| profile.groups.contains_key(group) || profile.may(Permission::JoinLeaveGroup, Some(group));
        (marks.to.is_none() || marks.to == profile.addressee()) && group_in(topic).is_none_or(|group| may_read(&group))
    }
}
