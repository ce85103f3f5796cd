//! A subscriber's answers to deliveries: PUBACK, PUBREC, PUBCOMP (MQTT 5 §4.3).
//!
//! An answer that does not fit the state of the delivery ends the connection and changes nothing. The session's next
//! connection continues the delivery from its last valid answer (MQTT-4.4.0-1).

use rookery_base::clock::Moment;

use super::unacknowledged::{Source, Stage};
use super::{Ending, OutBuffer, Session};
use crate::mqtt::codec::{Ack, Packet, PacketId, QoS, ReasonCode, encode};

const fn contradiction(what: &'static str) -> Ending {
    Ending::with(ReasonCode::PROTOCOL_ERROR, what)
}

impl Session {
    /// PUBACK frees a place in the window.
    ///
    /// # Errors
    /// The publish has QoS 2.
    pub fn on_puback(
        &mut self,
        now: Moment,
        out: &mut OutBuffer,
        packet_id: PacketId,
        reason: ReasonCode,
    ) -> Result<(), Ending> {
        match self.window.stage(packet_id) {
            Some(Stage::Sent(QoS::ExactlyOnce) | Stage::Reporting(_)) => {
                Err(contradiction("PUBACK for a QoS 2 publish"))
            }
            Some(Stage::Releasing) => Err(contradiction("PUBACK in response to PUBREL")),
            Some(Stage::Sent(_)) => {
                self.finish(packet_id, reason);
                self.finished = Some(now);
                self.pump(now, out)
            }
            // The standard defines no error for a PUBACK with an unknown identifier.
            None => Ok(()),
        }
    }

    /// The topic and [`DedupKey::value`](super::DedupKey::value) of a publish that waits for PUBACK or PUBREC. `None` if
    /// the message is not kept.
    pub fn unacknowledged_publish(&self, packet_id: PacketId) -> Option<(String, u64)> {
        let kept = match &self.window.unacknowledged.get(packet_id)?.source {
            Source::Direct(kept) => &kept.as_ref()?.message,
            Source::Queue { traced, .. } => traced.as_ref()?,
            Source::Job(_) => return None,
        };
        Some((kept.topic.to_string(), kept.dedup_key))
    }

    /// PUBREC: the client has the message, or refuses it (a reason code of 0x80 or more).
    ///
    /// # Errors
    /// The publish has QoS 1, or the client refuses a message that it has confirmed.
    pub fn on_pubrec(&mut self, now: Moment, out: &mut OutBuffer, ack: &Ack) -> Result<(), Ending> {
        let (packet_id, refused) = (ack.packet_id, ack.reason.is_error());
        match self.window.stage(packet_id) {
            Some(Stage::Sent(QoS::ExactlyOnce)) if refused => {
                self.finish(packet_id, ack.reason);
                return self.pump(now, out);
            }
            Some(Stage::Sent(QoS::ExactlyOnce)) => {
                if self.receive(packet_id) != Some(Stage::Releasing) {
                    return Ok(());
                }
            }
            Some(Stage::Sent(_)) => return Err(contradiction("PUBREC for a QoS 1 publish")),
            Some(Stage::Reporting(_) | Stage::Releasing) if refused => {
                return Err(contradiction("PUBREC refuses a message that an earlier PUBREC accepted"));
            }
            Some(Stage::Reporting(_)) => return Ok(()),
            Some(Stage::Releasing) => {}
            None if refused => return Ok(()),
            // After a PUBREL, the client would take the repeated PUBLISH for a new message (P6). It answers that one too.
            None if self.feed().is_some_and(|feed| feed.may_resend(packet_id)) => return Ok(()),
            None => {
                self.write_pubrel(out, packet_id, ReasonCode::PACKET_ID_NOT_FOUND);
                return Ok(());
            }
        }
        self.write_pubrel(out, packet_id, ReasonCode::SUCCESS);
        Ok(())
    }

    /// PUBCOMP ends the delivery of a QoS 2 publish.
    ///
    /// # Errors
    /// The publish has QoS 1, or its PUBREC has not come.
    pub fn on_pubcomp(&mut self, now: Moment, out: &mut OutBuffer, packet_id: PacketId) -> Result<(), Ending> {
        if self.feed_mut().is_some_and(|feed| feed.is_cleared(packet_id)) {
            return Ok(());
        }
        match self.window.stage(packet_id) {
            Some(Stage::Releasing) => {
                self.finish(packet_id, ReasonCode::SUCCESS);
                self.finished = Some(now);
                self.pump(now, out)
            }
            Some(Stage::Sent(_)) => Err(contradiction("PUBCOMP before PUBREC")),
            Some(Stage::Reporting(_)) => Err(contradiction("PUBCOMP before PUBREL")),
            None => Ok(()),
        }
    }

    /// The client has given its last answer to a delivery. Tells the message's source.
    #[inline(always)]
    fn finish(&mut self, packet_id: PacketId, reason: ReasonCode) {
        let Some(entry) = self.window.unacknowledged.remove(packet_id) else { return };
        match (entry.source, &mut self.window.feed) {
            (Source::Queue { position, bytes, .. }, Some(feed)) => feed.finish(position, bytes, entry.stage),
            (Source::Job(job), _) => self.jobs.made().on_answer(&job, reason),
            (Source::Direct(_) | Source::Queue { .. }, _) => {}
        }
        self.finish_births();
    }

    /// Nothing acknowledges a birth message, so it is finished when the earlier messages of its queue are. Otherwise an
    /// unacknowledged will would be delivered again, without the birth message that followed it.
    pub(super) fn finish_births(&mut self) {
        if let Some(feed) = &mut self.window.feed {
            feed.finish_births(&self.window.unacknowledged);
        }
        if let Some(jobs) = self.jobs.existing() {
            jobs.finish_births(&self.window.unacknowledged);
        }
    }

    /// The client has a QoS 2 message. Tells the message's source, and returns the next stage.
    pub(super) fn receive(&mut self, packet_id: PacketId) -> Option<Stage> {
        let entry = self.window.unacknowledged.get_mut(packet_id)?;
        let stage = if let (Source::Queue { position, bytes, .. }, Some(feed)) = (&entry.source, &mut self.window.feed)
        {
            entry.stage = feed.receive(*position, *bytes);
            entry.stage
        } else {
            entry.stage = Stage::Releasing;
            if let Some(Source::Job(job)) = self.window.unacknowledged.replace_source(packet_id, Source::Direct(None)) {
                self.jobs.made().on_answer(&job, ReasonCode::SUCCESS);
            }
            Stage::Releasing
        };
        self.finish_births();
        Some(stage)
    }

    pub(super) fn write_pubrel(&self, out: &mut OutBuffer, packet_id: PacketId, reason: ReasonCode) {
        let pubrel = Packet::Pubrel(Ack::new(packet_id, reason));
        if let Err(error) = out.write(|to| encode(&pubrel, self.version, to).map(|_| ())) {
            tracing::error!(%error, "bug: PUBREL could not be encoded and is not sent");
        }
    }
}
