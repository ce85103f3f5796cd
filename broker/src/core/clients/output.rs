//! Output to clients: messages, acknowledgements and other packets.

use std::collections::BTreeMap;

use bytes::BytesMut;
use rookery_base::clock::Moment;

use super::connection::{Conn, Phase};
use super::{Client, Clients};
use crate::core::keys::ConnKey;
use crate::core::tenants::Receiver;
use crate::core::view::Transport;
use crate::mqtt::codec::{Packet, PacketId, QoS, ReasonCode, Version, encode, encode_within};
use crate::mqtt::session::{Capacity, Delivery, Ending, GroupDelivery, LARGE_BYTES, Message, OutBuffer, connect};

/// First bytes of the acknowledgements that the server sends (MQTT 5 §2.1.2).
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBCOMP: u8 = 0x70;

/// Why a message was not offered to a client's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skipped {
    /// The client is gone.
    Gone,
    /// Its tenant has reached a memory limit, and the message would have to be queued.
    MemoryLimit,
    /// The client gets the message from its session's shard.
    Fed,
    /// The client may have the subscription, but not this topic.
    Forbidden,
}

impl Conn {
    /// Appends a packet that the server made itself.
    pub(super) fn write(&mut self, version: Version, packet: &Packet) {
        if let Err(error) = self.out.write(|to| encode(packet, version, to).map(|_| ())) {
            tracing::error!(%error, "a packet for a client cannot be encoded and is not sent");
        }
    }

    /// Appends a packet unless it is larger than `most` bytes; returns whether it was.
    fn write_within(&mut self, version: Version, packet: Packet, most: usize) -> bool {
        self.out.write(|to| encode_within(packet, version, most, to).map(|_| ())).is_ok()
    }
}

impl Clients {
    /// Delivers a message to a client, or queues it in the session. `limited`: does not queue it.
    ///
    /// # Errors
    /// Why the message was not offered to the session.
    #[inline]
    pub fn deliver(
        &mut self,
        now: Moment,
        to: &Receiver,
        message: &mut Message<'_>,
        limited: bool,
    ) -> Result<Delivery, Skipped> {
        let Some(conn) = self.conn_mut(to.conn) else { return Err(Skipped::Gone) };
        let retain = message.retain && to.retain_as_published;
        let path_qos = message.path_qos().min(to.qos);
        let is_queued = path_qos != QoS::AtMostOnce && message.share.is_none();
        let client = match &mut conn.phase {
            Phase::Active(client) if is_queued && client.session.feed().is_some() => return Err(Skipped::Fed),
            Phase::Resuming(it) if is_queued && it.client().session.feed().is_some() => return Err(Skipped::Fed),
            Phase::Active(client) if client.admitted().acl.hides(message.topic) => return Err(Skipped::Forbidden),
            Phase::Active(client) => {
                if limited && !takes_at_once(client, &conn.out, path_qos) {
                    return Err(Skipped::MemoryLimit);
                }
                let outcome = client.session.deliver(now, &mut conn.out, message, to.qos, retain, &to.ids);
                if message.retain && !matches!(outcome, Delivery::Dropped(_)) {
                    client.saw_retained(message);
                }
                if outcome == Delivery::Written && !conn.dirty {
                    conn.dirty = true;
                    self.dirty.push(to.conn);
                }
                return Ok(outcome);
            }
            Phase::Resuming(resuming) => resuming.client_mut(),
            _ => return Err(Skipped::Gone),
        };
        if client.admitted().acl.hides(message.topic) {
            return Err(Skipped::Forbidden);
        }
        if limited {
            return Err(Skipped::MemoryLimit);
        }
        Ok(client.session.deliver_before_connack(now, message, to.qos, retain, &to.ids))
    }

    /// Whether a client could get a message of `bytes` bytes now, and whether it is connected. `limited`: the message
    /// may not be queued.
    pub fn capacity(&self, key: ConnKey, limited: bool, qos: QoS, bytes: usize) -> (Capacity, bool) {
        let Some(conn) = self.conn(key) else { return (Capacity::None, false) };
        match &conn.phase {
            Phase::Active(client) if limited && !takes_at_once(client, &conn.out, qos) => (Capacity::None, true),
            Phase::Active(client) => (client.session.capacity(&conn.out, qos, bytes), true),
            Phase::Resuming(resuming) => (resuming.client().session.capacity_before_connack(qos, bytes), false),
            _ => (Capacity::None, false),
        }
    }

