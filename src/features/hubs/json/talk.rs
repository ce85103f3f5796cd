//! The task of a JSON connection or a simple one.

mod ending;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_broker::core::Settings;
use rookery_broker::mqtt::codec::{Ack, Packet, PacketId, QoS, ReasonCode, Sender, Version, decode_publish};
use rookery_webpubsub::data::{Checked, Data, Kind, Metadata, metadata_of};
use rookery_webpubsub::events::Event;
use rookery_webpubsub::json::{self, Failure, PONG, Request};
use rookery_webpubsub::names::{SERVER_MESSAGES, group_of, topic_of};
use rookery_webpubsub::reliable::{Done, RECOVERY, Unacknowledged};
use rookery_webpubsub::roles::Permission;
use tokio::sync::oneshot;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use self::ending::{End, end};
use super::Dialect;
use crate::features::hubs::handlers::{Answer, is_success};
use crate::features::hubs::link::{Asker, Link, News, Wants, next_id};
use crate::features::hubs::marks;
use crate::features::hubs::marks::Marks;
use crate::features::hubs::members::{Command, Legacy, Successor};
use crate::features::hubs::pipe::Raw;
use crate::features::hubs::socket::{Broken, FRAME_BYTES, Socket, WebSocket, code};

/// How long a new connection waits for its first groups and its socket.
const START: Duration = Duration::from_secs(15);
/// How long a reliable client may take to acknowledge when it has as many unacknowledged messages as it may. The SDKs
/// acknowledge once a second.
const FULL: Duration = Duration::from_secs(5);
/// How long a connection that is to move waits for the outcome of its requests.
const SETTLE: Duration = Duration::from_secs(1);
/// Most bytes of unacknowledged messages that move to another node. They must fit into one message between nodes.
const MOVED_BYTES: usize = 4 << 20;
/// Most publishes that wait for the worker's answer, unless the broker allows fewer.
const PUBLISHES: usize = 1024;
/// Most bytes of requests that are held to find a `sequenceAck` behind them; the last one may exceed it.
const HELD_BYTES: usize = 16 << 20;

pub(super) struct Talk {
    link: Link,
    dialect: Dialect,
    settings: Arc<Settings>,
    user: Option<String>,
    key: Option<u64>,
    /// Whether it has had a socket, and so its `connected` event.
    has_begun: bool,
    unacknowledged: Unacknowledged,
    /// Whether further messages wait until the client acknowledges.
    is_full: bool,
    /// Requests that came before their turn, the oldest first. While messages wait, the worker's answers wait behind them.
    held: VecDeque<Bytes>,
    held_bytes: usize,
    /// Whether there is room for more of them.
    may_hold: bool,
    done: Done,
    /// The `ackId`s of the requests that are being carried out.
    doing: BTreeSet<u64>,
    /// The `ackId`s of publishes, by packet identifier.
    publishes: BTreeMap<PacketId, Option<u64>>,
    last_publish: u16,
    /// The `ackId`s of user events, the oldest first.
    events: VecDeque<Option<u64>>,
    /// The node to which the connection moves waits here.
    successor: Option<oneshot::Sender<Legacy>>,
}

impl Talk {
    pub fn new(
        link: Link,
        dialect: Dialect,
        legacy: Legacy,
        settings: Arc<Settings>,
        socket: Option<WebSocket>,
    ) -> Self {
        let (user, Legacy { key, unacknowledged, done, .. }) = (link.seat.profile.lock().user.clone(), legacy);
        let mut talk = Self {
            link,
            dialect,
            settings,
            user,
            key,
            has_begun: socket.is_some(),
            unacknowledged,
            is_full: false,
            held: VecDeque::new(),
            held_bytes: 0,
            may_hold: true,
            done,
            doing: BTreeSet::new(),
            publishes: BTreeMap::new(),
            last_publish: 0,
            events: VecDeque::new(),
            successor: None,
        };
        match socket {
            Some(socket) => {
                talk.weigh();
                talk.attach(socket);
            }
            None => {
                talk.greet();
                talk.link.wait(Some(START));
            }
        }
        talk
    }

    pub async fn run(mut self) {
        let end = loop {
            let (frames, ahead) = (self.takes_requests(), self.is_full && self.may_hold && self.successor.is_none());
            let news = self.link.next(Wants { frames, ahead, packets: !self.is_full }).await;
            if let Err(end) = self.attend(news).and_then(|()| self.catch_up()) {
                break end;
            }
            if let Some(successor) = self.successor.take_if(|_| self.doing.is_empty()) {
                return Box::pin(self.hand_over(successor)).await;
            }
        };
        Box::pin(self.close(end)).await;
    }

