//! The session of a JSON client or a simple one: its sockets, its deadlines, and the messages for it. `requests` handles
//! what the client sends.

mod encoding;
mod invocations;
mod queue;
mod requests;
mod streams;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::ids::ClientId;
use rookery_broker::mqtt::codec::{Disconnect, Packet, PacketId, PublishRef, QoS, ReasonCode};
use rookery_broker::mqtt::session::Settings;
use rookery_webpubsub::data::Checked;
use rookery_webpubsub::events::Event;
use rookery_webpubsub::frames::{Encoding, Reply};
use rookery_webpubsub::json;
use rookery_webpubsub::names::{SERVER_MESSAGES, group_of};
use rookery_webpubsub::reliable::{Done, OVERFLOWED, RECOVERY, Unacknowledged};
use rookery_webpubsub::streams::Position;
use tokio_tungstenite::tungstenite::Message;

use self::invocations::Waiter;
use self::queue::{Queue, confirm};
use self::requests::outcome;
use self::streams::Streams;
use super::groups::{Asker, Groups};
use super::{Broken, Effect, End, Input, KEPT_EFFECTS, Step, Throttle, Wants, code, end, publishes};
use crate::properties::HubProperties;

/// How long a new connection waits for its first groups and its socket.
const START: Duration = Duration::from_secs(15);
/// How long a reliable client may take to acknowledge when it has as many unacknowledged messages as it may. The SDKs
/// acknowledge once a second.
const FULL: Duration = Duration::from_secs(5);
/// How long a connection that is to move waits for the outcome of its requests.
const SETTLE: Duration = Duration::from_secs(1);
/// Most publishes that wait for the worker's answer, unless the broker allows fewer.
const PUBLISHES: usize = 1024;
/// Most bytes of requests that are held to find a `sequenceAck` behind them; the last one may exceed it.
const HELD_BYTES: usize = 16 << 20;
/// The reason in `disconnected` if a reliable connection is not recovered.
pub const NOT_BACK: &str = "the client has not come back in time";

/// How a client that is no MQTT client speaks. `Json` and `Reliable` exist in each [`Encoding`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    #[default]
    Json,
    /// With the token for its recovery.
    Reliable(String),
    /// Each frame is the user event `message`.
    Simple,
    /// Each frame goes to the group.
    ToGroup { group: String, no_echo: bool },
}

impl Dialect {
    /// The highest QoS of the messages that the client gets.
    pub fn qos(&self) -> QoS {
        if matches!(self, Self::Reliable(_)) { QoS::AtLeastOnce } else { QoS::AtMostOnce }
    }
}

/// How the session ends on this node.
#[derive(Debug, PartialEq, Eq)]
pub enum Exit {
    Closed(End),
    /// This node cannot go on, but the stored session waits for its client.
    Interrupted(End, Done),
    /// Another node continues it. Unacknowledged messages come again there.
    Moved(Done),
}

#[derive(Default)]
pub struct JsonSession {
    id: ClientId,
    dialect: Dialect,
    encoding: Encoding,
    settings: Arc<Settings>,
    groups: Groups,
    throttle: Throttle,
    /// Whether it has had a socket, and so its `connected` event.
    has_begun: bool,
    is_attached: bool,
    /// Whether it waits for the outcome of its requests, to move to another node.
    is_moving: bool,
    /// When it stops waiting: for the outcome of its requests, for an acknowledgement, or for a socket.
    deadline: Option<Moment>,
    unacknowledged: Unacknowledged,
    /// Set if the session is stored.
    queue: Option<Box<Queue>>,
    lacks_memory: bool,
    /// Requests that came before their turn, the oldest first. While messages wait, the worker's answers wait behind them.
    held: VecDeque<Bytes>,
    held_bytes: usize,
    done: Done,
    /// The `ackId`s of the requests that are being carried out.
    doing: BTreeSet<u64>,
    /// The `ackId`s of publishes, by packet identifier.
    publishes: BTreeMap<PacketId, Option<u64>>,
    last_publish: u16,
    /// What waits for the answers to user events, the oldest first.
    events: VecDeque<Waiter>,
    streams: Streams,
}

