//! Splits a client's bytes into packets, and calls the handler of each packet.

use bytes::{Buf, BytesMut};
use rookery_base::clock::Moment;
use rookery_base::limits::USUAL_PACKET_BYTES;

use super::{ConnKey, Core, Effect};
use crate::mqtt::codec::{
    DecodeError, Frame, Packet, PacketType, ReasonCode, Sender, Version, decode, packet_len, plain_puback, split,
    split_mqtt_31,
};
use crate::mqtt::session::Ending;

/// The rest of a buffer moves to a new one once this much of it was parsed, bytes.
const KEPT_BUFFER_BYTES: usize = 4 << 10;

/// Whether a packet was handled.
pub(super) enum Taken {
    /// It was.
    Yes,
    /// It had no effect, and is handled again when its connection may continue.
    NotYet,
}

/// A client's error, and how the connection ends.
pub(super) enum Fault {
    /// Invalid bytes.
    Decode(DecodeError),
    /// CONNACK with a reason, then close.
    Refuse(Ending, Version),
    /// Close without an answer (MQTT 5 §4.13: none is allowed before CONNECT).
    Silent(&'static str),
    /// DISCONNECT with a reason, then close.
    End(Ending),
}

impl Fault {
    pub fn ending(&self) -> Ending {
        match *self {
            Self::Decode(DecodeError { reason, what, .. }) => Ending::with(reason, what),
            Self::Refuse(ending, _) | Self::End(ending) => ending,
            Self::Silent(what) => Ending::with(ReasonCode::PROTOCOL_ERROR, what),
        }
    }
}

// Without `#[cold]`, the compiler treats the success path behind several `?` as rare, and inlines little there.
impl From<DecodeError> for Fault {
    #[cold]
    #[inline(never)]
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}

impl From<Ending> for Fault {
    #[cold]
    #[inline(never)]
    fn from(ending: Ending) -> Self {
        Self::End(ending)
    }
}

impl Core {
    pub(super) fn on_read(&mut self, now: Moment, key: ConnKey, mut bytes: &[u8], out: &mut Vec<Effect>) {
        let Some((mut unread, tenant)) = self.clients.take_unread(key) else { return };
        if let Some(tenant) = tenant {
            self.tenants[tenant].count_bytes_received(bytes.len());
        }
        if !unread.is_empty() {
            // Only the rest of a packet that has begun is copied. The packets after it are parsed where they are.
            let missing = packet_len(&unread).filter(|total| *total > unread.len()).map(|total| total - unread.len());
            let (first, later) = bytes.split_at(missing.unwrap_or(usize::MAX).min(bytes.len()));
            unread.extend_from_slice(first);
            bytes = later;
            // A large packet may take longer than the keep-alive, and no ping can pass it.
            if unread.len() > USUAL_PACKET_BYTES
                && let Some(client) = self.clients.active(key)
            {
                client.session_mut().heard(now);
            }
            let used = self.parse(now, key, &unread, out);
            unread.advance(used);
            // A few bytes must not keep a large buffer alive: only the capacity behind them is counted.
            if used > KEPT_BUFFER_BYTES.max(unread.len()) {
                unread = BytesMut::from(&unread[..]);
            }
        }
        if unread.is_empty() {
            let used = self.parse(now, key, bytes, out);
            unread = BytesMut::from(&bytes[used..]);
        } else {
            unread.extend_from_slice(bytes);
        }
        self.clients.keep_unread(key, unread);
    }

    /// Ends a connection that holds more memory than its budget has left.
    pub(super) fn on_no_memory(&mut self, key: ConnKey, out: &mut Vec<Effect>) {
        let ending = match self.clients.holding(key).and_then(|holding| holding.broker) {
            Some(_) => Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker has used up its memory on this node"),
            None => Ending::with(ReasonCode::SERVER_BUSY, "too many unauthenticated connections on this node"),
        };
        self.note_last_refusal(key, ending);
        self.end_all(vec![(key, ending)], out);
    }

