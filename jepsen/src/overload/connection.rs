//! The MQTT 5 connections of a load. Unlike the workloads' client, they record nothing, and have no timeouts.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use socket2::SockRef;
use tokio::io::AsyncReadExt;
use tokio::net::TcpSocket;

use super::{Http, Tls};
use crate::mqtt::Stream;
use crate::mqtt::wire::{self, Connect, Packet, Publish, Version};

/// Longer than any connection of a load is idle, so that none needs pings.
const KEEP_ALIVE_S: u16 = 3600;
const READ_BYTES: usize = 1024;
const DISCARDED_BYTES: usize = 16 << 10;

/// The broker that gets the load.
pub struct Target {
    pub nodes: Vec<SocketAddr>,
    /// It admits every client ID. `None` for a broker that wants no login.
    pub password: Option<String>,
    pub tls: Option<Tls>,
    /// `None` for a broker that is not Rookery.
    pub http: Option<Http>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    Clean,
    Session,
    /// A session, and a retained will.
    Device,
    /// A session, on a line whose buffers take only a small part of a large message.
    SlowLine,
}

impl Target {
    /// Connects to the node at this place in the list, which repeats, and waits for a successful CONNACK.
    pub async fn connect(&self, place: usize, client: &str, profile: Profile) -> io::Result<Connection> {
        let socket = TcpSocket::new_v4()?;
        let options = SockRef::from(&socket);
        options.set_tcp_nodelay(true)?;
        // A reset leaves no port in TIME_WAIT, and no unsent load in the kernel.
        options.set_linger(Some(Duration::ZERO))?;
        if profile == Profile::SlowLine {
            options.set_recv_buffer_size(4096)?;
            options.set_tcp_mss(1400)?;
        }
        let node = self.nodes[place % self.nodes.len()];
        let stream: Pin<Box<dyn Stream>> = match &self.tls {
            Some(tls) => Box::pin(Box::pin(tls.connect(socket, node)).await?),
            None => Box::pin(socket.connect(node).await?),
        };
        let connect = Connect {
            client,
            token: self.password.as_deref(),
            persistent: profile != Profile::Clean,
            keep_alive: KEEP_ALIVE_S,
            will: (profile == Profile::Device).then(|| (format!("state/{client}"), Bytes::from_static(b"offline"))),
        };
        let output = wire::connect(Version::V5, connect).expect("a load makes only valid packets");
        let mut connection = Connection { stream, input: BytesMut::new(), output };
        connection.confirmed().await?;
        Ok(connection)
    }
}

pub struct Connection {
    stream: Pin<Box<dyn Stream>>,
    input: BytesMut,
    output: BytesMut,
}

impl Connection {
    /// Queues a packet. It is written while the client waits in [`Connection::receive`].
    pub fn send(&mut self, packet: Packet) {
        wire::write(Version::V5, packet, &mut self.output).expect("a load makes only valid packets");
    }

    /// Queues a message of QoS 1.
    pub fn publish(&mut self, id: u16, topic: String, payload: Bytes, retain: bool) {
        self.send(Packet::Publish(Publish { id, topic, payload, qos: 1, retain, dup: false, expiry: None }));
    }

    /// The next packet. It may be cancelled at any time.
    pub async fn receive(&mut self) -> io::Result<Packet> {
        loop {
            match wire::read(Version::V5, &mut self.input).map_err(|_| ErrorKind::InvalidData)? {
                Some(Packet::Disconnect(_)) => return Err(ErrorKind::ConnectionAborted.into()),
                Some(packet) => return Ok(packet),
                None => poll_fn(|cx| self.poll_exchange(cx)).await?,
            }
        }
    }

    /// Reads until the connection ends. It decodes nothing, which keeps the suite's own CPU time low.
    pub async fn discard_input(&mut self) {
        self.input.reserve(DISCARDED_BYTES);
        while poll_fn(|cx| self.poll_exchange(cx)).await.is_ok() {
            self.input.clear();
        }
    }

    /// Waits for the next CONNACK, SUBACK or PUBACK, and acknowledges messages meanwhile. A refusal is an error.
    pub async fn confirmed(&mut self) -> io::Result<()> {
        loop {
            match self.receive().await? {
                Packet::Connack { code, .. } | Packet::Suback(_, code) | Packet::Puback(_, code) => {
                    return if code < 0x80 {
                        Ok(())
                    } else {
                        Err(io::Error::other(format!("refused with {code:#04X}")))
                    };
                }
                Packet::Publish(message) if message.qos == 1 => self.send(Packet::Puback(message.id, 0)),
                _ => {}
            }
        }
    }

    /// Writes what it can, and reads some bytes.
    fn poll_exchange(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty()
            && let Poll::Ready(written) = self.stream.as_mut().poll_write(cx, &self.output)?
        {
            self.output.advance(written);
        }
        let _flushed_later = self.stream.as_mut().poll_flush(cx)?;
        self.input.reserve(READ_BYTES);
        match ready!(pin!(self.stream.read_buf(&mut self.input)).poll(cx))? {
            0 => Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
            _ => Poll::Ready(Ok(())),
        }
    }
}
