//! Carries out the requests of a JSON client, and the frames of a simple one.

use bytes::Bytes;
use rookery_broker::mqtt::codec::{Packet, QoS, ReasonCode};
use rookery_webpubsub::data::{Checked, Data, Kind, Metadata, metadata_of};
use rookery_webpubsub::events::Event;
use rookery_webpubsub::json::{self, Failure, PONG, Request};
use rookery_webpubsub::names::topic_of;
use rookery_webpubsub::roles::Permission;
use tokio_tungstenite::tungstenite::Message;

use super::{Dialect, JsonSession};
use crate::features::hubs::properties::{self, HubProperties};
use crate::features::hubs::session::groups::Asker;
use crate::features::hubs::session::{Effect, End, FRAME_BYTES, Step, code, end, next_id};
use crate::outbound::Response;

impl JsonSession {
    /// Keeps a frame for later, unless it is an acknowledgement.
    pub(super) fn hold(&mut self, step: &mut Step<'_>, frame: Message) -> Result<(), End> {
        if frame.to_text().is_ok_and(|text| matches!(json::read(text), Ok((Request::SequenceAck(_), _)))) {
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
        let text = frame.into_text().map_err(|_| end(code::UNSUPPORTED, "offence", "the frame is not UTF-8"))?;
        let (request, ack) = json::read(&text).map_err(|why| end(code::INVALID, "offence", why))?;
        match request {
            Request::Ping => self.say(step, PONG),
            Request::SequenceAck(sequence) => {
                self.unacknowledged.acknowledge(sequence);
                self.count_memory(step);
            }
            _ if !self.accept(step, &request, ack) => {}
            Request::JoinGroup(group) => self.groups.join(step, &[group], Asker::Client(ack)),
            Request::LeaveGroup(group) => self.groups.leave(step, Some(vec![group]), Asker::Client(ack)),
            Request::SendToGroup { group, data, no_echo, ttl } => {
                if let Err(why) = self.publish(step, &group, data, no_echo, ttl, ack) {
                    self.finish(step, ack, Err((Failure::InternalServerError, why)));
                }
            }
            Request::Event { name, data } => self.raise(step, name, data, ack),
        }
        Ok(())
    }

    /// Whether a request is to be carried out: it is no duplicate, and the roles allow it.
    fn accept(&mut self, step: &mut Step<'_>, request: &Request, ack: Option<u64>) -> bool {
        if let Some(id) = ack.filter(|id| self.done.has(*id)) {
            let why = "a request with this ackId was carried out already";
            self.say(step, json::ack(id, Err((Failure::Duplicate, why))));
            return false;
        }
        // The answer to the first request is the answer to this one too.
        if ack.is_some_and(|id| !self.doing.insert(id)) {
            return false;
        }
        let (permission, group) = match request {
            Request::JoinGroup(group) | Request::LeaveGroup(group) => (Permission::JoinLeaveGroup, group),
            Request::SendToGroup { group, .. } => (Permission::SendToGroup, group),
            Request::Event { .. } | Request::Ping | Request::SequenceAck(_) => return true,
        };
        let is_allowed = step.profile.may(permission, Some(group));
        if !is_allowed {
            let why = format!("the connection does not have the permission {} for this group", permission.name());
            self.finish(step, ack, Err((Failure::Forbidden, why)));
        }
        is_allowed
    }

    fn on_simple(&mut self, step: &mut Step<'_>, data: Data) -> Result<(), End> {
        let Dialect::ToGroup { group, no_echo } = self.dialect.clone() else {
            self.raise(step, "message".to_owned(), data, None);
            return Ok(());
        };
        if !step.profile.may(Permission::SendToGroup, Some(&group)) {
            return Err(end(code::POLICY, "offence", "the connection does not have the permission sendToGroup"));
        }
        self.publish(step, &group, data, no_echo, None, None).map_err(|why| end(code::TOO_LARGE, "offence", why))
    }

    fn raise(&mut self, step: &mut Step<'_>, name: String, data: Data, ack: Option<u64>) {
        self.events.push_back(ack);
        step.effects.push(Effect::Event(Event::user(name, data)));
    }

    fn publish(
        &mut self,
        step: &mut Step<'_>,
        group: &str,
        data: Data,
        no_echo: bool,
        ttl: Option<u32>,
        ack: Option<u64>,
    ) -> Result<(), String> {
        let (from, not_to) = (step.profile.user.as_deref(), no_echo.then_some(&*self.id));
        let (own, qos) = (HubProperties { from, not_to, ..<_>::default() }, self.settings.qos().min(QoS::AtLeastOnce));
        let mut publish = properties::publish(&topic_of(group), data, ttl, own, qos);
        let id =
            (qos != QoS::AtMostOnce).then(|| next_id(&mut self.last_publish, |id| self.publishes.contains_key(&id)));
        publish.packet_id = id;
        let size = step.send(&Packet::Publish(Box::new(publish))).map_err(|why| why.to_string())?;
        if size > self.settings.max_packet {
            step.to_worker.truncate(step.to_worker.len() - size);
            return Err(format!("the message is larger than the broker allows: {} bytes", self.settings.max_packet));
        }
        match id {
            Some(id) => _ = self.publishes.insert(id, ack),
            None => self.finish(step, ack, Ok(())),
        }
        Ok(())
    }

    /// Handles the event handler's answer to the oldest user event.
    pub(super) fn on_answer(&mut self, step: &mut Step<'_>, answer: Result<Response, String>) -> Result<(), End> {
        let ack = self.events.pop_front().flatten();
        let why = match answer {
            Ok(answer) if answer.is_success() => {
                let metadata = metadata_of(answer.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
                let metadata = serde_json::to_string(&metadata).ok().filter(|_| !metadata.is_empty());
                if !answer.body.is_empty() {
                    let data = Checked::new(answer.header("content-type"), &answer.body);
                    self.deliver(step, json::Message { from: None, data, metadata: metadata.as_deref() });
                }
                self.finish(step, ack, Ok(()));
                return Ok(());
            }
            Ok(answer) => format!("the event handler has answered with status {}", answer.status),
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
            self.done.add(id);
        }
        self.say(step, json::ack(id, outcome.as_ref().map(|_| ()).map_err(|(name, why)| (*name, why.as_str()))));
    }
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