impl JsonSession {
    /// Starts a new connection, whose socket comes later. With the state from [`Exit::Moved`], recovers one that has a
    /// socket.
    pub fn start(
        step: &mut Step<'_>,
        (id, dialect, encoding, settings): (ClientId, Dialect, Encoding, Arc<Settings>),
        moved: Option<Done>,
    ) -> Self {
        let (groups, has_begun) = (Groups::new(dialect.qos()), moved.is_some());
        let done = moved.unwrap_or_default();
        let mut session = Self { id, dialect, encoding, settings, groups, has_begun, done, ..Self::default() };
        if has_begun {
            session.count_memory(step);
            session.on_attached(step);
        } else {
            session.greet(step);
            session.deadline = Some(step.now + START);
        }
        session
    }

    pub fn wants(&self) -> Wants {
        let takes_requests = self.may_publish() && self.groups.takes_requests() && !self.is_moving;
        let (reads, is_full) = (!self.throttle.is_paused(), self.is_full());
        let store_at = self.queue.as_ref().and_then(|queue| queue.store_at);
        Wants {
            frames: reads && takes_requests,
            ahead: reads && is_full && !self.lacks_memory && self.held_bytes < HELD_BYTES && !self.is_moving,
            resume: takes_requests && !self.held.is_empty(),
            // Each message may fill a reliable session.
            packets: if self.is_reliable() || is_full { usize::from(!is_full) } else { KEPT_EFFECTS },
            orders: self.groups.takes_orders(),
            corked: false,
            deadline: [self.deadline, self.throttle.paused_until, self.streams.deadline, store_at]
                .into_iter()
                .flatten()
                .min(),
        }
    }

    /// Whether it has agreed to an [`Input::Yield`], and has not given up since.
    pub fn is_moving(&self) -> bool {
        self.is_moving
    }

    pub fn handle(&mut self, step: &mut Step<'_>, input: Input) -> Option<Exit> {
        let was_full = self.is_full();
        if let Err(end) = self.on_input(step, input) {
            if self.queue.is_some() && self.has_begun && [code::GOING_AWAY, code::TRY_AGAIN].contains(&end.code) {
                self.leave_worker(step);
                return Some(Exit::Interrupted(end, take(&mut self.done)));
            }
            self.close(step, &end);
            return Some(Exit::Closed(end));
        }
        if was_full != self.is_full() {
            self.set_deadline(step);
        }
        (self.is_moving && self.doing.is_empty()).then(|| {
            self.leave_worker(step);
            Exit::Moved(take(&mut self.done))
        })
    }

    fn on_input(&mut self, step: &mut Step<'_>, input: Input) -> Result<(), End> {
        match input {
            Input::Frame(frame) => {
                self.throttle.count(step, frame.len()).map_err(|why| end(code::POLICY, "broker", why.what))?;
                let must_wait = self.is_full() || !self.held.is_empty();
                return if must_wait { self.hold(step, frame) } else { self.on_frame(step, frame) };
            }
            Input::Resume => return self.resume(step),
            Input::Publishes(all) => publishes(&all).for_each(|(publish, _)| self.on_publish(step, &publish)),
            Input::Packet(packet) => return self.on_packet(step, packet),
            Input::Answer(answer) => return self.on_answer(step, answer),
            Input::Closed => return Err(end(code::GOING_AWAY, "broker", "the node has ended the connection")),
            Input::Broken(Broken::Offence(code, why)) => return Err(end(code, "offence", why)),
            Input::Broken(Broken::Lost | Broken::WentAway) if self.is_reliable() => {
                self.is_attached = false;
                step.effects.push(Effect::Detach);
                self.set_deadline(step);
            }
            Input::Broken(Broken::Left | Broken::WentAway) => return Err(end(code::NORMAL, "client", "")),
            Input::Broken(Broken::Lost) => return Err(end(code::NORMAL, "lost", "the network connection was lost")),
            Input::Attached => self.on_attached(step),
            Input::Join(order, groups) => self.groups.join(step, &groups, Asker::Order(order)),
            Input::Leave(order, groups) => self.groups.leave(step, groups, Asker::Order(order)),
            Input::Close(reason) => return Err(end(code::NORMAL, "closed", reason)),
            Input::Overflow => return Err(end(code::POLICY, "full", OVERFLOWED)),
            Input::Undelivered(why) => return Err(end(code::TRY_AGAIN, "broker", why)),
            Input::Yield if self.is_reliable() => (self.is_moving, self.deadline) = (true, Some(step.now + SETTLE)),
            Input::Yield => {}
            Input::Memory(fits) => self.lacks_memory = !fits,
            Input::Timeout => return self.on_timeout(step),
        }
        Ok(())
    }

