//! Connects and subscribes the clients before the hot loop, with the codec and blocking sockets. Each step is sent on
//! all connections before the first answer is awaited, so the server can work on them at the same time.

use std::io::{Read, Write};

use bytes::{Bytes, BytesMut};
use rookery_broker::mqtt::codec::{
    Connack, Connect, Disconnect, MAX_PACKET, Packet, PacketId, QoS, ReasonCode, Sender, Subscribe, SubscribeFilter,
    Version, decode, encode, split,
};
use rookery_broker::mqtt::session::ask_for_reason_codes;

use super::stream::{Server, Stream};
use super::{BenchError, Credential};

/// Longer than any run, so that the clients need no pings.
const KEEP_ALIVE_SECONDS: u16 = 3600;

/// How long a session outlives its connection with MQTT 5.
const SESSION_SECONDS: u32 = 3600;

/// A connection with a blocking socket.
pub(super) struct Link {
    pub(super) stream: Stream,
    pub(super) server: String,
    pub(super) client_id: String,
    pub(super) version: Version,
    input: BytesMut,
}

impl Link {
    /// Connects the socket and sends CONNECT.
    pub(super) fn open(server: &Server, who: &Credential, version: Version) -> Result<Self, BenchError> {
        Self::dial(server, who, Connect::new(version, who.client_id.clone()))
    }

    /// As [`Link::open`], with a session that outlives the connection.
    pub(super) fn resume(server: &Server, who: &Credential, version: Version) -> Result<Self, BenchError> {
        let mut connect = Connect { clean_start: false, ..Connect::new(version, who.client_id.clone()) };
        connect.properties.session_expiry = (version == Version::V5).then_some(SESSION_SECONDS);
        Self::dial(server, who, connect)
    }

    fn dial(server: &Server, who: &Credential, connect: Connect) -> Result<Self, BenchError> {
        let refuse = |error| BenchError::Connect { server: server.address.to_string(), error };
        server.dial().and_then(|stream| Self::greet(stream, server, who, connect)).map_err(refuse)
    }

    fn greet(stream: Stream, server: &Server, who: &Credential, mut connect: Connect) -> std::io::Result<Self> {
        connect.keep_alive = KEEP_ALIVE_SECONDS;
        ask_for_reason_codes(&mut connect);
        if let Some(token) = &who.token {
            connect.user_name = Some(who.client_id.clone());
            connect.password = Some(Bytes::from(token.clone()));
        }
        let mut link = Self {
            stream,
            server: server.address.to_string(),
            client_id: who.client_id.clone(),
            version: connect.version,
            input: BytesMut::new(),
        };
        link.send(&Packet::Connect(Box::new(connect)))?;
        Ok(link)
    }

    /// Waits for the CONNACK.
    pub(super) fn welcome(&mut self) -> Result<Connack, BenchError> {
        match self.receive()? {
            Packet::Connack(connack) if connack.reason.is_error() => Err(self.refused("a connection", connack.reason)),
            Packet::Connack(connack) => Ok(*connack),
            other => Err(self.misplaced(&other)),
        }
    }

    /// Sends SUBSCRIBE.
    pub(super) fn subscribe(&mut self, filters: &[String], qos: QoS) -> Result<(), BenchError> {
        let filters = filters.iter().map(|filter| SubscribeFilter::new(filter.as_str(), qos)).collect();
        let packet =
            Subscribe { packet_id: PacketId::MIN, filters, subscription_id: None, user_properties: Vec::new() };
        self.send(&Packet::Subscribe(packet)).map_err(|_| self.closed(None))
    }

    /// Waits for the SUBACK.
    pub(super) fn subscribed(&mut self) -> Result<(), BenchError> {
        match self.receive()? {
            Packet::Suback(answer) => match answer.reasons.iter().find(|reason| reason.is_error()) {
                Some(&reason) => Err(self.refused("a subscription", reason)),
                None => Ok(()),
            },
            other => Err(self.misplaced(&other)),
        }
    }

