//! One connection: its socket, its buffers, and the pings that notice a server that has gone.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, BytesMut};
use rookery_check::history::End;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{timeout, timeout_at};

use super::wire::{self, Packet, Version};
use crate::hosts::Host;
use crate::recorder::now;

/// How long a client waits for an answer. A node gives up on other nodes after 8 seconds, and says so.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(12);
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);

pub trait Stream: AsyncRead + AsyncWrite {}
impl<T: AsyncRead + AsyncWrite> Stream for T {}

pub struct Link {
    stream: Pin<Box<dyn Stream>>,
    version: Version,
    input: BytesMut,
    output: BytesMut,
    ping_after: Duration,
    heard: Instant,
    pinged: Option<Instant>,
}

fn broken(error: io::Error) -> End {
    End::Broken(error.kind().to_string())
}

impl Link {
    /// Opens a connection whose first bytes are `connect`.
    pub async fn dial(host: &Host, version: Version, connect: BytesMut, ping_after: Duration) -> Result<Self, End> {
        let (name, port) = &host.mqtt;
        let dial = async {
            let socket = TcpStream::connect((name.as_str(), *port)).await?;
            socket.set_nodelay(true)?;
            Ok::<Pin<Box<dyn Stream>>, io::Error>(match &host.tls {
                Some(tls) => Box::pin(tls.connect(name.clone().try_into().map_err(io::Error::other)?, socket).await?),
                None => Box::pin(socket),
            })
        };
        let stream = timeout(DIAL_TIMEOUT, dial).await.map_err(|_| End::Silent)?.map_err(broken)?;
        // The CONNECT counts as a ping: no other one goes out before the CONNACK.
        Ok(Self {
            stream,
            version,
            input: BytesMut::new(),
            output: connect,
            ping_after,
            heard: now(),
            pinged: Some(now()),
        })
    }

    /// Queues a packet. It is written while the client waits in [`Link::receive`].
    pub fn send(&mut self, packet: Packet) {
        wire::write(self.version, packet, &mut self.output).expect("the client makes only valid packets");
    }

    pub fn ping(&mut self) {
        self.send(Packet::Ping);
        self.pinged.get_or_insert_with(now);
    }

    /// Writes what is queued, without reading.
    pub async fn flush(&mut self) -> Result<(), End> {
        timeout(ANSWER_TIMEOUT, poll_fn(|cx| self.poll_write(cx))).await.map_err(|_| End::Silent)?.map_err(broken)
    }

    /// The next packet. It may be cancelled at any time.
    pub async fn receive(&mut self) -> Result<Packet, End> {
        loop {
            let packet =
                wire::read(self.version, &mut self.input).map_err(|error| End::Malformed(error.to_string()))?;
            if let Some(packet) = packet {
                (self.heard, self.pinged) = (now(), None);
                return Ok(packet);
            }
            let deadline = self.pinged.map_or(self.heard + self.ping_after, |pinged| pinged + ANSWER_TIMEOUT);
            match timeout_at(deadline.into(), poll_fn(|cx| self.poll_exchange(cx))).await {
                Ok(Ok(0)) => return Err(End::Closed),
                Ok(read) => _ = read.map_err(broken)?,
                Err(_) if self.pinged.is_some() => return Err(End::Silent),
                Err(_) => self.ping(),
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let written = ready!(self.stream.as_mut().poll_write(cx, &self.output))?;
            self.output.advance(written);
        }
        self.stream.as_mut().poll_flush(cx)
    }

    /// Writes what it can, and reads some bytes.
    fn poll_exchange(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        // After a failed write there may still be a DISCONNECT to read. The read fails after that.
        let _ = self.poll_write(cx);
        let mut space = [0; 8192];
        let mut read = ReadBuf::new(&mut space);
        ready!(self.stream.as_mut().poll_read(cx, &mut read))?;
        self.input.extend_from_slice(read.filled());
        Poll::Ready(Ok(read.filled().len()))
    }
}
