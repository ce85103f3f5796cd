//! A subscriber's answers to deliveries: PUBACK, PUBREC, PUBCOMP (MQTT 5 §4.3).
//!
//! An answer that does not fit the state of the delivery ends the connection and changes nothing. The session's next
//! connection continues the delivery from its last valid answer (MQTT-4.4.0-1).

use rookery_base::clock::Moment;

use super::window::Stage;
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
    pub fn on_puback(&mut self, now: Moment, out: &mut OutBuffer, packet_id: PacketId) -> Result<(), Ending> {
        match self.window.stage(packet_id) {
            Some(Stage::Sent(QoS::ExactlyOnce) | Stage::Reporting(_)) => {
                Err(contradiction("PUBACK for a QoS 2 publish"))
            }
            Some(Stage::Releasing) => Err(contradiction("PUBACK in response to PUBREL")),
            Some(Stage::Sent(_)) => {
                self.acknowledge(packet_id);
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
        let sent = self.window.inflight.iter().find(|sent| sent.id == packet_id);
        let kept =
            sent.and_then(|sent| Some(&sent.kept.as_ref()?.message)).or_else(|| self.feed()?.traced(packet_id))?;
        Some((kept.topic.to_string(), kept.dedup_key))
    }

    /// PUBREC: the client has the message, or refuses it (a reason code of 0x80 or more).
    ///
    /// # Errors
    /// The publish has QoS 1, or the client refuses a message that it has confirmed.
    pub fn on_pubrec(&mut self, now: Moment, out: &mut OutBuffer, ack: &Ack) -> Result<(), Ending> {
        let (packet_id, refused) = (ack.packet_id, ack.reason.is_error());
        match self.window.stage(packet_id) {
            Some(Stage::Sent(QoS::ExactlyOnce)) => {
                if let Some(feed) = self.window.feed_of(packet_id).filter(|_| !refused) {
                    feed.receive(packet_id);
                    return Ok(());
                }
                self.acknowledge(packet_id);
                if refused {
                    return self.pump(now, out);
                }
                self.window.releasing.made().push_back(packet_id);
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
                self.window.released(packet_id);
                self.finished = Some(now);
                self.pump(now, out)
            }
            Some(Stage::Sent(_)) => Err(contradiction("PUBCOMP before PUBREC")),
            Some(Stage::Reporting(_)) => Err(contradiction("PUBCOMP before PUBREL")),
            None => Ok(()),
        }
    }

    fn acknowledge(&mut self, packet_id: PacketId) {
        self.window.acknowledge(packet_id);
        self.loans.existing().into_iter().for_each(|loans| loans.acknowledge(packet_id));
    }

    pub(super) fn write_pubrel(&self, out: &mut OutBuffer, packet_id: PacketId, reason: ReasonCode) {
        let pubrel = Packet::Pubrel(Ack::new(packet_id, reason));
        if let Err(error) = out.write(|to| encode(&pubrel, self.version, to).map(|_| ())) {
            tracing::error!(%error, "bug: PUBREL could not be encoded and is not sent");
        }
    }
}