    /// Delivers publishes of one topic at QoS 0. Also returns the bytes written. `None` if the client is not served.
    pub fn deliver_group<'a>(
        &mut self,
        key: ConnKey,
        topic: &str,
        payloads: impl Iterator<Item = &'a [u8]>,
    ) -> Option<(GroupDelivery, usize)> {
        let (client, out) = self.connected(key).filter(|(client, _)| !client.admitted().acl.hides(topic))?;
        let before = out.len();
        let delivered = client.session.deliver_group(out, topic, payloads);
        let bytes = out.len() - before;
        if delivered.written > 0 {
            self.mark_dirty(key);
        }
        Some((delivered, bytes))
    }

    /// Delivers a message to one client only, such as a retained message; `None` if the client is not served. The
    /// caller must mark the connection dirty.
    pub fn deliver_own(
        &mut self,
        now: Moment,
        key: ConnKey,
        message: &mut Message<'_>,
        qos: QoS,
        retain: bool,
        ids: &[u32],
    ) -> Option<Delivery> {
        let (client, out) = self.connected(key).filter(|(client, _)| !client.admitted().acl.hides(message.topic))?;
        Some(client.session.deliver(now, out, message, qos, retain, ids))
    }

    /// The client that is served over the connection, and its output.
    #[inline]
    pub fn connected(&mut self, key: ConnKey) -> Option<(&mut Client, &mut OutBuffer)> {
        let conn = self.conn_mut(key)?;
        match &mut conn.phase {
            Phase::Active(client) => Some((client, &mut conn.out)),
            _ => None,
        }
    }

    /// Sends a packet to the client that is served.
    pub fn send(&mut self, key: ConnKey, packet: &Packet) {
        let Some(conn) = self.conn_mut(key) else { return };
        if let Phase::Active(client) = &conn.phase {
            let version = client.session.version;
            conn.write(version, packet);
            self.mark_dirty(key);
        }
    }

    /// Answers a PUBREL.
    pub fn send_pubcomp(&mut self, key: ConnKey, packet_id: PacketId, reason: ReasonCode) {
        self.send_ack(key, PUBCOMP, packet_id, reason);
    }

    /// Answers a PUBLISH of QoS 2 that was delivered already.
    pub fn send_pubrec(&mut self, key: ConnKey, packet_id: PacketId) {
        self.send_ack(key, PUBREC, packet_id, ReasonCode::SUCCESS);
    }

    fn send_ack(&mut self, key: ConnKey, kind: u8, packet_id: PacketId, reason: ReasonCode) {
        if let Some((client, out)) = self.connected(key) {
            let version = client.session.version;
            out.write(|to| acknowledgement(to, version, kind, packet_id, reason));
            self.mark_dirty(key);
        }
    }

    /// Writes the acknowledgements that are due, in order.
    pub fn send_due_acks(&mut self, key: ConnKey) {
        let Some(conn) = self.conn_mut(key) else { return };
        let Phase::Active(client) = &mut conn.phase else { return };
        let session = &mut client.session;
        let (version, paused) = (session.version, session.paused());
        let mut any = false;
        while let Some((packet_id, qos, reason)) = session.acks.pop_due() {
            let kind = match qos {
                QoS::ExactlyOnce => PUBREC,
                QoS::AtLeastOnce => PUBACK,
                QoS::AtMostOnce => continue,
            };
            conn.out.write(|to| acknowledgement(to, version, kind, packet_id, reason));
            any = true;
        }
        while let Some((packet_id, _, reason)) = session.handshakes().and_then(|it| it.completions.pop_due()) {
            conn.out.write(|to| acknowledgement(to, version, PUBCOMP, packet_id, reason));
            any = true;
        }
        let resumes = paused && !session.paused();
        if any {
            self.mark_dirty(key);
        }
        if resumes {
            self.resume(key);
        }
    }

    /// Sends the session's unacknowledged and queued messages over its new connection.
    pub fn send_waiting(&mut self, now: Moment, key: ConnKey) -> Result<(), Ending> {
        self.connected(key).map_or(Ok(()), |(client, out)| client.session.resume(now, out))
    }

    /// Tells the client why its connection ends (MQTT 5 only). The DISCONNECT names other servers if the client's
    /// Maximum Packet Size allows it.
    pub fn send_disconnect(&mut self, key: ConnKey, ending: Ending, elsewhere: &BTreeMap<Transport, String>) {
        let Some(conn) = self.conn_mut(key) else { return };
        let Phase::Active(client) = &conn.phase else { return };
        tracing::debug!(client = %client.id(), from = %conn.from, reason = %ending.reason, what = ending.what, "connection ended");
        let (version, most) = (client.session.version, client.session.max_packet());
        let wanted = client.session.wants_problem_information;
        let elsewhere = elsewhere.get(&conn.transport).map(String::as_str);
        let packets = [elsewhere, None].into_iter().filter_map(|to| ending.packet(version, wanted, to));
        let _first_that_fits = packets.map(|packet| conn.write_within(version, packet, most)).find(|written| *written);
    }

    /// Answers the CONNECT with a refusal, which names other servers in the same way.
    pub fn send_refusal(
        &mut self,
        key: ConnKey,
        ending: Ending,
        version: Version,
        elsewhere: &BTreeMap<Transport, String>,
    ) {
        let Some(conn) = self.conn_mut(key) else { return };
        let _first_that_fits = [elsewhere.get(&conn.transport).map(String::as_str), None].into_iter().any(|to| {
            let (packet, most) = connect::refusal(ending, conn.connect(), to);
            conn.write_within(version, packet, most)
        });
    }
}

/// Whether a message would go straight to the client's socket. A client that reads but does not acknowledge has no output,
/// and would still queue it, or keep it for its shared subscription.
#[cold]
fn takes_at_once(client: &Client, out: &OutBuffer, qos: QoS) -> bool {
    let keeps_little = qos == QoS::AtMostOnce || client.session.shared_bytes() < LARGE_BYTES;
    out.is_empty() && keeps_little && client.session.capacity(out, qos, 0) == Capacity::Now
}

/// An acknowledgement in its short form, where the version has one (MQTT 5 §3.4.2.1).
fn acknowledgement(to: &mut BytesMut, version: Version, first_byte: u8, packet_id: PacketId, reason: ReasonCode) {
    let id = packet_id.get().to_be_bytes();
    if version == Version::V311 || reason == ReasonCode::SUCCESS {
        to.extend_from_slice(&[first_byte, 2, id[0], id[1]]);
    } else {
        to.extend_from_slice(&[first_byte, 3, id[0], id[1], reason.value()]);
    }
}
