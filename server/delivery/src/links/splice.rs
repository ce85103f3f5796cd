//! Passes the packets of one session on to another, with their packet identifiers. PURE.
//!
//! The broker that sends a message thus gets its acknowledgements from the broker that receives it. Both keep their part of
//! each handshake, so a link that begins again, at any node, needs no memory of it.

mod copies;
mod messages;
mod own;
#[cfg(test)]
pub mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use rookery_base::clock::UnixMillis;
use rookery_broker::mqtt::codec::{
    Ack, Packet, PacketId, QoS, ReasonCode, RetainHandling, Sender, Unsubscribe, Version, decode, encode,
};
use rookery_metadata::Side;
use rookery_query::status::LinkCounts;
use rookery_shard::worker_api::cut;

use self::copies::copies;
pub use self::messages::{Letter, Receipt};
use self::messages::{Raw, Sent};
use super::conflicts::Conflicts;
use super::cover::Covers;
use super::lookups::{Deletions, Lookups};
use super::own_values::OwnValues;
use super::repeats::{Echoes, Overlaps};
use super::restarts::{Restarts, UPTIME_ID};
use super::retained::{Order, RetainedCopy};
use super::subscriptions::Subscriptions;
use super::topics::Topics;
use super::trial::{Shape, Trial};

/// Types of packets.
const PUBLISH: u8 = 3;
const PUBACK: u8 = 4;
const PUBREC: u8 = 5;
/// A server that answers so many pings, and none of the link's other packets, will not answer these.
const IGNORED_PINGS: u32 = 6;
const POSTPONED: &str = "the connection keeps ending while retained messages are copied; the next copy is delayed";

/// The write buffers of the two connections.
pub type Outputs<'a> = [&'a mut BytesMut; 2];

/// What a broker has agreed to.
#[derive(Clone, Debug)]
pub struct Terms {
    /// Identifies it in the messages that have left it.
    pub name: String,
    /// The names that it has at each of the link's URLs, unless it has an ID.
    pub url_names: Vec<String>,
    pub version: Version,
    /// Whether it knows links. It then names the messages that it rejects, and sends each message once.
    pub is_rookery: bool,
    /// Whether it has accepted the bridge bit of MQTT 3.1.1. It then keeps RETAIN, and sends no echo.
    pub has_bridge_bit: bool,
    pub had_session: bool,
    pub max_qos: QoS,
    pub max_packet: usize,
    pub retains: bool,
    pub has_subscription_ids: bool,
    /// The part of this broker's Receive Maximum that is reserved for repairs of retained messages.
    pub spare_window: u16,
}

impl Terms {
    /// Whether only the messages that a SUBSCRIBE brings have RETAIN.
    fn clears_retain(&self) -> bool {
        self.version == Version::V311 && !self.has_bridge_bit
    }
}

/// Why the link closes both connections. Closing them loses no queued message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// A broker has failed, for a reason that no message causes.
    Outage(Side, String),
    /// A broker has failed, perhaps because of a message that it was sent.
    Suspicious(Side, String),
    /// Nothing has failed, but the link needs its messages again, or another window.
    Restart,
}

/// What outlasts a pair of connections, for each side.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The messages from this side.
    pub counts: [LinkCounts; 2],
    /// How many of them have left its queue.
    pub dequeued: [u64; 2],
    /// Whether this side may remember packet identifiers that the other one has forgotten. It would take new messages with
    /// these identifiers for repetitions.
    pub is_stale: [bool; 2],
    /// Whether the link is so new that a session at its server can only be that of an earlier link.
    pub is_new: bool,
    /// Whether the session at the other broker is known to lack subscriptions.
    pub has_new_filters: bool,
    /// Why the last message was rejected or not restored.
    pub refusal: Option<String>,
    pub trial: Trial,
    /// Messages from this side that are set aside when they come again, with the reason.
    rejected: [BTreeMap<PacketId, (Shape, String)>; 2],
    /// Whether the session at this side has begun since the last pair of connections. It then remembers no identifier.
    is_fresh: [bool; 2],
    /// Whether the other broker has lost the link's session since the last copy of retained messages.
    has_lost_session: bool,
    /// The other broker has got the retained messages that were published here before this time. 0 if that is unknown.
    pub carried_until: UnixMillis,
    /// Set when the other broker is known to have all but the latest messages. The caller then moves `carried_until`.
    pub is_in_step: bool,
    /// For the next pair of connections.
    own_values: OwnValues,
    lookups: Lookups,
    /// The UNSUBSCRIBEs of lookups that have no answer yet.
    open_lookups: BTreeMap<PacketId, Unsubscribe>,
    /// The deletions that have passed the link. That the own broker has no message proves no deletion: its store may be
    /// full, or restored from a backup.
    deletions: Deletions,
    /// The topics that went missing at a server that kept running. A later restart does not bring them back.
    missed_deletions: Deletions,
    pub restarts: Restarts,
    /// Whether this node knows the retained messages that have passed the link lately. Another node may have run it.
    knows_writes: bool,
    echoes: Echoes,
    conflicts: Conflicts,
    covers: Covers,
    /// See [`RetainedCopy::new`].
    copy_failures: u32,
}

