//! Messages that are published apart from a connection's reads: the broker's on-publish hook is asked about them first,
//! or a program published them without a connection.
//!
//! Nobody gets a message before the hook has answered. A client's PUBLISH keeps its place among the client's
//! acknowledgements meanwhile. The driver answers for each publisher in the order of its messages, so they are
//! published in that order.

mod held;
mod program;
mod release;

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, ClientId};
use rookery_base::limits::USUAL_PACKET_BYTES;
use rookery_shard::worker_api::{FiringWill, Owner};

pub(super) use self::held::{Asked, Author, Held, HeldMessages};
use super::dropped::Missed;
use super::publish::{can_refuse, publish_in, refusal_for};
use super::{Attempt, Core, DropReason, Effect, View};
use crate::mqtt::codec::{PublishRef, ReasonCode};
use crate::mqtt::session::{Ending, Message};

/// A message that waits for the answer of its broker's hook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookMessage {
    /// Identifies it in the answer to this worker.
    pub token: u64,
    /// The broker.
    pub broker: BrokerId,
    /// The client that published it.
    pub client: ClientId,
    /// The client's credential, if it has one.
    pub jti: Option<Arc<str>>,
    /// The topic name.
    pub topic: Arc<str>,
    /// The payload.
    pub payload: Bytes,
    /// What the publisher says of the payload: its Content Type.
    pub content_type: Option<Arc<str>>,
    /// Whether the publisher says that the payload is UTF-8.
    pub is_text: bool,
    /// When it arrived.
    pub received: UnixMillis,
}

/// What the hook decided about a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Publish the message. `Some`: with this payload instead of its own.
    Publish(Option<Bytes>),
    /// The hook wants nobody to get it.
    Drop,
    /// The hook did not answer, or not as it should. Nobody gets the message, and its publisher may repeat it.
    Fail,
}

/// A message that a program publishes without a connection.
#[derive(Clone, Debug)]
pub struct ProgramPublish {
    /// The broker.
    pub broker: BrokerId,
    /// Who publishes it.
    pub client: ClientId,
    /// The name that the publisher has authenticated with.
    pub user: Option<ClientId>,
    /// The identity that has chosen the client ID.
    pub owner: Option<Owner>,
    /// The credential.
    pub jti: Option<Arc<str>>,
    /// An encoded MQTT 5 PUBLISH with its full topic.
    pub packet: Bytes,
}

/// The hook has dropped the message.
const DROPPED: Ending = Ending::with(ReasonCode::NOT_AUTHORIZED, "the broker's hook has dropped the message");
/// The hook gave no valid answer.
const FAILED: Ending = Ending::with(ReasonCode::UNSPECIFIED_ERROR, "the broker's hook did not respond");
/// The hook returned a payload with which the message is too large.
const TOO_LARGE: Ending =
    Ending::with(ReasonCode::IMPLEMENTATION_SPECIFIC, "the broker's hook returned a payload that is too large");
/// The bytes are no MQTT 5 PUBLISH.
const INVALID: Ending = Ending::with(ReasonCode::IMPLEMENTATION_SPECIFIC, "the message cannot be decoded");
/// See [`HeldMessages::has_room`].
pub(super) const FULL: Ending =
    Ending::with(ReasonCode::QUOTA_EXCEEDED, "too many messages wait for the broker's hook");

/// The packet with another payload; `None` if it would be too large.
fn with_payload(packet: &[u8], payload: &[u8]) -> Option<Bytes> {
    let publish = publish_in(packet)?;
    let mut encoded = BytesMut::new();
    Message::new(publish.topic, &PublishRef { payload, ..publish }).encode_transfer(&mut encoded).ok()?;
    (encoded.len() <= USUAL_PACKET_BYTES.max(packet.len())).then(|| encoded.freeze())
}