    /// Continues with all connections that need not wait any longer.
    pub(super) fn resume_all(&mut self, now: Moment, out: &mut Vec<Effect>) {
        while let Some(key) = self.clients.next_resumable() {
            self.resume(now, key, out);
        }
    }

    /// Handles the packets that arrived while the connection had to wait.
    pub(super) fn resume(&mut self, now: Moment, key: ConnKey, out: &mut Vec<Effect>) {
        if let Some(client) = self.clients.active(key) {
            // The client may have sent pings while nothing was read.
            client.session_mut().heard(now);
        }
        self.clients.mark_dirty(key);
        self.on_read(now, key, &[], out);
    }

    /// Handles the packets in `bytes` until the connection has to wait. Returns how many bytes were used.
    fn parse(&mut self, now: Moment, key: ConnKey, bytes: &[u8], out: &mut Vec<Effect>) -> usize {
        let mut used = 0;
        while let Some(limit) = self.clients.readable(key, self.interest_complete) {
            let framed =
                split(&bytes[used..], limit).or_else(|error| self.split_loosely(key, &bytes[used..], limit, error));
            let result = match framed {
                Ok(None) => break,
                Ok(Some(_)) if plain_puback(&bytes[used..]).is_some() && self.takes_pubacks_together(key) => {
                    self.on_pubacks(now, key, &bytes[used..]).map(|bytes| (Taken::Yes, bytes))
                }
                Ok(Some(frame)) => {
                    let body = frame.body(&bytes[used..]);
                    self.on_frame(now, key, frame, body, out).map(|taken| (taken, frame.total))
                }
                Err(error) => Err(Fault::Decode(error)),
            };
            match result {
                Ok((Taken::Yes, bytes)) => used += bytes,
                Ok((Taken::NotYet, _)) => break,
                Err(fault) => {
                    self.stats.protocol_errors += 1;
                    self.note_last_refusal(key, fault.ending());
                    self.fault(key, fault, out);
                    return bytes.len();
                }
            }
        }
        used
    }

    /// A second look at bytes that 3.1.1 and 5.0 refuse with `error`.
    #[cold]
    fn split_loosely(
        &self,
        key: ConnKey,
        bytes: &[u8],
        limit: usize,
        error: DecodeError,
    ) -> Result<Option<Frame>, DecodeError> {
        match (self.clients.served(key), bytes) {
            (Some(client), _) if client.session().dialect.is_mqtt_31 => split_mqtt_31(bytes, limit),
            (None, [0x16, 3, ..]) => Err(DecodeError { what: "the client speaks TLS at a port without TLS", ..error }),
            (None, [b'G', b'E', b'T', ..]) => {
                Err(DecodeError { what: "the client speaks HTTP at a port without WebSocket", ..error })
            }
            _ => Err(error),
        }
    }

    fn on_frame(
        &mut self,
        now: Moment,
        key: ConnKey,
        frame: Frame,
        body: &[u8],
        out: &mut Vec<Effect>,
    ) -> Result<Taken, Fault> {
        let Some(client) = self.clients.active(key) else {
            // Packets are read only from served clients and from new connections, so this is a new one.
            self.on_greeting(key, frame.first_byte, body, out)?;
            return Ok(Taken::Yes);
        };
        client.session_mut().heard(now);
        let (version, metered) = (client.session().version, client.is_metered());
        if frame.is_publish() && self.tenants[client.tenant()].has_matched_too_much() {
            self.stats.matching_pauses += 1;
            self.clients.pause(key);
            return Ok(Taken::NotYet);
        }
        if matches!(PacketType::of(frame.first_byte), Some(PacketType::Subscribe | PacketType::Unsubscribe))
            && self.waits_to_subscribe(now, key)
        {
            return Ok(Taken::NotYet);
        }
        if metered {
            self.clients.meter(now, key, frame.total, frame.is_publish())?;
        }
        if frame.is_publish() {
            let taken = self.on_publish(now, key, frame.first_byte, body)?;
            if metered
                && matches!(taken, Taken::NotYet)
                && let Some(client) = self.clients.active(key)
            {
                client.unmeter(now, frame.total);
            }
            return Ok(taken);
        }
        let packet = decode(Some(version), Sender::Client, frame.first_byte, body)?;
        self.on_packet(now, key, packet, out)?;
        Ok(Taken::Yes)
    }