impl History {
    pub fn new(is_new: bool) -> Self {
        Self { is_new, knows_writes: is_new, ..Self::default() }
    }

    /// The broker at `side` had no session for the link.
    pub fn on_new_session(&mut self, side: Side) {
        self.is_fresh[side as usize] = true;
        self.is_stale[side.other() as usize] = true;
        self.has_lost_session |= side == Side::Remote;
        if side == Side::Local {
            self.trial.forget_witness();
        }
    }

    /// The link was changed, so the other broker may accept what it has rejected.
    pub fn forget_rejections(&mut self) {
        self.trial = Trial::default();
        self.rejected = <_>::default();
        self.copy_failures = 0;
        self.restarts.forget_failures();
        self.covers = Covers::default();
    }

    /// The link may now reach another broker than before, which may have a session from an earlier time.
    pub fn on_other_server(&mut self) {
        self.is_stale = [true; 2];
        self.carried_until = UnixMillis::default();
    }
}

/// The handshakes of the messages from one side.
#[derive(Debug, Default)]
struct Flow {
    /// The messages that wait for PUBACK or PUBREC.
    sent: BTreeMap<PacketId, Sent>,
    /// How many messages have come.
    count: u64,
    /// The same at the last tick.
    count_at_tick: u64,
    /// The size of the packets in `sent`.
    kept_bytes: usize,
    /// The PUBRELs whose PUBCOMP is passed on.
    released: BTreeSet<PacketId>,
    /// How many PUBCOMPs of each identifier are due that nobody waits for.
    unawaited: BTreeMap<PacketId, u32>,
}

/// The state of one pair of connections.
#[derive(Debug)]
pub struct Splice<'a> {
    topics: &'a Topics,
    terms: [Terms; 2],
    flows: [Flow; 2],
    subscriptions: [Subscriptions; 2],
    /// Whether both brokers have answered the first subscriptions.
    is_subscribed: bool,
    copy: RetainedCopy,
    has_copied: bool,
    /// Set until a server that is asked first has sent its retained messages.
    own_values: Option<OwnValues>,
    /// Set until the first copy has ended, if the server allows lookups.
    lookups: Option<Lookups>,
    /// The retained messages that a server of MQTT 3.1.1 sends back when the link copies from there.
    copied: Echoes,
    overlaps: Overlaps,
    /// The topics of the repairs that wait for their PUBACK.
    repairs: BTreeMap<PacketId, String>,
    /// [`History::dequeued`] of the other broker at the last tick.
    dequeued_at_tick: u64,
    /// Whether the other broker has answered a ping since the last tick, and how often since it answered anything else.
    has_pong: bool,
    ignored_pings: u32,
    /// The subscriptions that were refused.
    refused: Vec<String>,
    /// Rejected messages. The caller stores them, and then calls [`Splice::on_set_aside`].
    pub letters: Vec<Letter>,
    pub history: &'a mut History,
}

fn ack(id: PacketId) -> Ack {
    Ack::new(id, ReasonCode::SUCCESS)
}

fn explained(reason: ReasonCode, text: Option<&str>) -> String {
    text.map_or_else(|| reason.to_string(), |text| format!("{reason} ({})", cut(text)))
}

/// Whether a server may give this reason because of one message.
fn may_blame_message(reason: ReasonCode) -> bool {
    reason.refuses_for_good()
        || matches!(
            reason,
            ReasonCode::NORMAL_DISCONNECTION
                | ReasonCode::UNSPECIFIED_ERROR
                | ReasonCode::MALFORMED_PACKET
                | ReasonCode::PROTOCOL_ERROR
                | ReasonCode::IMPLEMENTATION_SPECIFIC
                | ReasonCode::QUOTA_EXCEEDED
                | ReasonCode::RETAIN_NOT_SUPPORTED
        )
}