impl Core {
    /// The hook has answered.
    pub(super) fn on_hooked(&mut self, now: Moment, verdicts: Vec<(u64, Verdict)>, out: &mut Vec<Effect>) {
        for (token, verdict) in verdicts {
            // Unknown if the node has lost its lease meanwhile, or a move has paused the broker.
            let Some(asked) = self.held.answered(token) else { continue };
            let passed = match verdict {
                Verdict::Publish(None) => Ok(asked.packet().clone()),
                Verdict::Publish(Some(payload)) => with_payload(asked.packet(), &payload).ok_or(TOO_LARGE),
                Verdict::Drop => Err(DROPPED),
                Verdict::Fail => Err(FAILED),
            };
            let passed = passed.and_then(|packet: Bytes| {
                // The hook may have made the message larger.
                let fits = packet.len() <= asked.packet().len() || self.held.has_room(asked.broker(), packet.len());
                if fits { Ok(packet) } else { Err(FULL) }
            });
            match (asked, passed) {
                (Asked::Message(held), Ok(packet)) => self.held.keep_ready(Held { packet, ..held }),
                (Asked::Will { token, broker, will, owner, .. }, Ok(message)) => {
                    // The client published these before.
                    self.publish_ready(now, out);
                    self.on_will(now, token, broker, (&FiringWill { message, ..will }, owner), None, out);
                }
                (asked, Err(why)) => self.drop_asked(now, asked, why, out),
            }
        }
        self.publish_ready(now, out);
    }

    /// Nobody gets this message. Its publisher is told why.
    pub(super) fn drop_asked(&mut self, now: Moment, asked: Asked, why: Ending, out: &mut Vec<Effect>) {
        let tenant = self.tenants.of(asked.broker());
        let message = publish_in(asked.packet()).map(|publish| Message::new(publish.topic, &publish));
        let dropped = match why {
            DROPPED => Some(DropReason::HookDropped),
            FAILED | TOO_LARGE => Some(DropReason::HookFailed),
            _ => None,
        };
        match dropped.zip(message.as_ref()) {
            Some((reason, message)) => self.drop_message(tenant, reason, Missed::From(asked.client()), message),
            None => *self.stats.publishes_refused.entry(why.reason.value()).or_default() += 1,
        }
        if let (Asked::Message(held), Some(message)) = (&asked, &message)
            && let Author::Client { conn, .. } = held.author
            && why != DROPPED
        {
            self.note_refusal(conn, Attempt::Publish, why, message.topic);
        }
        if let Some(message) = message.filter(|_| self.traces.are_on()) {
            self.note_step(tenant, asked.client(), (message.topic, 0), "dropped", why.what);
        }
        self.tenants.drop_idle(tenant);
        let author = match asked {
            Asked::Message(held) => held.author,
            // A will that came again and again would keep its client, and other wills, waiting.
            Asked::Will { token, .. } => return out.push(Effect::WillPublished { token }),
        };
        match author {
            Author::Client { ack: None, .. } => {}
            Author::Client { conn, ack: Some(ack) } => {
                let Some(client) = self.clients.active(conn) else { return };
                let why = refusal_for(client, client.session().acks.packet_id(ack), why);
                // After an acknowledgement without the reason, the client would not repeat the message.
                if !can_refuse(client, why) && why != DROPPED {
                    client.session_mut().abandon(ack);
                    self.end(conn, why, out);
                } else {
                    client.session_mut().settle(ack, why.reason, 0, now);
                    self.release_if_refused(conn, ack);
                }
                self.clients.send_due_acks(conn);
            }
            Author::Program { ticket } => out.push(Effect::Published { ticket, reason: why.reason }),
        }
    }

    /// This node's lease is over, so nothing that waits may be published here any more (R1).
    pub(super) fn drop_all_held(&mut self, now: Moment, out: &mut Vec<Effect>) {
        for asked in self.held.take_all() {
            match asked {
                // The node that leads the shard now publishes it.
                Asked::Will { token, .. } => out.push(Effect::WillRefused { token }),
                asked => self.drop_asked(now, asked, FAILED, out),
            }
        }
    }

    /// Decides about wills for which the hook takes too long, and ends the waits of programs.
    pub(super) fn end_overdue_waits(&mut self, now: Moment, view: &dyn View, out: &mut Vec<Effect>) {
        self.held.end_overdue_programs(now);
        for asked in self.held.take_overdue_wills(now) {
            let settings = view.settings(asked.broker());
            let delivers = settings.and_then(|it| it.hook.clone()).is_none_or(|hook| hook.deliver_on_failure);
            match asked {
                Asked::Will { token, broker, will, owner, .. } if delivers => {
                    self.on_will(now, token, broker, (&will, owner), None, out);
                }
                asked => self.drop_asked(now, asked, FAILED, out),
            }
        }
    }
}
