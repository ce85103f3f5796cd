//! The group streams that a client sends. Each fragment is published at once, and acknowledged when the worker has
//! confirmed it. Only this node knows the open streams.

use std::collections::{BTreeMap, VecDeque};

use rookery_base::clock::Moment;
use rookery_broker::mqtt::codec::{Ack, PacketId};
use rookery_webpubsub::data::Data;
use rookery_webpubsub::frames::{Failure, Reply};
use rookery_webpubsub::roles::Permission;
use rookery_webpubsub::streams::{Action, Fault, MAX_STREAMS, Position, Terms};

use super::JsonSession;
use super::requests::{outcome, permit};
use crate::session::Step;

/// What an open stream costs besides its ID and its group's name, bytes.
const STREAM_BYTES: usize = 256;

/// After an error, the stream ends.
type Progress = Result<(), (Failure, String)>;

#[derive(Default)]
pub(super) struct Streams {
    open: BTreeMap<String, Stream>,
    /// Their memory.
    pub bytes: usize,
    /// No stream's idle timeout ends before this.
    pub deadline: Option<Moment>,
}

struct Stream {
    terms: Terms,
    idle_at: Moment,
    /// The number of the next fragment.
    next: u64,
    /// The publishes that the worker has not confirmed, with their numbers, the oldest first.
    unconfirmed: VecDeque<(PacketId, u64)>,
    phase: Phase,
}

#[derive(PartialEq)]
enum Phase {
    Open,
    /// The sender has ended the stream. The last message waits until all fragments are confirmed: otherwise receivers
    /// could take a stream with a refused fragment for complete.
    Ending,
    /// The last message is published.
    Ended,
}

impl Stream {
    fn bytes(&self, id: &str) -> usize {
        STREAM_BYTES + id.len() + self.terms.group.len()
    }
}

impl JsonSession {
    pub(super) fn on_stream(&mut self, step: &mut Step<'_>, id: &str, action: Action) {
        if let Err((failure, why)) = self.act_on_stream(step, id, action) {
            self.fail_stream(step, id, (failure, &why));
        }
    }

    fn act_on_stream(&mut self, step: &mut Step<'_>, id: &str, action: Action) -> Progress {
        let Some(stream) = self.streams.open.get_mut(id) else {
            let Action::Start(terms) = action else {
                return Err((Failure::StreamNotFound, "the stream is not open at this node; start a new one".into()));
            };
            return self.open_stream(step, id, terms);
        };
        permit(step, Permission::SendToGroup, &stream.terms.group)?;
        stream.idle_at = step.now + stream.terms.idle();
        let expected = stream.next;
        match action {
            Action::Start(_) => return Err((Failure::BadRequest, "a stream with this ID was open already".into())),
            _ if stream.phase != Phase::Open => {}
            Action::KeepAlive => {}
            // A client repeats its unacknowledged fragments after a recovery.
            Action::Data(number, _) if number < expected => self.report_stream(step, id),
            Action::Data(number, _) if number > expected => self.reply(step, Reply::StreamNack { id, expected }),
            Action::Data(_, data) => return self.continue_stream(step, id, Some(data), None),
            Action::End(None) if !stream.unconfirmed.is_empty() => stream.phase = Phase::Ending,
            Action::End(error) => return self.continue_stream(step, id, None, error),
        }
        Ok(())
    }

    fn open_stream(&mut self, step: &mut Step<'_>, id: &str, terms: Terms) -> Progress {
        permit(step, Permission::SendToGroup, &terms.group)?;
        if terms.idle().is_zero() {
            return Err((Failure::BadRequest, "idleTimeoutMs is a number from 1".into()));
        }
        if self.streams.open.len() >= MAX_STREAMS {
            return Err((Failure::BadRequest, format!("a connection has at most {MAX_STREAMS} open streams")));
        }
        let idle_at = step.now + terms.idle();
        let stream = Stream { terms, idle_at, next: 1, unconfirmed: VecDeque::new(), phase: Phase::Open };
        self.streams.bytes += stream.bytes(id);
        self.streams.deadline = Some(self.streams.deadline.map_or(idle_at, |other| other.min(idle_at)));
        self.streams.open.insert(id.to_owned(), stream);
        self.count_memory(step);
        self.report_stream(step, id);
        Ok(())
    }

    fn continue_stream(&mut self, step: &mut Step<'_>, id: &str, data: Option<Data>, error: Option<Fault>) -> Progress {
        let packet = self.publish_next(step, id, data, error).map_err(|why| (Failure::InternalServerError, why))?;
        if packet.is_none() {
            self.report_stream(step, id);
        }
        Ok(())
    }