impl<'a> Splice<'a> {
    /// Both brokers have sent their CONNACK.
    pub fn begin(topics: &'a Topics, terms: [Terms; 2], history: &'a mut History, out: &mut Outputs<'_>) -> Self {
        history.trial.begin_connection();
        if topics.is_two_way {
            history.conflicts.begin_connection();
        } else {
            history.conflicts = Conflicts::default();
        }
        history.covers.begin_connection();
        let server = &terms[Side::Remote as usize];
        history.restarts.begin_connection(&server.name);
        let copies = copies(topics, server);
        if !(copies && topics.is_two_way) {
            // Nothing is to be restored, also if the link gets other options later.
            history.restarts.on_checked();
        }
        let order = history.order(topics, server);
        let mut own_values = std::mem::take(&mut history.own_values);
        own_values.is_asked = order == Order::ServerAtOnce;
        history.knows_writes = true;
        let lookups = std::mem::take(&mut history.lookups);
        let copy = RetainedCopy::new((copies && !history.trial.is_running()).then_some(order), history.copy_failures);
        let mut it = Self {
            topics,
            flows: Default::default(),
            subscriptions: Side::BOTH
                .map(|side| Subscriptions::new(topics, side, &terms[side as usize], &history.covers)),
            is_subscribed: false,
            // A copy that keeps failing may fail at a lookup, or at a restored message.
            lookups: (history.looks_up(topics, server) && !copy.is_postponed()).then_some(lookups),
            copy,
            has_copied: false,
            own_values: history.asks_server_first(topics, server).then_some(own_values),
            copied: Echoes::default(),
            overlaps: Overlaps::default(),
            repairs: BTreeMap::new(),
            dequeued_at_tick: history.dequeued[Side::Remote as usize],
            has_pong: false,
            ignored_pings: 0,
            refused: Vec::new(),
            letters: Vec::new(),
            terms,
            history,
        };
        for side in Side::BOTH {
            let is_fresh = std::mem::take(&mut it.history.is_fresh[side as usize]);
            it.history.is_stale[side as usize] &= !is_fresh && topics.reads(side.other()) && it.takes_qos_2(side);
            if it.history.is_stale[side as usize] {
                for id in (1..=u16::MAX).filter_map(PacketId::new) {
                    it.flows[side.other() as usize].unawaited.insert(id, 1);
                    it.write(side, &Packet::Pubrel(ack(id)), out);
                }
            }
            // In both directions, the server's stored messages must wait for the own ones.
            let is_urgent = it.history.has_new_filters && !topics.is_two_way;
            if is_urgent || !(copies && it.subscribes_to_copy(side)) {
                it.subscribe(side, RetainHandling::Never, out);
            }
            if let Some(state) = it.state(side) {
                it.write(side, &Packet::Publish(Box::new(state)), out);
            }
        }
        it.end_open_lookups(out);
        it.probe(out);
        it.is_subscribed = it.are_settled();
        it
    }

    fn subscribe(&mut self, side: Side, retained: RetainHandling, out: &mut Outputs<'_>) {
        for packet in self.subscriptions[side as usize].request(retained) {
            self.write(side, &packet, out);
        }
    }

    fn are_settled(&self) -> bool {
        self.subscriptions.iter().all(Subscriptions::are_settled)
    }

    /// The highest QoS with which messages travel. `None` until the subscriptions are granted.
    pub fn qos(&self) -> Option<QoS> {
        let lacks_filters = self.history.has_new_filters && self.topics.reads(Side::Remote);
        (self.is_subscribed && !lacks_filters)
            .then(|| self.subscriptions.iter().fold(self.topics.qos, |qos, it| qos.min(it.allowed)))
    }

    /// What keeps the link from doing all that its owner has asked for.
    pub fn warnings(&self) -> impl Iterator<Item = &str> {
        let trial = "the other broker keeps failing at one message; the bridge tries whether it accepts others";
        let own = [self.history.trial.is_running().then_some(trial), self.copy.is_postponed().then_some(POSTPONED)];
        let wider = &self.subscriptions[Side::Remote as usize].warnings;
        self.refused.iter().chain(wider).map(String::as_str).chain(own.into_iter().flatten())
    }

    fn takes_qos_2(&self, side: Side) -> bool {
        self.terms[side as usize].max_qos.min(self.topics.qos) == QoS::ExactlyOnce
    }

    /// Whether the messages from `source` may have to stand trial.
    fn is_tried(&self, source: Side) -> bool {
        source == Side::Local && !self.terms[Side::Remote as usize].is_rookery
    }