    /// Whether the client is served, and nobody counts or traces its single packets.
    fn takes_pubacks_together(&self, key: ConnKey) -> bool {
        !self.traces.are_on() && self.clients.served(key).is_some_and(|client| !client.is_metered())
    }

    /// Handles the plain PUBACKs at the start of `bytes`; a busy subscriber sends many in one read. Returns how many
    /// bytes they take.
    fn on_pubacks(&mut self, now: Moment, key: ConnKey, bytes: &[u8]) -> Result<usize, Fault> {
        let Some((client, output)) = self.clients.connected(key) else {
            self.stats.impossible("a PUBACK of a client that is not served");
            return Ok(bytes.len());
        };
        let (session, mut rest) = (client.session_mut(), bytes);
        session.heard(now);
        let mut result = Ok(());
        while result.is_ok()
            && let Some((packet_id, after)) = plain_puback(rest)
        {
            (result, rest) = (session.on_puback(now, output, packet_id, ReasonCode::SUCCESS), after);
        }
        let writes = !output.is_empty();
        self.after_acknowledgements(key, writes);
        Ok(result.map(|()| bytes.len() - rest.len())?)
    }

    /// Handles all packets of a served client except PUBLISH.
    fn on_packet(&mut self, now: Moment, key: ConnKey, packet: Packet, out: &mut Vec<Effect>) -> Result<(), Fault> {
        if self.traces.are_on()
            && let Packet::Puback(ack) | Packet::Pubrec(ack) = &packet
        {
            self.note_acknowledged(key, ack.packet_id);
        }
        let Some((client, output)) = self.clients.connected(key) else {
            self.stats.impossible("a packet of a client that is not served");
            return Ok(());
        };
        let session = client.session_mut();
        match packet {
            Packet::Puback(ack) => session.on_puback(now, output, ack.packet_id, ack.reason)?,
            Packet::Pubrec(ack) => session.on_pubrec(now, output, &ack)?,
            Packet::Pubcomp(ack) => session.on_pubcomp(now, output, ack.packet_id)?,
            Packet::Pubrel(ack) => {
                let reason = session.on_pubrel(ack.packet_id)?;
                self.complete(key, ack.packet_id, reason);
                return Ok(());
            }
            Packet::Subscribe(subscribe) => return self.on_subscribe(key, subscribe, out),
            Packet::Unsubscribe(unsubscribe) => return self.on_unsubscribe(key, &unsubscribe, out),
            Packet::Pingreq => {
                self.clients.send(key, &Packet::Pingresp);
                return Ok(());
            }
            Packet::Disconnect(disconnect) => return self.on_disconnect(key, &disconnect, out),
            Packet::Auth(_) => return Err(protocol_error("auth without an authentication method")),
            Packet::Connect(_) => return Err(protocol_error("second connect")),
            Packet::Publish(_) | Packet::Connack(_) | Packet::Suback(_) | Packet::Unsuback(_) | Packet::Pingresp => {
                return Err(protocol_error("packet that only a server sends"));
            }
        }
        let writes = !output.is_empty();
        self.after_acknowledgements(key, writes);
        Ok(())
    }

    /// The client's window has moved on. `writes`: whether the connection has output.
    fn after_acknowledgements(&mut self, key: ConnKey, writes: bool) {
        self.drop_unsent(key);
        if writes {
            self.clients.mark_dirty(key);
        }
        self.continue_reads(key);
        self.note_feed(key);
    }
}

fn protocol_error(what: &'static str) -> Fault {
    Ending::with(ReasonCode::PROTOCOL_ERROR, what).into()
}