    fn is_reliable(&self) -> bool {
        matches!(self.dialect, Dialect::Reliable(_))
    }

    fn is_json(&self) -> bool {
        self.is_reliable() || self.dialect == Dialect::Json
    }

    /// Whether further messages wait until the client acknowledges.
    fn is_full(&self) -> bool {
        self.lacks_memory || self.unacknowledged.is_full()
    }

    fn count_memory(&self, step: &mut Step<'_>) {
        step.effects.push(Effect::Keep(self.unacknowledged.bytes() + self.held_bytes + self.streams.bytes));
    }

    fn set_deadline(&mut self, step: &Step<'_>) {
        if !self.is_moving {
            let wait = self.is_full().then_some(FULL).or((!self.is_attached).then_some(RECOVERY));
            self.deadline = wait.map(|wait| step.now + wait);
        }
    }

    fn on_timeout(&mut self, step: &mut Step<'_>) -> Result<(), End> {
        self.expire_streams(step);
        self.store_if_due(step);
        let is_unread = self.is_attached && self.throttle.is_paused();
        self.throttle.check(step);
        if self.deadline.is_none_or(|deadline| step.now < deadline) {
            return Ok(());
        }
        // Another node would repeat a request whose outcome is open, so the connection stays and the client tries again.
        // During a pause, the client's acknowledgement may be waiting in the socket.
        if take(&mut self.is_moving) || is_unread {
            self.set_deadline(step);
            Ok(())
        } else if self.is_full() && !self.is_attached && self.queue.is_some() {
            // The client still has time, and its messages can wait in the shard.
            step.effects.push(Effect::Event(Event::disconnected(NOT_BACK, None)));
            Err(end(code::TRY_AGAIN, "lost", NOT_BACK))
        } else if self.is_full() {
            Err(end(code::POLICY, "full", "the client has too many unacknowledged messages"))
        } else {
            Err(end(code::POLICY, "lost", NOT_BACK))
        }
    }

    /// Sends a frame. A client that is away misses it.
    fn say(&self, step: &mut Step<'_>, frame: impl Into<Message>) {
        if self.is_attached || !self.has_begun {
            step.effects.push(Effect::Send(frame.into()));
        }
    }

    fn greet(&self, step: &mut Step<'_>) {
        let token = if let Dialect::Reliable(token) = &self.dialect { Some(token.as_str()) } else { None };
        if self.is_json() {
            self.reply(step, Reply::Connected { connection: &self.id, user: step.profile.user.as_deref(), token });
        }
    }

    fn on_attached(&mut self, step: &mut Step<'_>) {
        self.is_attached = true;
        if std::mem::replace(&mut self.has_begun, true) {
            self.greet(step);
            let frames = self.unacknowledged.frames().filter_map(|frame| self.kept_frame(frame.clone()));
            frames.for_each(|frame| self.say(step, frame));
        } else {
            step.effects.push(Effect::Event(Event::connected()));
        }
        self.set_deadline(step);
    }