    fn takes_requests(&self) -> bool {
        self.publishes.len() < PUBLISHES.min(self.settings.receive_maximum.into()) && self.successor.is_none()
    }

    /// Keeps a frame for later, unless it is an acknowledgement.
    fn hold(&mut self, frame: Message) -> Result<(), End> {
        if frame.to_text().is_ok_and(|text| matches!(json::read(text), Ok((Request::SequenceAck(_), _)))) {
            return self.on_frame(frame);
        }
        self.held_bytes += frame.len() + FRAME_BYTES;
        // The frame shares a buffer, which may be much larger.
        self.held.push_back(Bytes::copy_from_slice(&frame.into_data()));
        self.weigh();
        Ok(())
    }

    /// Carries out held requests, as far as there is room.
    fn catch_up(&mut self) -> Result<(), End> {
        while !self.held.is_empty() && self.takes_requests() && self.link.has_room() {
            let frame = self.held.pop_front().unwrap_or_default();
            self.held_bytes -= frame.len() + FRAME_BYTES;
            if self.held.is_empty() {
                self.held.shrink_to_fit();
            }
            self.weigh();
            self.on_frame(Message::Binary(frame))?;
        }
        Ok(())
    }

    fn attend(&mut self, news: News) -> Result<(), End> {
        match news {
            News::Frame(frame) if self.is_full || !self.held.is_empty() => return self.hold(frame),
            News::Frame(frame) => return self.on_frame(frame),
            News::Publish(raw) => self.on_publish(&raw),
            News::Answer(answer) => return self.on_answer(answer),
            News::Changed(ack, Packet::Suback(answer)) => self.finish(ack, outcome(answer.reasons.first())),
            News::Changed(ack, _) => self.finish(ack, Ok(())),
            News::Packet(Packet::Puback(answer)) => {
                let ack = self.publishes.remove(&answer.packet_id).flatten();
                self.finish(ack, outcome(Some(&answer.reason)));
            }
            News::Packet(Packet::Disconnect(packet)) => {
                let stops = [ReasonCode::SERVER_SHUTTING_DOWN, ReasonCode::USE_ANOTHER_SERVER].contains(&packet.reason);
                let reason = packet.properties.reason_string.unwrap_or_else(|| packet.reason.name().to_owned());
                return Err(end(if stops { code::GOING_AWAY } else { code::POLICY }, "broker", reason));
            }
            News::Closed => return Err(end(code::GOING_AWAY, "broker", "the node has ended the connection")),
            News::Broken(Broken::Left) => return Err(end(code::NORMAL, "client", "")),
            News::Broken(Broken::Offence(code, why)) => return Err(end(code, "offence", why)),
            News::Broken(Broken::Lost) if self.is_reliable() => {
                self.link.socket = Socket::default();
                self.watch();
            }
            News::Broken(Broken::Lost) => return Err(end(code::NORMAL, "lost", "the network connection was lost")),
            News::Command(Command::Close(reason, reply)) => {
                return Err(End { reply: Some(reply), ..end(code::NORMAL, "closed", reason) });
            }
            News::Command(Command::Attach(socket)) => self.attach(*socket),
            News::Command(Command::Yield(Successor::Recovers, _)) if self.unacknowledged.bytes() > MOVED_BYTES => {
                return Err(end(code::POLICY, "full", "too many messages are unacknowledged to move to another node"));
            }
            News::Command(Command::Yield(Successor::Recovers, successor)) if self.is_reliable() => {
                self.successor = Some(successor);
                self.link.wait(Some(SETTLE));
            }
            // The other node would carry out a request again whose outcome is open. The client tries once more.
            News::Late if self.successor.is_some() => {
                self.successor = None;
                self.watch();
            }
            News::Late if self.is_full => {
                return Err(end(code::POLICY, "full", "the client has too many unacknowledged messages"));
            }
            News::Late => return Err(end(code::POLICY, "lost", "the client has not come back in time")),
            News::Command(_) | News::Packet(_) | News::Progress => {}
        }
        Ok(())
    }

    fn is_reliable(&self) -> bool {
        matches!(self.dialect, Dialect::Reliable(_))
    }

    fn is_json(&self) -> bool {
        self.is_reliable() || self.dialect == Dialect::Json
    }

    /// Sets the time after which the connection ends if nothing changes.
    fn watch(&mut self) {
        if self.successor.is_none() {
            let away = (!self.link.socket.is_attached()).then_some(RECOVERY);
            self.link.wait(self.is_full.then_some(FULL).or(away));
        }
    }