    /// Publishes a fragment. Without `data`, publishes the last message. Returns the packet that the worker will confirm.
    fn publish_next(
        &mut self,
        step: &mut Step<'_>,
        id: &str,
        data: Option<Data>,
        error: Option<Fault>,
    ) -> Result<Option<PacketId>, String> {
        let Some(stream) = self.streams.open.get(id).filter(|stream| stream.phase != Phase::Ended) else {
            return Ok(None);
        };
        let (Terms { group, no_echo, ttl, .. }, number, end_of_stream) =
            (stream.terms.clone(), stream.next, data.is_none());
        let position = Position { stream_id: id.to_owned(), stream_sequence_id: number, end_of_stream, error }.write();
        // The JavaScript client drops a message without a `dataType`, so the last one has an empty text.
        let packet = self.publish(step, (&group, Some(&position)), data.unwrap_or(Data::EMPTY), no_echo, ttl, None)?;
        if let Some(stream) = self.streams.open.get_mut(id) {
            stream.unconfirmed.extend(packet.map(|packet| (packet, number)));
            (stream.next, stream.phase) = (number + 1, if end_of_stream { Phase::Ended } else { Phase::Open });
        }
        Ok(packet)
    }

    /// Tells the sender how far the worker has confirmed a stream.
    fn report_stream(&mut self, step: &mut Step<'_>, id: &str) {
        let Some(stream) = self.streams.open.get(id) else { return };
        if stream.phase == Phase::Ended && stream.unconfirmed.is_empty() {
            self.forget_stream(step, id);
            self.reply(step, Reply::StreamClosed(id, Ok(())));
        } else {
            let expected = stream.unconfirmed.front().map_or(stream.next, |(_, number)| *number);
            self.reply(step, Reply::StreamAck { id, expected });
        }
    }

    /// Handles the worker's answer to a publish, if the publish belongs to a stream.
    pub(super) fn on_stream_puback(&mut self, step: &mut Step<'_>, answer: &Ack) {
        let found = self.streams.open.iter_mut().find_map(|(id, stream)| {
            stream.unconfirmed.remove(stream.unconfirmed.iter().position(|(packet, _)| *packet == answer.packet_id)?);
            if stream.unconfirmed.is_empty() {
                stream.unconfirmed.shrink_to_fit();
            }
            Some((id.clone(), stream.phase == Phase::Ending && stream.unconfirmed.is_empty()))
        });
        let Some((id, may_end)) = found else { return };
        match outcome(Some(answer.reason)) {
            Ok(()) if may_end => {
                if let Err((failure, why)) = self.continue_stream(step, &id, None, None) {
                    self.fail_stream(step, &id, (failure, &why));
                }
            }
            Ok(()) => self.report_stream(step, &id),
            // Later fragments may be delivered already, so a retry would break the order.
            Err((failure, why)) => self.fail_stream(step, &id, (failure, &why)),
        }
    }

    /// Ends a stream with an error for its sender and its receivers.
    pub(super) fn fail_stream(&mut self, step: &mut Step<'_>, id: &str, (failure, why): (Failure, &str)) {
        let for_receivers = if failure == Failure::BadRequest { Failure::Cancelled } else { failure };
        self.drop_stream(step, id, Some((for_receivers, why).into()));
        self.reply(step, Reply::StreamClosed(id, Err((failure, why))));
    }

    /// Publishes the last message, and does not wait for the worker.
    fn drop_stream(&mut self, step: &mut Step<'_>, id: &str, error: Option<Fault>) {
        // If this fails too, the receivers have idle timeouts of their own.
        let _ = self.publish_next(step, id, None, error);
        self.forget_stream(step, id);
    }

    fn forget_stream(&mut self, step: &mut Step<'_>, id: &str) {
        let Some(stream) = self.streams.open.remove(id) else { return };
        self.streams.bytes -= stream.bytes(id);
        self.count_memory(step);
    }

    pub(super) fn expire_streams(&mut self, step: &mut Step<'_>) {
        let idle = self.streams.open.iter().filter(|(_, stream)| stream.idle_at <= step.now);
        for id in idle.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.fail_stream(step, &id, (Failure::IdleTimeout, "the stream's sender was silent for too long"));
        }
        self.streams.deadline = self.streams.open.values().map(|stream| stream.idle_at).min();
    }

    /// Tells the receivers of all open streams that the sender has gone. It must precede the DISCONNECT for the worker.
    pub(super) fn cancel_streams(&mut self, step: &mut Step<'_>) {
        while let Some((id, stream)) = self.streams.open.first_key_value() {
            // The JavaScript client does not wait for `streamClosed`, so a sender often leaves right after the end.
            let error = (Failure::Cancelled, "the sender's connection has ended or moved");
            let (id, error) = (id.clone(), (stream.phase == Phase::Open).then(|| error.into()));
            self.drop_stream(step, &id, error);
        }
    }
}