    /// Ends the connection to the worker, but not the MQTT session.
    fn leave_worker(&mut self, step: &mut Step<'_>) {
        self.cancel_streams(step);
        let _ = step.send(&Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION)));
    }

    fn close(&mut self, step: &mut Step<'_>, end: &End) {
        self.cancel_streams(step);
        if self.is_json() && end.cause != "client" {
            self.reply(step, Reply::Disconnected(&end.reason));
        }
        let mut goodbye = Disconnect::new(ReasonCode::NORMAL_DISCONNECTION);
        goodbye.properties.session_expiry = Some(0);
        let _ = step.send(&Packet::Disconnect(goodbye));
        step.effects.push(Effect::Keep(0));
        step.effects.push(Effect::Event(Event::disconnected(&end.reason, None)));
    }

    fn on_packet(&mut self, step: &mut Step<'_>, packet: Packet) -> Result<(), End> {
        match packet {
            Packet::Suback(_) | Packet::Unsuback(_) => {
                if let Some((Asker::Client(ack), refused)) = self.groups.on_answer(step, &packet) {
                    // The connection has left the group in any case.
                    self.finish(step, ack, outcome(refused.filter(|_| matches!(packet, Packet::Suback(_)))));
                }
            }
            Packet::Puback(answer) => {
                let ack = self.publishes.remove(&answer.packet_id).flatten();
                self.finish(step, ack, outcome(Some(answer.reason)));
                self.on_stream_puback(step, &answer);
            }
            Packet::Disconnect(packet) => {
                let code = match packet.reason {
                    ReasonCode::SERVER_SHUTTING_DOWN | ReasonCode::USE_ANOTHER_SERVER => code::GOING_AWAY,
                    ReasonCode::SERVER_UNAVAILABLE | ReasonCode::SERVER_BUSY | ReasonCode::SESSION_TAKEN_OVER
                        if self.queue.is_some() =>
                    {
                        code::TRY_AGAIN
                    }
                    _ => code::POLICY,
                };
                let reason = packet.properties.reason_string.unwrap_or_else(|| packet.reason.name().to_owned());
                return Err(end(code, "broker", reason));
            }
            _ => {}
        }
        Ok(())
    }

    fn on_publish(&mut self, step: &mut Step<'_>, publish: &PublishRef<'_>) {
        let (own, group) = (HubProperties::of(publish), group_of(publish.topic));
        if own.not_to == Some(&self.id) {
            return publish.packet_id.into_iter().for_each(|id| confirm(step, id));
        }
        let Some(sequence) = self.number(step, publish) else { return };
        let from = (publish.topic != SERVER_MESSAGES).then_some((&*group, own.from));
        let data = Checked::new(publish.properties.content_type, publish.payload);
        self.deliver(step, json::Message { from, data, metadata: own.metadata, stream: own.stream }, sequence);
        if from.is_none() {
            self.finish_event(step, publish);
        }
    }

    fn deliver(&mut self, step: &mut Step<'_>, message: json::Message<'_>, sequence: u64) {
        match (&self.dialect, message.data) {
            (Dialect::Json, _) => self.say(step, self.frame(&message, None)),
            (Dialect::Reliable(_), _) => {
                let frame = self.frame(&message, Some(sequence));
                self.unacknowledged.push(frame.clone().into_data());
                self.say(step, frame);
                self.count_memory(step);
            }
            _ if message.stream.and_then(Position::read).is_some_and(|it| it.end_of_stream) => {}
            (_, Checked::Json(text) | Checked::Text(text)) => self.say(step, text),
            (_, Checked::Binary(bytes) | Checked::Protobuf(bytes)) => {
                step.effects.push(Effect::Send(Message::Binary(Bytes::copy_from_slice(bytes))));
            }
        }
    }
}