    /// The unacknowledged messages or the held requests have changed.
    fn weigh(&mut self) {
        let fits = self.link.seat.kept.set(self.unacknowledged.bytes() + self.held_bytes);
        self.may_hold = fits && self.held_bytes < HELD_BYTES;
        let is_full = !fits || self.unacknowledged.is_full();
        if is_full != std::mem::replace(&mut self.is_full, is_full) {
            self.watch();
        }
    }

    /// Queues a frame of JSON. A client that is away misses it.
    fn say(&mut self, frame: impl Into<Utf8Bytes>) {
        if self.link.socket.is_attached() || !self.has_begun {
            self.link.socket.push(Message::Text(frame.into()));
        }
    }

    fn greet(&mut self) {
        let token = if let Dialect::Reliable(token) = &self.dialect { Some(token.as_str()) } else { None };
        if self.is_json() {
            self.say(json::connected(&self.link.seat.id, self.user.as_deref(), token));
        }
    }

    fn attach(&mut self, socket: WebSocket) {
        if self.has_begun {
            self.link.socket = Socket::new(socket);
            self.greet();
            let frames = self.unacknowledged.frames().filter_map(|frame| Utf8Bytes::try_from(frame.clone()).ok());
            frames.for_each(|frame| self.link.socket.push(Message::Text(frame)));
        } else {
            self.link.socket.attach(socket);
            self.link.events.push(Event::connected());
            self.has_begun = true;
        }
        self.watch();
    }

    fn on_frame(&mut self, frame: Message) -> Result<(), End> {
        if !self.is_json() {
            let kind = if frame.is_text() { Kind::Text } else { Kind::Binary };
            return self.on_simple(Data { kind, bytes: frame.into_data(), metadata: Metadata::new() });
        }
        let text = frame.into_text().map_err(|_| end(code::UNSUPPORTED, "offence", "the frame is not UTF-8"))?;
        let (request, ack) = json::read(&text).map_err(|why| end(code::INVALID, "offence", why))?;
        let needs = match &request {
            Request::Ping => {
                self.say(PONG);
                return Ok(());
            }
            Request::SequenceAck(sequence) => {
                self.unacknowledged.acknowledge(*sequence);
                self.weigh();
                return Ok(());
            }
            Request::JoinGroup(group) | Request::LeaveGroup(group) => Some((Permission::JoinLeaveGroup, group)),
            Request::SendToGroup { group, .. } => Some((Permission::SendToGroup, group)),
            Request::Event { .. } => None,
        };
        if let Some(id) = ack {
            if self.done.has(id) {
                self.say(json::ack(id, Err((Failure::Duplicate, "a request with this ackId was carried out already"))));
                return Ok(());
            }
            // The answer to the first request is the answer to this one too.
            if !self.doing.insert(id) {
                return Ok(());
            }
        }
        if let Some((permission, _)) = needs.filter(|(permission, group)| !self.may(*permission, group)) {
            let why = format!("the connection does not have the permission {} for this group", permission.name());
            self.finish(ack, Err((Failure::Forbidden, why)));
            return Ok(());
        }
        match request {
            Request::JoinGroup(group) => self.link.join(vec![group], Asker::Client(ack)),
            Request::LeaveGroup(group) => self.link.leave(Some(vec![group]), Asker::Client(ack)),
            Request::SendToGroup { group, data, no_echo, ttl } => {
                if let Err(why) = self.publish(&group, data, no_echo, ttl, ack) {
                    self.finish(ack, Err((Failure::InternalServerError, why)));
                }
            }
            Request::Event { name, data } => self.raise(name, data, ack),
            Request::Ping | Request::SequenceAck(_) => {}
        }
        Ok(())
    }

    fn on_simple(&mut self, data: Data) -> Result<(), End> {
        let Dialect::ToGroup { group, no_echo } = self.dialect.clone() else {
            self.raise("message".to_owned(), data, None);
            return Ok(());
        };
        if !self.may(Permission::SendToGroup, &group) {
            return Err(end(code::POLICY, "offence", "the connection does not have the permission sendToGroup"));
        }
        self.publish(&group, data, no_echo, None, None).map_err(|why| end(code::TOO_LARGE, "offence", why))
    }

    fn may(&self, permission: Permission, group: &str) -> bool {
        self.link.seat.profile.lock().may(permission, Some(group))
    }

    fn raise(&mut self, name: String, data: Data, ack: Option<u64>) {
        self.events.push_back(ack);
        self.link.events.push(Event::user(name, data));
    }

