//! The messages that a link publishes itself: its state, probes, and the notes and repairs of conflicts. PURE.

use rookery_broker::mqtt::codec::{Ack, Packet, PacketId, Publish, QoS};
use rookery_broker::mqtt::session::internal::Route;
use rookery_metadata::Side;

use super::{End, Outputs, Splice};

/// The topic of a probe, if the link has no state topic. No filter that begins with a wildcard matches it.
const PROBE_TOPIC: &str = "$rookery/probe";
/// The packet identifier of a probe. Those of repairs follow it. They are below those of the link's subscriptions, and no
/// queue of this product uses them.
const PROBE: PacketId = PacketId::MIN.saturating_add(60_000);
/// The notes of a deleted link expire after so many seconds. A link's session lasts as long.
const NOTE_EXPIRY: u32 = 7 * 24 * 3600;

impl Splice<'_> {
    /// The message that tells the broker at `side` that the link is connected.
    pub(super) fn state(&self, side: Side) -> Option<Publish> {
        let topic = self.topics.state[side as usize].clone()?;
        Some(Publish { topic, retain: self.terms[side as usize].retains, payload: "1".into(), ..Publish::default() })
    }

    /// Sends a probe, if the trial is at that step.
    pub(super) fn probe(&mut self, out: &mut Outputs<'_>) {
        if !self.history.trial.is_probing() {
            return;
        }
        let state = self.state(Side::Remote);
        if state.is_some() {
            self.history.trial.trust_probes();
        }
        let message = state.unwrap_or_else(|| Publish { topic: PROBE_TOPIC.to_owned(), ..Publish::default() });
        let probe = Publish { qos: QoS::AtLeastOnce, packet_id: Some(PROBE), ..message };
        self.write(Side::Remote, &Packet::Publish(Box::new(probe)), out);
    }

    /// Updates the notes of conflicts. The own broker reads a note before the second message of its conflict, or before that
    /// message's acknowledgement.
    pub(super) fn write_notes(&mut self, out: &mut Outputs<'_>) {
        while let Some((name, payload)) = self.history.conflicts.take_note() {
            let topic = format!("{}{name:x}", self.topics.notes);
            let mut note = Publish { topic, payload: payload.into(), retain: true, ..Publish::default() };
            note.properties.message_expiry = Some(NOTE_EXPIRY);
            if self.terms[Side::Local as usize].retains {
                self.write(Side::Local, &Packet::Publish(Box::new(note)), out);
            }
        }
    }

    /// The topics whose retained messages the caller reads at the own broker, for [`Splice::repair`].
    pub fn take_conflicts(&mut self) -> Vec<String> {
        if !self.repairs.is_empty() {
            return Vec::new();
        }
        self.history.conflicts.take_due(self.terms[Side::Remote as usize].spare_window.max(1).into())
    }

    /// Gives the other broker these retained messages of the own broker, if they have won their conflicts. A topic that
    /// has none is represented by a deletion.
    pub fn repair(&mut self, messages: Vec<Publish>, out: &mut Outputs<'_>) {
        let has_window = self.terms[Side::Remote as usize].spare_window > 0;
        for (number, mut message) in (1..).zip(messages) {
            let topic = message.topic.clone();
            if !self.history.conflicts.on_read(&topic, &message.payload) {
                continue;
            }
            let mut route = Route::take(&mut message);
            route.clear();
            route.remember_topic(&topic);
            message.qos = message.qos.min(if has_window { QoS::AtLeastOnce } else { QoS::AtMostOnce });
            message.packet_id = Some(PROBE.saturating_add(number));
            message.retain = true;
            let has_topic = self.adapt(Side::Local, &mut message, route);
            let id = message.packet_id;
            let is_sent = has_topic && self.send(Side::Local, Box::new(message), out).is_ok();
            match id {
                Some(id) if is_sent => _ = self.repairs.insert(id, topic),
                _ => self.history.conflicts.on_repaired(&topic),
            }
        }
    }

    /// The other broker has answered a message that came from no queue.
    pub(super) fn on_own_answer(&mut self, answer: &Ack) -> Result<(), End> {
        if answer.reason.is_error() && !answer.reason.refuses_for_good() {
            // The repair is due again, and the probe times out.
            self.repairs.remove(&answer.packet_id);
        } else if let Some(topic) = self.repairs.remove(&answer.packet_id) {
            self.ignored_pings = 0;
            self.history.conflicts.on_repaired(&topic);
        } else if answer.packet_id == PROBE && self.history.trial.is_probing() {
            self.history.trial.on_probe_answer();
            return Err(End::Restart);
        }
        Ok(())
    }
}