    /// A second has passed. `lags`: the backlog has old messages.
    pub fn tick(&mut self, lags: bool, out: &mut Outputs<'_>) -> Result<(), End> {
        self.history.echoes.tick();
        let outgoing = &self.flows[Side::Local as usize];
        let is_sending = !outgoing.sent.is_empty();
        let is_subscribing = !self.subscriptions[Side::Remote as usize].are_settled()
            || self.lookups.as_ref().is_some_and(Lookups::are_pending);
        let has_pong = std::mem::take(&mut self.has_pong);
        let is_waiting = is_sending || is_subscribing || !outgoing.released.is_empty() || !self.repairs.is_empty();
        self.ignored_pings = if is_waiting { self.ignored_pings + u32::from(has_pong) } else { 0 };
        if self.ignored_pings >= IGNORED_PINGS {
            let what = if is_subscribing { "a subscription" } else { "a message" };
            let hint = if self.takes_qos_2(Side::Remote) { "; if it has no QoS 2, give the rules QoS 1" } else { "" };
            return Err(End::Suspicious(Side::Remote, format!("it responds to pings, but not to {what}{hint}")));
        }
        if self.history.trial.tick(is_sending) {
            return Err(End::Restart);
        }
        if self.topics.is_two_way {
            self.tick_conflicts(lags);
        }
        if !self.copy.is_done() {
            self.tick_copy(lags, out);
        }
        self.history.is_in_step |= has_pong && self.has_copied && !lags;
        self.history.covers.tick();
        self.write_notes(out);
        self.switch_filters();
        Ok(())
    }

    /// Changes between wider filters and those of the rules, if that is due. A reconnect would lose messages with QoS 0,
    /// and those of a clean session.
    fn switch_filters(&mut self) {
        let server = &mut self.terms[Side::Remote as usize];
        let current = &mut self.subscriptions[Side::Remote as usize];
        let is_ready = current.are_settled() && self.has_copied && self.copy.is_done();
        if !is_ready || current.is_narrowed == self.history.covers.are_given_up(server) {
            return;
        }
        *current = Subscriptions::new(self.topics, Side::Remote, server, &self.history.covers);
        // A SUBSCRIBE brings stored messages, which must not replace newer own ones or count as doubled. So it is the
        // last step of a copy, as in a resumed session.
        server.had_session = true;
        self.copy = RetainedCopy::new(Some(Order::OwnFirst), 0);
    }

    /// The connections have ended.
    pub fn end(&mut self, end: &End) {
        let End::Suspicious(side, why) = end else { return };
        for filter in self.subscriptions[*side as usize].unanswered_covers() {
            self.history.covers.on_failure(filter);
        }
        self.history.copy_failures += u32::from(self.copy.is_copying());
        let sent = &self.flows[side.other() as usize].sent;
        let oldest = sent.iter().min_by_key(|(_, it)| it.number).map(|(id, it)| (*id, it.shape));
        if self.is_tried(side.other())
            && self.history.trial.on_failure(oldest, sent.len())
            && let Some((id, shape)) = oldest
        {
            let why = format!("it failed at this message each time, but accepted another one ({why})");
            self.history.rejected[side.other() as usize].insert(id, (shape, why));
        }
    }

    /// Whether the other side has yet to answer a message of `source`.
    pub fn has_unanswered(&self, source: Side) -> bool {
        !self.flows[source as usize].sent.is_empty()
    }

    /// Handles a packet of the broker at `from`.
    pub fn on_frame(&mut self, from: Side, first_byte: u8, body: &[u8], out: &mut Outputs<'_>) -> Result<(), End> {
        if from == Side::Remote {
            self.history.conflicts.on_packet();
            self.history.restarts.on_packet();
        }
        let why = match decode(Some(self.terms[from as usize].version), Sender::Server, first_byte, body) {
            Ok(Packet::Publish(message)) => {
                self.on_publish(from, message, Raw { first_byte, body }, out);
                return Ok(());
            }
            Ok(packet) => return self.on_packet(from, packet, out),
            Err(why) => why,
        };
        // These would come again on each connection.
        let id = body.first_chunk().and_then(|id| PacketId::new(u16::from_be_bytes(*id)));
        match (first_byte >> 4, id) {
            // A server has passed on what its publisher must not send.
            (PUBLISH, _) => {
                let why = format!("it is invalid, and its dead letter has the whole packet: {why}");
                self.on_unreadable(from, Raw { first_byte, body }, body, why);
                Ok(())
            }
            // Mosquitto refuses a message with this code, which the standard does not allow here.
            (PUBACK | PUBREC, Some(id)) if body.get(2) == Some(&ReasonCode::PACKET_TOO_LARGE.value()) => {
                self.on_answer(from.other(), &Ack::new(id, ReasonCode::PACKET_TOO_LARGE), out)
            }
            _ => Err(End::Outage(from, format!("it sent an invalid packet: {why}"))),
        }
    }