    /// Sends DISCONNECT. It does not matter whether the server reads it.
    pub(super) fn leave(&mut self) {
        let _ = self.send(&Packet::Disconnect(Disconnect::new(ReasonCode::NORMAL_DISCONNECTION)));
    }

    /// Lets the server close first. Then the server's side has the TIME_WAIT, as with real clients.
    pub(super) fn await_close(&mut self) {
        while self.receive().is_ok() {}
    }

    /// Waits for the next packet. Fails if the server closes the connection or is silent for 30 s.
    pub(super) fn receive(&mut self) -> Result<Packet, BenchError> {
        loop {
            if let Some(packet) = self.take()? {
                return Ok(packet);
            }
            let mut chunk = [0; 4096];
            match self.stream.read(&mut chunk) {
                Ok(n) if n > 0 => self.input.extend_from_slice(&chunk[..n]),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
                    return Err(self.protocol("no response in time".into()));
                }
                _ => return Err(self.closed(None)),
            }
        }
    }

    fn take(&mut self) -> Result<Option<Packet>, BenchError> {
        let Some(frame) = split(&self.input, MAX_PACKET).map_err(|e| self.protocol(e.to_string()))? else {
            return Ok(None);
        };
        let bytes = self.input.split_to(frame.total);
        decode(Some(self.version), Sender::Server, frame.first_byte, frame.body(&bytes))
            .map(Some)
            .map_err(|e| self.protocol(e.to_string()))
    }

    pub(super) fn send(&mut self, packet: &Packet) -> std::io::Result<()> {
        let mut out = BytesMut::new();
        encode(packet, self.version, &mut out).map_err(std::io::Error::other)?;
        self.stream.write_all(&out)?;
        self.stream.flush()
    }

    /// The bytes that arrived and were not decoded yet.
    pub(super) fn rest(&self) -> Vec<u8> {
        self.input.to_vec()
    }

    pub(super) fn closed(&self, reason: Option<ReasonCode>) -> BenchError {
        BenchError::Closed { server: self.server.clone(), client: self.client_id.clone(), reason }
    }

    fn refused(&self, what: &'static str, reason: ReasonCode) -> BenchError {
        BenchError::Refused { server: self.server.clone(), what, reason }
    }

    fn protocol(&self, what: String) -> BenchError {
        BenchError::Protocol { server: self.server.clone(), what }
    }

    fn misplaced(&self, packet: &Packet) -> BenchError {
        match packet {
            Packet::Disconnect(end) => self.closed(Some(end.reason)),
            other => self.protocol(format!("{:?}", other.packet_type())),
        }
    }
}

/// Connects all clients without a session; returns them in the same order.
pub(super) fn connect_all(who: &[(Server, Credential)], version: Version) -> Result<Vec<(Link, Connack)>, BenchError> {
    connect_with(Link::open, who, version)
}

/// Ends the sessions that these clients may have.
pub(super) fn end_sessions(who: &[(Server, Credential)], version: Version) -> Result<(), BenchError> {
    let mut links = connect_all(who, version)?;
    links.iter_mut().for_each(|(link, _)| link.leave());
    links.iter_mut().for_each(|(link, _)| link.await_close());
    Ok(())
}

/// Connects all clients with `open`; returns them in the same order.
pub(super) fn connect_with(
    open: fn(&Server, &Credential, Version) -> Result<Link, BenchError>,
    who: &[(Server, Credential)],
    version: Version,
) -> Result<Vec<(Link, Connack)>, BenchError> {
    let opened: Result<Vec<Link>, _> = who.iter().map(|(server, who)| open(server, who, version)).collect();
    opened?
        .into_iter()
        .map(|mut link| {
            let connack = link.welcome()?;
            Ok((link, connack))
        })
        .collect()
}

/// Subscribes each link to its filters.
pub(super) fn subscribe_all(links: &mut [(Link, Connack)], filters: &[&[String]], qos: QoS) -> Result<(), BenchError> {
    links.iter_mut().zip(filters).try_for_each(|((link, _), filter)| link.subscribe(filter, qos))?;
    links.iter_mut().take(filters.len()).try_for_each(|(link, _)| link.subscribed())
}