    fn publish(
        &mut self,
        group: &str,
        data: Data,
        no_echo: bool,
        ttl: Option<u32>,
        ack: Option<u64>,
    ) -> Result<(), String> {
        let marks =
            Marks { from: self.user.as_deref(), not_to: no_echo.then_some(&self.link.seat.id), ..Marks::default() };
        let qos = self.settings.qos().min(QoS::AtLeastOnce);
        let mut publish = marks::publish(&topic_of(group), data, ttl, marks, qos);
        let id =
            (qos != QoS::AtMostOnce).then(|| next_id(&mut self.last_publish, |id| self.publishes.contains_key(&id)));
        publish.packet_id = id;
        let size = self.link.pipe.send(&Packet::Publish(Box::new(publish))).map_err(|why| why.to_string())?;
        if size > self.settings.max_packet {
            self.link.pipe.unsend(size);
            return Err(format!("the message is larger than the broker allows: {} bytes", self.settings.max_packet));
        }
        match id {
            Some(id) => _ = self.publishes.insert(id, ack),
            None => self.finish(ack, Ok(())),
        }
        Ok(())
    }

    /// Answers a request. After a failure, the client may use its `ackId` again.
    fn finish(&mut self, ack: Option<u64>, outcome: Result<(), (Failure, String)>) {
        let Some(id) = ack else { return };
        self.doing.remove(&id);
        if outcome.is_ok() {
            self.done.add(id);
        }
        self.say(json::ack(id, outcome.as_ref().map(|_| ()).map_err(|(name, why)| (*name, why.as_str()))));
    }

    fn on_answer(&mut self, answer: Answer) -> Result<(), End> {
        let ack = self.events.pop_front().flatten();
        let why = match answer {
            Ok(answer) if is_success(&answer) => {
                let metadata = metadata_of(answer.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
                let metadata = serde_json::to_string(&metadata).ok().filter(|_| !metadata.is_empty());
                if !answer.body.is_empty() {
                    let data = Checked::new(answer.header("content-type"), &answer.body);
                    self.deliver(json::Message { from: None, data, metadata: metadata.as_deref() });
                }
                self.finish(ack, Ok(()));
                return Ok(());
            }
            Ok(answer) => format!("the event handler has answered with status {}", answer.status),
            Err(failure) => failure.for_client(),
        };
        if !self.is_json() {
            return Err(end(code::FAILURE, "handler", why));
        }
        self.finish(ack, Err((Failure::InternalServerError, why)));
        Ok(())
    }

    fn on_publish(&mut self, raw: &Raw) {
        let Ok(publish) = decode_publish(Version::V5, Sender::Server, raw.frame.first_byte, raw.body()) else { return };
        if let Some(id) = publish.packet_id {
            // From now on, this task keeps the message. An acknowledgement can always be encoded.
            let _ = self.link.pipe.send(&Packet::Puback(Ack::new(id, ReasonCode::SUCCESS)));
        }
        let (marks, group) = (Marks::of(&publish), group_of(publish.topic));
        if marks.not_to != Some(&self.link.seat.id) {
            let from = (publish.topic != SERVER_MESSAGES).then_some((&*group, marks.from));
            let data = Checked::new(publish.properties.content_type, publish.payload);
            self.deliver(json::Message { from, data, metadata: marks.metadata });
        }
    }

    fn deliver(&mut self, message: json::Message<'_>) {
        match (&self.dialect, message.data) {
            (Dialect::Json, _) => self.say(message.write(None)),
            (Dialect::Reliable(_), _) => {
                let frame = Utf8Bytes::from(message.write(Some(self.unacknowledged.next_sequence())));
                self.unacknowledged.push(frame.clone().into());
                self.say(frame);
                self.weigh();
            }
            (_, Checked::Json(text) | Checked::Text(text)) => self.say(text),
            (_, Checked::Binary(bytes) | Checked::Protobuf(bytes)) => {
                self.link.socket.push(Message::Binary(Bytes::copy_from_slice(bytes)));
            }
        }
    }
}

/// What the worker's reason code means for a request.
fn outcome(reason: Option<&ReasonCode>) -> Result<(), (Failure, String)> {
    match reason.copied().filter(|reason| reason.is_error()) {
        None => Ok(()),
        Some(ReasonCode::NOT_AUTHORIZED) => {
            Err((Failure::Forbidden, "the broker's hook has dropped the message".into()))
        }
        Some(reason) => Err((Failure::InternalServerError, format!("the broker has refused it: {}", reason.name()))),
    }
}