    /// Handles the beginning of a packet that is too large to be read.
    pub fn on_cut_frame(&mut self, from: Side, first_byte: u8, body: &[u8]) -> Result<(), End> {
        if first_byte >> 4 != PUBLISH {
            return Err(End::Outage(from, "it sent a packet that is too large".to_owned()));
        }
        let why = "it is far larger than packet_bytes, and its dead letter has no payload".to_owned();
        self.on_unreadable(from, Raw { first_byte, body }, &[], why);
        Ok(())
    }

    fn on_packet(&mut self, from: Side, packet: Packet, out: &mut Outputs<'_>) -> Result<(), End> {
        if from == Side::Remote && matches!(packet, Packet::Pubcomp(_) | Packet::Suback(_)) {
            self.ignored_pings = 0;
        }
        match packet {
            Packet::Puback(answer) | Packet::Pubrec(answer) => self.on_answer(from.other(), &answer, out)?,
            Packet::Pubrel(Ack { packet_id, .. }) if self.takes_qos_2(from.other()) => {
                if self.flows[from as usize].released.insert(packet_id) {
                    self.write(from.other(), &Packet::Pubrel(ack(packet_id)), out);
                }
            }
            Packet::Pubrel(Ack { packet_id, .. }) => self.write(from, &Packet::Pubcomp(ack(packet_id)), out),
            Packet::Pubcomp(Ack { packet_id, .. }) => self.on_completed(from.other(), packet_id, out),
            Packet::Suback(answer)
                if from == Side::Remote && self.lookups.as_mut().is_some_and(|it| it.on_answer(&answer)) =>
            {
                self.look_up(out);
            }
            Packet::Suback(answer) if from == Side::Remote && answer.packet_id == UPTIME_ID => {
                self.on_uptime_answer(&answer);
            }
            Packet::Suback(answer) => {
                let warning = self.subscriptions[from as usize].on_answer(&answer, &mut self.history.covers);
                let warning = warning.map_err(|why| End::Outage(from, why))?.map(|it| format!("{}: {it}", from.name()));
                self.refused.extend(warning.filter(|it| !self.refused.contains(it)));
                for packet in self.subscriptions[from as usize].follow_up() {
                    self.write(from, &packet, out);
                }
                self.is_subscribed |= self.are_settled();
                if from == Side::Remote && self.subscriptions[from as usize].are_settled() {
                    self.history.has_new_filters = false;
                }
            }
            Packet::Unsuback(answer) => _ = self.history.open_lookups.remove(&answer.packet_id),
            Packet::Pingresp => self.has_pong |= from == Side::Remote,
            Packet::Disconnect(end) => {
                // The link sends no more than the other side, which has the same limit.
                self.history.is_stale[from as usize] |= end.reason == ReasonCode::RECEIVE_MAXIMUM_EXCEEDED;
                let why =
                    format!("it disconnected: {}", explained(end.reason, end.properties.reason_string.as_deref()));
                return Err(if may_blame_message(end.reason) {
                    End::Suspicious(from, why)
                } else {
                    End::Outage(from, why)
                });
            }
            other => return Err(End::Outage(from, format!("it sent an unexpected {:?}", other.packet_type()))),
        }
        Ok(())
    }

    fn on_completed(&mut self, source: Side, id: PacketId, out: &mut Outputs<'_>) {
        let flow = &mut self.flows[source as usize];
        if let Some(due) = flow.unawaited.remove(&id) {
            flow.unawaited.extend((due > 1).then_some((id, due - 1)));
            self.history.is_stale[source.other() as usize] &= !flow.unawaited.is_empty();
        } else if flow.released.remove(&id) {
            self.write(source, &Packet::Pubcomp(ack(id)), out);
        }
    }

    fn write(&self, to: Side, packet: &Packet, out: &mut Outputs<'_>) {
        // Acknowledgements, checked filters and a checked topic can always be encoded.
        let _ = encode(packet, self.terms[to as usize].version, out[to as usize]);
    }
}
