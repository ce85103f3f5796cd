//! What clients do with the packets of a server.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use rookery_broker::mqtt::codec::{Ack, Connack, Packet, PacketId, Publish, QoS, ReasonCode, Sender, decode, split};
use rookery_check::history::{Conn, End, Event, Message, Node};
use serde_json::Value;
use tokio::io::{AsyncRead, ReadBuf};

use super::{Phase, SOCKET_BYTES, Session};
use crate::world::World;

impl World {
    /// A node has run, so its clients read and write.
    pub fn serve_clients(&self, node: Node) {
        for conn in self.open_at(node) {
            let is_over = self.exchange(conn);
            while let Some(packet) = self.next_packet(conn) {
                self.conn_mut(conn).waiters.drain(..).for_each(Waker::wake);
                if let Err(what) = packet.and_then(|packet| self.on_packet(conn, packet)) {
                    self.close(conn, End::Malformed(what));
                }
            }
            if is_over {
                self.close(conn, End::Closed);
            }
        }
        self.check_rivals();
    }

    /// Returns whether the server has closed the connection.
    fn exchange(&self, conn: Conn) -> bool {
        let it = &mut *self.conn_mut(conn);
        self.flush(it);
        let Some(socket) = it.socket.as_mut().filter(|_| !it.is_deaf) else { return false };
        let mut room = [std::mem::MaybeUninit::uninit(); 4096];
        loop {
            let mut read = ReadBuf::uninit(&mut room);
            match Pin::new(&mut *socket).poll_read(&mut Context::from_waker(Waker::noop()), &mut read) {
                Poll::Pending => return false,
                Poll::Ready(_) if read.filled().is_empty() => return true,
                Poll::Ready(_) => it.unparsed.extend_from_slice(read.filled()),
            }
            // The node may have been waiting for room in the socket.
            if it.unparsed.len() >= SOCKET_BYTES {
                self.wake_soon(it.node);
            }
        }
    }

    fn next_packet(&self, conn: Conn) -> Option<Result<Packet, String>> {
        let mut it = self.conn_mut(conn);
        if it.unparsed.is_empty() || it.socket.is_none() {
            return None;
        }
        let packet = split(&it.unparsed, usize::MAX).transpose()?.and_then(|frame| {
            let bytes = it.unparsed.split_to(frame.total);
            decode(Some(it.version), Sender::Server, frame.first_byte, frame.body(&bytes))
        });
        Some(packet.map_err(|error| error.to_string()))
    }

    fn on_packet(&self, conn: Conn, packet: Packet) -> Result<(), String> {
        let session = self.conn(conn).session.clone();
        match packet {
            Packet::Connack(connack) => self.on_connack(conn, &connack),
            Packet::Suback(suback) => {
                let filter = self.conn_mut(conn).subscribing.remove(&suback.packet_id).ok_or("a SUBACK for nothing")?;
                let reason = *suback.reasons.first().ok_or("an empty SUBACK")?;
                self.conn_mut(conn).subacks.insert(filter.clone(), reason);
                self.record(Event::Suback { conn, filter, code: reason.value() });
            }
            Packet::Publish(publish) => self.on_message(conn, &publish)?,
            Packet::Puback(ack) => self.on_acknowledged(conn, &ack, false)?,
            Packet::Pubrec(ack) => self.on_acknowledged(conn, &ack, !ack.reason.is_error())?,
            Packet::Pubrel(ack) => {
                session.borrow_mut().unreleased.remove(&ack.packet_id);
                self.send(conn, &Packet::Pubcomp(success(ack.packet_id)));
            }
            Packet::Pubcomp(ack) => session.borrow_mut().unfinished.retain(|(id, _)| *id != ack.packet_id),
            Packet::Disconnect(disconnect) => {
                self.conn_mut(conn).told = Some(disconnect.reason);
                self.close(conn, End::Told(disconnect.reason.value()));
            }
            other => return Err(format!("{other:?}")),
        }
        Ok(())
    }

    fn on_connack(&self, conn: Conn, connack: &Connack) {
        let Connack { reason, session_present, .. } = *connack;
        self.record(Event::Connack { conn, code: reason.value(), session_present });
        if reason != ReasonCode::SUCCESS {
            self.conn_mut(conn).phase = Phase::Refused(reason);
            return self.hang_up(conn);
        }
        let session = self.conn(conn).session.clone();
        self.conn_mut(conn).phase = Phase::Up;
        self.conn_mut(conn).session_present = session_present;
        self.find_rivals(conn);
        if !session_present {
            session.replace(Session::default());
        }
        for (packet_id, unanswered) in session.borrow().unfinished.clone() {
            match unanswered {
                Some((message, publish)) => self.send_message(conn, message, Publish { dup: true, ..publish }),
                None => self.send(conn, &Packet::Pubrel(success(packet_id))),
            }
        }
    }

    /// A PUBACK or PUBREC.
    fn on_acknowledged(&self, conn: Conn, ack: &Ack, releases: bool) -> Result<(), String> {
        let session = self.conn(conn).session.clone();
        let unfinished = &mut session.borrow_mut().unfinished;
        let at = unfinished.iter().position(|(id, _)| *id == ack.packet_id).ok_or("an acknowledgement for nothing")?;
        let (message, _) = unfinished[at].1.take().ok_or("a second PUBREC")?;
        self.clients.borrow_mut().answers.insert(message, ack.reason);
        self.record(Event::Puback { conn, message, code: ack.reason.value() });
        if releases {
            self.send(conn, &Packet::Pubrel(success(ack.packet_id)));
        } else {
            unfinished.remove(at);
        }
        Ok(())
    }

    fn on_message(&self, conn: Conn, publish: &Publish) -> Result<(), String> {
        let Publish { qos, dup, packet_id, .. } = *publish;
        let is_new = packet_id
            .filter(|_| qos == QoS::ExactlyOnce)
            .is_none_or(|id| self.conn(conn).session.borrow_mut().unreleased.insert(id));
        if is_new && publish.topic.starts_with("$events/") {
            self.record(client_event(conn, publish).ok_or("a malformed client event")?);
        } else if let Some(message) = publish.payload.first_chunk().filter(|_| is_new) {
            let (message, topic) = (Message::from_be_bytes(*message), publish.topic.clone());
            self.conn_mut(conn).got.push(message);
            if publish.properties.message_expiry.is_none() {
                self.record(Event::Receive {
                    conn,
                    message,
                    topic,
                    qos: qos as u8,
                    dup,
                    retained: publish.retain,
                    hooked: false,
                });
            }
        }
        match packet_id {
            Some(id) if qos == QoS::ExactlyOnce => self.send(conn, &Packet::Pubrec(success(id))),
            Some(id) => self.send(conn, &Packet::Puback(success(id))),
            None => {}
        }
        Ok(())
    }
}

fn success(packet_id: PacketId) -> Ack {
    Ack::new(packet_id, ReasonCode::SUCCESS)
}

fn client_event(conn: Conn, publish: &Publish) -> Option<Event> {
    let event: Value = serde_json::from_slice(&publish.payload).ok()?;
    Some(Event::ClientEvent {
        conn,
        client: event["client_id"].as_str()?.to_owned(),
        epoch: event["epoch"].as_u64()?,
        connected: event["event"] == "connected",
        keep_alive: event["keep_alive"].as_u64()? as u16,
        dup: publish.dup,
    })
}
