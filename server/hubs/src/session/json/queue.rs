//! A reliable connection with a stored session. A message stays in the session's queue until the client acknowledges it,
//! and its `sequenceId` follows from its position there. So any node can continue the connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_base::clock::Moment;
use rookery_base::shrink::Shrink;
use rookery_broker::mqtt::codec::{Ack, MAX_PACKET, Packet, PacketId, Publish, PublishRef, QoS, ReasonCode};
use rookery_broker::mqtt::session::POSITION;
use rookery_edge::outbound::Response;
use rookery_webpubsub::frames::Failure;
use rookery_webpubsub::names::SERVER_MESSAGES;

use super::JsonSession;
use super::invocations::metadata;
use crate::properties::{HubProperties, addressed};
use crate::session::{Effect, Step};

/// How often new `ackId`s are stored. All connections do that at the same moments, which saves commits.
const STORE_EVERY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Queue {
    /// For each unacknowledged frame: its `sequenceId`, its number in `Unacknowledged`, and the worker's packet.
    sent: VecDeque<(u64, u64, PacketId)>,
    /// Set while the note lacks some `ackId`s.
    pub store_at: Option<Moment>,
}

/// A publisher may set the property too, but the worker's comes last.
fn sequence_of(publish: &PublishRef<'_>) -> Option<u64> {
    let (_, position) = publish.properties.user_properties().last().filter(|(name, _)| *name == POSITION)?;
    position.parse::<u64>().ok()?.checked_add(1)
}

pub(super) fn confirm(step: &mut Step<'_>, id: PacketId) {
    // An acknowledgement can always be encoded.
    let _ = step.send(&Packet::Puback(Ack::new(id, ReasonCode::SUCCESS)));
}

/// Puts a message into the session's queue, from where it comes back with a position.
fn enqueue(step: &mut Step<'_>, publish: Publish) -> Result<(), String> {
    let packet = addressed(Publish { qos: QoS::AtLeastOnce, ..publish }, MAX_PACKET).map_err(|it| it.message)?;
    step.effects.push(Effect::Address(packet));
    Ok(())
}

impl JsonSession {
    /// Right after [`JsonSession::start`]: the session is stored, and its worker has these `subscriptions`.
    pub fn use_queue(&mut self, step: &mut Step<'_>, subscriptions: &[(Arc<str>, u64)]) {
        self.queue = Some(Box::default());
        self.groups.reconcile(step, subscriptions, None);
    }

    /// The `sequenceId` of a message that is sent now. `None`: it has to pass the queue first, as one of QoS 0 does.
    pub(super) fn number(&mut self, step: &mut Step<'_>, publish: &PublishRef<'_>) -> Option<u64> {
        let number = self.unacknowledged.next_sequence();
        if let Some(queue) = &mut self.queue
            && let Some((id, sequence)) = publish.packet_id.zip(sequence_of(publish))
        {
            queue.sent.push_back((sequence, number, id));
            return Some(sequence);
        }
        publish.packet_id.into_iter().for_each(|id| confirm(step, id));
        if self.queue.is_none() {
            return Some(number);
        }
        // What was decoded can be encoded.
        let _ = enqueue(step, Publish::from(*publish));
        None
    }

    /// The client has all messages up to `sequence`.
    pub(super) fn acknowledge(&mut self, step: &mut Step<'_>, sequence: u64) {
        let Some(queue) = &mut self.queue else { return self.unacknowledged.acknowledge(sequence) };
        for (_, number, id) in queue.sent.drain(..queue.sent.partition_point(|(sent, ..)| *sent <= sequence)) {
            self.unacknowledged.acknowledge(number);
            confirm(step, id);
        }
        queue.sent.shrink();
    }

    /// Queues the event handler's reply. It carries the event's `ackId`, because the answer to that must follow it.
    pub(super) fn enqueue_reply(&mut self, step: &mut Step<'_>, answer: &Response, ack: Option<u64>) {
        let mut reply = Publish { topic: SERVER_MESSAGES.to_owned(), payload: answer.body.clone(), ..<_>::default() };
        reply.properties.content_type = answer.header("content-type").map(str::to_owned);
        reply.properties.correlation_data = ack.map(|id| Bytes::copy_from_slice(&id.to_be_bytes()));
        HubProperties { metadata: metadata(answer).as_deref(), ..<_>::default() }
            .put(&mut reply.properties.user_properties);
        if let Err(why) = enqueue(step, reply) {
            self.finish(step, ack, Err((Failure::InternalServerError, why)));
        }
    }

    /// Answers the event to which a message from the server is the reply, if it is one.
    pub(super) fn finish_event(&mut self, step: &mut Step<'_>, reply: &PublishRef<'_>) {
        let ack = reply.properties.correlation_data.and_then(|data| data.try_into().ok()).map(u64::from_be_bytes);
        self.finish(step, ack.filter(|id| !self.done.has(*id)), Ok(()));
    }

    /// Notes that the request with this `ackId` was carried out.
    pub(super) fn remember(&mut self, step: &Step<'_>, id: u64) {
        self.done.add(id);
        if let Some(queue) = &mut self.queue {
            queue.store_at.get_or_insert_with(|| step.now.next(STORE_EVERY));
        }
    }

    pub(super) fn store_if_due(&mut self, step: &mut Step<'_>) {
        if self.queue.as_mut().and_then(|queue| queue.store_at.take_if(|at| *at <= step.now)).is_some() {
            step.effects.push(Effect::Store(self.done.clone()));
        }
    }
}
