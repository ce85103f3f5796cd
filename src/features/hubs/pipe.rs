//! A connection of MQTT 5 to a worker, inside the node.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use rookery_broker::Mailbox;
use rookery_broker::core::Admitted;
use rookery_broker::mqtt::codec::{
    Connack, Connect, EncodeError, Frame, MAX_PACKET, Packet, ReasonCode, Sender, Version, decode, encode, split,
};
use tokio::io::{AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::time::timeout;

use crate::messages::{Messages, Refused};

/// Longest time until the CONNACK, and until the worker has taken the last packets.
const PATIENCE: Duration = Duration::from_secs(10);
/// Room for the first read. A quiet connection keeps no more.
const READ_BYTES: usize = 512;
/// Bytes that may wait for the worker before nothing more is read from the client.
const OUTPUT_BYTES: usize = 64 << 10;

pub(super) struct Pipe {
    stream: DuplexStream,
    input: BytesMut,
    output: BytesMut,
    /// The worker has closed its end.
    closed: bool,
}

/// A whole packet from the worker.
pub(super) struct Raw {
    pub frame: Frame,
    pub bytes: BytesMut,
}

impl Raw {
    pub fn body(&self) -> &[u8] {
        self.frame.body(&self.bytes)
    }

    pub fn decode(&self) -> Option<Packet> {
        decode(Some(Version::V5), Sender::Server, self.frame.first_byte, self.body()).ok()
    }
}

/// A connection that the worker has admitted.
pub(super) struct Opened {
    pub pipe: Pipe,
    pub connack: Connack,
    pub worker: Arc<Mailbox>,
}

impl Pipe {
    /// Sends `connect` for the client `by`, and waits for the CONNACK.
    pub async fn open(
        messages: &Messages,
        by: &Admitted,
        from: SocketAddr,
        connect: Connect,
    ) -> Result<Opened, Refused> {
        let (stream, ticket, worker) = messages.dial(by, by.client.clone(), from)?;
        let mut pipe = Self { stream, input: BytesMut::new(), output: BytesMut::new(), closed: false };
        let password = Some(Bytes::from(ticket.password.clone()));
        let connect = Packet::Connect(Box::new(Connect { version: Version::V5, user_name: None, password, ..connect }));
        pipe.send(&connect).map_err(|why| Refused::with(ReasonCode::MALFORMED_PACKET, why.to_string()))?;
        let answer = poll_fn(|cx| {
            let _ = pipe.poll_write(cx);
            loop {
                if let Some(raw) = pipe.take() {
                    return Poll::Ready(raw.decode());
                }
                if !ready!(pipe.poll_read(cx)) {
                    return Poll::Ready(None);
                }
            }
        });
        match timeout(PATIENCE, answer).await {
            Ok(Some(Packet::Connack(connack))) if !connack.reason.is_error() => {
                Ok(Opened { pipe, connack: *connack, worker })
            }
            Ok(Some(Packet::Connack(refusal))) => {
                let what = refusal.properties.reason_string.unwrap_or_else(|| refusal.reason.name().to_owned());
                Err(Refused::with(refusal.reason, what))
            }
            _ => Err(Refused::with(ReasonCode::SERVER_UNAVAILABLE, "this node cannot admit clients at the moment")),
        }
    }

    /// Queues a packet, and returns its size.
    pub fn send(&mut self, packet: &Packet) -> Result<usize, EncodeError> {
        encode(packet, Version::V5, &mut self.output)
    }

    /// Takes back the last packet, which has this size.
    pub fn unsend(&mut self, size: usize) {
        self.output.truncate(self.output.len() - size);
    }

    /// Queues a packet that is encoded already.
    pub fn send_bytes(&mut self, packet: &[u8]) {
        self.output.extend_from_slice(packet);
    }

    pub fn has_room(&self) -> bool {
        self.output.len() < OUTPUT_BYTES
    }

    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Writes what is queued. If the worker has closed its end, that is dropped.
    pub fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.output.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.output));
            self.closed |= written.is_err();
            self.output.advance(written.unwrap_or(self.output.len()));
        }
        Poll::Ready(())
    }

    /// Reads more bytes; `false` at the end.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        self.input.reserve(READ_BYTES.max(self.input.len()));
        let room = self.input.capacity() - self.input.len();
        let read = ready!(pin!(self.stream.read_buf(&mut self.input)).poll(cx)).unwrap_or(0);
        if read == room {
            self.input.reserve((2 * room).min(OUTPUT_BYTES));
        }
        Poll::Ready(read > 0)
    }

    /// The next packet, if all of it was read.
    pub fn take(&mut self) -> Option<Raw> {
        let frame = split(&self.input, MAX_PACKET).ok()??;
        Some(Raw { frame, bytes: self.input.split_to(frame.total) })
    }

    /// Ends the connection after the worker has handled all packets. What it sends meanwhile is dropped.
    pub async fn finish(self) {
        let Self { stream, output, .. } = self;
        let ((mut reading, mut writing), mut nowhere) = (tokio::io::split(stream), tokio::io::sink());
        let write = async { writing.write_all(&output).await.and(writing.shutdown().await) };
        // Errors mean that the worker has ended the connection itself.
        let _ = timeout(PATIENCE, async { tokio::join!(write, tokio::io::copy(&mut reading, &mut nowhere)) }).await;
    }
}
