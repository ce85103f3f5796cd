//! Carries out the requests of a JSON client, and the frames of a simple one.

use bytes::Bytes;
use rookery_broker::mqtt::codec::{Packet, PacketId, QoS, ReasonCode};
use rookery_edge::outbound::Response;
use rookery_webpubsub::data::{Data, Kind, Metadata};
use rookery_webpubsub::events::Event;
use rookery_webpubsub::frames::{Failure, Reply, Request};
use rookery_webpubsub::json;
use rookery_webpubsub::names::topic_of;
use rookery_webpubsub::roles::Permission;
use tokio_tungstenite::tungstenite::Message;

use super::invocations::{Waiter, content, metadata};
use super::{Dialect, JsonSession, PUBLISHES};
use crate::properties;
use crate::properties::HubProperties;
use crate::session::groups::Asker;
use crate::session::{Effect, End, FRAME_BYTES, Step, code, end, next_id};

impl JsonSession {
    /// Keeps a frame for later, unless it is an acknowledgement.
    pub(super) fn hold(&mut self, step: &mut Step<'_>, frame: Message) -> Result<(), End> {
        if matches!(self.read(&frame), Ok((Request::SequenceAck(_), _))) {
            return self.on_frame(step, frame);
        }
        self.held_bytes += frame.len() + FRAME_BYTES;
        // The frame shares a buffer, which may be much larger.
        self.held.push_back(Bytes::copy_from_slice(&frame.into_data()));
        self.count_memory(step);
        Ok(())
    }

    /// Carries out the oldest request that is held.
    pub(super) fn resume(&mut self, step: &mut Step<'_>) -> Result<(), End> {
        let Some(frame) = self.held.pop_front() else { return Ok(()) };
        self.held_bytes -= frame.len() + FRAME_BYTES;
        if self.held.is_empty() {
            self.held.shrink_to_fit();
        }
        self.count_memory(step);
        self.on_frame(step, Message::Binary(frame))
    }

    pub(super) fn on_frame(&mut self, step: &mut Step<'_>, frame: Message) -> Result<(), End> {
        if !self.is_json() {
            let kind = if frame.is_text() { Kind::Text } else { Kind::Binary };
            return self.on_simple(step, Data { kind, bytes: frame.into_data(), metadata: Metadata::new() });
        }
        let (request, ack) = self.read(&frame)?;
        match request {
            Request::Ping => self.reply(step, Reply::Pong),
            Request::SequenceAck(sequence) => {
                self.acknowledge(step, sequence);
                self.count_memory(step);
            }
            Request::Invoke { id, name, data } => self.raise(step, name, data, Waiter::Invocation(Some(id))),
            Request::CancelInvocation(id) => self.cancel_invocation(&id),
            Request::Stream(id, action) => self.on_stream(step, &id, action),
            _ if !self.accept(step, &request, ack) => {}
            Request::JoinGroup(group) => self.groups.join(step, &[group], Asker::Client(ack)),
            Request::LeaveGroup(group) => self.groups.leave(step, Some(vec![group]), Asker::Client(ack)),
            Request::SendToGroup { group, data, no_echo, ttl } => {
                if let Err(why) = self.publish(step, (&group, None), data, no_echo, ttl, ack) {
                    self.finish(step, ack, Err((Failure::InternalServerError, why)));
                }
            }
            Request::Event { name, data } => self.raise(step, name, data, Waiter::Request(ack)),
            Request::Unsupported { why, invocation, stream } => {
                let error = (Failure::BadRequest, why);
                if let Some(id) = &invocation {
                    self.reply(step, Reply::InvokeResponse { id, outcome: Err(error), metadata: None });
                }
                if let Some(id) = &stream {
                    self.fail_stream(step, id, error);
                }
                self.finish(step, ack, Err((Failure::BadRequest, why.to_owned())));
            }
        }
        Ok(())
    }

    /// Whether a request is to be carried out: it is no duplicate, and the roles allow it.
    fn accept(&mut self, step: &mut Step<'_>, request: &Request, ack: Option<u64>) -> bool {
        if let Some(id) = ack.filter(|id| self.done.has(*id)) {
            let why = "a request with this ackId was carried out already";
            self.reply(step, Reply::Ack(id, Err((Failure::Duplicate, why))));
            return false;
        }
        // The answer to the first request is the answer to this one too.
        if ack.is_some_and(|id| !self.doing.insert(id)) {
            return false;
        }
        let (permission, group) = match request {
            Request::JoinGroup(group) | Request::LeaveGroup(group) => (Permission::JoinLeaveGroup, group),
            Request::SendToGroup { group, .. } => (Permission::SendToGroup, group),
            _ => return true,
        };
        permit(step, permission, group).map_err(|refusal| self.finish(step, ack, Err(refusal))).is_ok()
    }

