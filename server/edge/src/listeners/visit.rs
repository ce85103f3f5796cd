//! A connection at a WebSocket listener whose next request is for a hub, an ingest, or messages over HTTP.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use rookery_broker::budgets::Charge;
use rookery_broker::tls::TlsStream;
use rookery_broker::transport::Movable;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::upgrade::{HUB_PATHS, has_path};

/// The kernel ends the connection after the client has been unreachable for about so long. Only MQTT has a keep-alive.
const UNREACHABLE: Duration = Duration::from_secs(90);

/// Takes such a connection, with the client's address. It must not wait.
pub type Visits = Arc<dyn Fn(Visit, SocketAddr) + Send + Sync>;

/// The bytes of the connection, from the first one on. It keeps its seat among the node's connections.
pub struct Visit {
    /// What the listener has read already.
    read: Bytes,
    stream: Stream,
    charge: Charge,
    pub(super) on_return: Option<Box<dyn FnOnce(Self) + Send + Sync>>,
}

pub(super) enum Stream {
    Plain(Movable),
    Secure(Box<TlsStream<Movable>>),
}

impl Visit {
    /// Takes the socket out of the listener's runtime.
    pub(super) fn new(stream: Stream, read: Vec<u8>, charge: Charge) -> io::Result<Self> {
        let mut visit = Self { read: read.into(), stream, charge, on_return: None };
        // Some containers have no such option, which is no reason to refuse the connection.
        let _ = visit.socket().probe(UNREACHABLE);
        visit.socket().park().map(|()| visit)
    }

    /// Whether the next request is for a hub. Call it before reading.
    pub fn is_for_hub(&self) -> bool {
        has_path(&self.read, HUB_PATHS)
    }

    /// Registers the socket with the current runtime.
    pub fn attach(&mut self) -> io::Result<()> {
        self.socket().attach()
    }

    /// The connection's memory.
    pub fn charge(&self) -> &Charge {
        &self.charge
    }

    /// Whether it has TLS.
    pub fn is_secure(&self) -> bool {
        matches!(self.stream, Stream::Secure(_))
    }

    /// The certificates that the client has shown (DER), its own one first.
    pub fn certificates(&self) -> Vec<Bytes> {
        let Stream::Secure(tls) = &self.stream else { return Vec::new() };
        tls.state().peer_certificates().into_iter().flatten().map(|der| Bytes::copy_from_slice(der)).collect()
    }

    /// Puts `bytes` before those that are still to be read.
    pub(super) fn unread(&mut self, mut bytes: Vec<u8>) {
        bytes.extend_from_slice(&self.read);
        self.read = bytes.into();
    }

    /// Reads only as many of the available bytes as `wanted` says, which must be at least one. The others stay.
    pub(super) fn poll_read_part(
        &mut self,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
        wanted: impl FnOnce(&[u8]) -> usize,
    ) -> Poll<io::Result<()>> {
        if !self.read.is_empty() {
            let count = wanted(&self.read[..self.read.len().min(buf.remaining())]);
            buf.put_slice(&self.read[..count]);
            self.read.advance(count);
            if self.read.is_empty() {
                self.read = Bytes::new();
            }
            return Poll::Ready(Ok(()));
        }
        let start = buf.filled().len();
        ready!(match &mut self.stream {
            Stream::Plain(socket) => Pin::new(socket).poll_read(cx, buf),
            Stream::Secure(tls) => Pin::new(tls).poll_read(cx, buf),
        })?;
        let end = start + wanted(&buf.filled()[start..]);
        self.read = Bytes::copy_from_slice(&buf.filled()[end..]);
        buf.set_filled(end);
        Poll::Ready(Ok(()))
    }

    pub(super) fn return_to_listener(mut self) {
        if self.socket().park().is_ok()
            && let Some(on_return) = self.on_return.take()
        {
            on_return(self);
        }
    }

    /// Makes `charge` pay for the connection from now on.
    pub(super) fn set_charge(&mut self, charge: Charge) {
        self.socket().set_charge(charge.clone());
        self.charge = charge;
    }

    /// The stream, and the bytes that were taken from it but not read.
    pub(super) fn into_parts(self) -> (Stream, Bytes) {
        (self.stream, self.read)
    }

    pub(super) fn socket(&mut self) -> &mut Movable {
        match &mut self.stream {
            Stream::Plain(socket) => socket,
            Stream::Secure(tls) => tls.get_mut(),
        }
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match &mut self.stream {
            Stream::Plain(socket) => Pin::new(socket),
            Stream::Secure(tls) => Pin::new(tls),
        }
    }
}

impl AsyncRead for Visit {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll_read_part(cx, buf, <[u8]>::len)
    }
}

impl AsyncWrite for Visit {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.writer().poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.writer().poll_shutdown(cx)
    }
}