    fn on_simple(&mut self, step: &mut Step<'_>, data: Data) -> Result<(), End> {
        let Dialect::ToGroup { group, no_echo } = self.dialect.clone() else {
            // The event outlives the frame, whose buffer may be much larger.
            let data = Data { bytes: Bytes::copy_from_slice(&data.bytes), ..data };
            self.raise(step, "message".to_owned(), data, Waiter::Request(None));
            return Ok(());
        };
        if !step.profile.may(Permission::SendToGroup, Some(&group)) {
            return Err(end(code::POLICY, "offence", "the connection does not have the permission sendToGroup"));
        }
        self.publish(step, (&group, None), data, no_echo, None, None)
            .map(drop)
            .map_err(|why| end(code::TOO_LARGE, "offence", why))
    }

    fn raise(&mut self, step: &mut Step<'_>, name: String, data: Data, waiter: Waiter) {
        self.events.push_back(waiter);
        step.effects.push(Effect::Event(Event::user(name, data)));
    }

    /// Whether the worker takes another publish with QoS 1.
    pub(super) fn may_publish(&self) -> bool {
        self.publishes.len() < PUBLISHES.min(self.settings.receive_maximum.into())
    }

    /// Returns the packet that the worker will confirm. `stream` is the message's position in a stream.
    pub(super) fn publish(
        &mut self,
        step: &mut Step<'_>,
        (group, stream): (&str, Option<&str>),
        data: Data,
        no_echo: bool,
        ttl: Option<u32>,
        ack: Option<u64>,
    ) -> Result<Option<PacketId>, String> {
        let (from, not_to) = (step.profile.user.as_deref(), no_echo.then_some(&*self.id));
        let own = HubProperties { from, not_to, stream, ..<_>::default() };
        // Requests wait for room. Only the end of a stream that is given up cannot wait.
        let qos = if self.may_publish() { self.settings.qos().min(QoS::AtLeastOnce) } else { QoS::AtMostOnce };
        let mut publish = properties::publish(&topic_of(group), data, ttl, own, qos);
        let id =
            (qos != QoS::AtMostOnce).then(|| next_id(&mut self.last_publish, |id| self.publishes.contains_key(&id)));
        publish.packet_id = id;
        let size = step.send(&Packet::Publish(Box::new(publish))).map_err(|why| why.to_string())?;
        if size > self.settings.max_packet {
            // Truncating would keep the memory.
            *step.to_worker = step.to_worker[..step.to_worker.len() - size].into();
            return Err(format!("the message is larger than the broker allows: {} bytes", self.settings.max_packet));
        }
        match id {
            Some(id) => _ = self.publishes.insert(id, ack),
            None => self.finish(step, ack, Ok(())),
        }
        Ok(id)
    }

    /// Handles the event handler's answer to the oldest user event.
    pub(super) fn on_answer(&mut self, step: &mut Step<'_>, answer: Result<Response, String>) -> Result<(), End> {
        let answer = answer.and_then(|answer| match answer.is_success() {
            true => Ok(answer),
            false => Err(format!("the event handler has responded with status {}", answer.status)),
        });
        let ack = match self.events.pop_front() {
            Some(Waiter::Request(ack)) => ack,
            Some(Waiter::Invocation(Some(id))) => {
                self.respond(step, &id, &answer);
                return Ok(());
            }
            Some(Waiter::Invocation(None)) | None => return Ok(()),
        };
        let why = match answer {
            Ok(answer) if self.queue.is_some() && !answer.body.is_empty() => {
                self.enqueue_reply(step, &answer, ack);
                return Ok(());
            }
            Ok(answer) => {
                if let Some(data) = content(&answer) {
                    let metadata = metadata(&answer);
                    let reply = json::Message { from: None, data, metadata: metadata.as_deref(), stream: None };
                    self.deliver(step, reply, self.unacknowledged.next_sequence());
                }
                self.finish(step, ack, Ok(()));
                return Ok(());
            }
            Err(why) => why,
        };
        if !self.is_json() {
            return Err(end(code::FAILURE, "handler", why));
        }
        self.finish(step, ack, Err((Failure::InternalServerError, why)));
        Ok(())
    }

    /// Answers a request. After a failure, the client may use its `ackId` again.
    pub(super) fn finish(&mut self, step: &mut Step<'_>, ack: Option<u64>, outcome: Result<(), (Failure, String)>) {
        let Some(id) = ack else { return };
        self.doing.remove(&id);
        if outcome.is_ok() {
            self.remember(step, id);
        }
        self.reply(step, Reply::Ack(id, outcome.as_ref().map(|_| ()).map_err(|(name, why)| (*name, why.as_str()))));
    }
}

/// Checks that the connection may do this with the group.
pub(super) fn permit(step: &Step<'_>, permission: Permission, group: &str) -> Result<(), (Failure, String)> {
    let why = || format!("the connection does not have the permission {} for this group", permission.name());
    step.profile.may(permission, Some(group)).then_some(()).ok_or_else(|| (Failure::Forbidden, why()))
}

/// What the worker's reason code means for a request.
pub(super) fn outcome(reason: Option<ReasonCode>) -> Result<(), (Failure, String)> {
    match reason.filter(|reason| reason.is_error()) {
        None => Ok(()),
        Some(ReasonCode::NOT_AUTHORIZED) => {
            Err((Failure::Forbidden, "the broker's hook has dropped the message".into()))
        }
        Some(reason) => Err((Failure::InternalServerError, format!("the broker has refused it: {}", reason.name()))),
    }
}
