//! A client's byte stream over TCP, TLS, WebSocket, or WebSocket over TLS, or from an HTTP request in this process.
//!
//! Handshakes run on the control plane's threads (R18). Then the socket moves to its worker's runtime:
//! [`Movable::park`] takes it out of the first runtime, and [`Movable::attach`] registers it with the second.

use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{self, Message};

use super::budgets::{Charge, NoMemory};
use super::core::OutBuffer;
use super::measured::UNMASKED;
use super::pipe::Pipe;
use super::tls::TlsStream;
use super::websocket::WebSocket;
use super::{Seat, Source, pings};

/// Slices in one vectored write: enough for the shared payloads of a turn, and small enough for the stack.
const SLICES: usize = 32;
/// Most WebSocket control frames, such as pings, in one read. A flood of them must not delay other connections.
const ASIDES_PER_READ: u32 = 32;
/// Most bytes of packets in one WebSocket message, or a single larger packet. Small, because a message does not
/// count towards the client's limit on buffered output.
const FRAME_BYTES: usize = 64 << 10;

/// Unanswered probes after which a client counts as gone.
const PROBES: u32 = 10;

/// A TCP socket that can change runtimes.
#[derive(Debug)]
pub struct Movable {
    socket: Option<TcpStream>,
    parked: Option<std::net::TcpStream>,
    /// Given back when the socket is dropped.
    seat: Seat,
    /// Counts what is read, until the client has shown a credential.
    charge: Option<Charge>,
}

impl Movable {
    /// A non-blocking socket without a runtime. It occupies `seat` until it is dropped.
    pub fn parked(socket: std::net::TcpStream, seat: Seat, charge: Charge) -> Self {
        Self { socket: None, parked: Some(socket), seat, charge: Some(charge) }
    }

    /// The connection's memory; `None` some time after the client has shown a credential.
    pub fn charge(&self) -> Option<&Charge> {
        self.charge.as_ref()
    }

    /// Makes `charge` pay for what is read from now on, because a proxy has reused the connection for another client.
    pub fn set_charge(&mut self, charge: Charge) {
        self.charge = Some(charge);
    }

    /// Counts its seat for `source`; `false` if the source has reached its bound.
    #[must_use]
    pub fn settle(&mut self, source: Source) -> bool {
        self.seat.settle(source)
    }

    /// See [`Seat::hold`].
    #[must_use]
    pub fn hold(&mut self, bytes: usize) -> bool {
        self.seat.hold(bytes)
    }

    /// Takes the socket out of the current runtime.
    pub fn park(&mut self) -> io::Result<()> {
        if let Some(socket) = self.socket.take() {
            self.parked = Some(socket.into_std()?);
        }
        Ok(())
    }

    /// Registers the socket with the current runtime.
    pub fn attach(&mut self) -> io::Result<()> {
        if let Some(parked) = self.parked.take() {
            self.socket = Some(TcpStream::from_std(parked)?);
        }
        Ok(())
    }

    /// Reads what has arrived at a parked socket. Returns 0 if that is nothing, or after an error: the first read after
    /// [`Movable::attach`] then finds out what has happened. The bytes are not [charged](Charge::received).
    pub fn read_parked(&mut self, buf: &mut [u8]) -> usize {
        self.parked.as_mut().and_then(|socket| io::Read::read(socket, buf).ok()).unwrap_or(0)
    }

    /// Reads from a parked socket, and charges the bytes as a read of an attached one would.
    ///
    /// # Errors
    /// `WouldBlock` if nothing has arrived, or if the socket is attached.
    pub fn try_read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.charge.as_ref().is_some_and(Charge::is_evicted) {
            return Err(NoMemory.into());
        }
        let count = io::Read::read(self.parked.as_mut().ok_or(io::ErrorKind::WouldBlock)?, buf)?;
        if let Some(charge) = self.charge.as_ref().filter(|_| count > 0) {
            charge.received(count)?;
        }
        Ok(count)
    }

    /// The socket, while it has no runtime.
    pub fn as_parked(&self) -> Option<&std::net::TcpStream> {
        self.parked.as_ref()
    }

    /// See [`probe`].
    pub fn probe(&self, patience: Duration) -> io::Result<()> {
        self.socket.as_ref().map_or(Ok(()), |socket| probe(socket, patience))
    }

    fn socket(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        self.socket.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

/// Makes the kernel end the connection after the client has been unreachable for about `patience`.
fn probe(socket: impl AsFd, patience: Duration) -> io::Result<()> {
    // The first probe is sent after a third of the time, so that reachable clients are seldom disturbed.
    let (quiet, every) = (patience / 3, patience * 2 / 3 / PROBES);
    sockopt::set_tcp_keepidle(&socket, quiet.max(Duration::from_secs(1)))?;
    sockopt::set_tcp_keepintvl(&socket, every.max(Duration::from_secs(1)))?;
    sockopt::set_tcp_keepcnt(&socket, PROBES)?;
    Ok(sockopt::set_socket_keepalive(&socket, true)?)
}

impl AsyncRead for Movable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.charge.take_if(|charge| charge.is_authenticated());
        if self.charge.as_ref().is_some_and(|charge| charge.poll_evicted(cx).is_ready()) {
            return Poll::Ready(Err(NoMemory.into()));
        }
        let before = buf.filled().len();
        ready!(self.socket()?.poll_read(cx, buf))?;
        if self.charge.as_ref().is_some_and(|charge| charge.received(buf.filled().len() - before).is_err()) {
            buf.set_filled(before);
            return Poll::Ready(Err(NoMemory.into()));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Movable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.socket()?.poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket()?.poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        true
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket()?.poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket()?.poll_shutdown(cx)
    }
}

/// A client's stream over `S`: a TCP socket, except in tests.
pub enum Incoming<S = Movable> {
    /// Bytes over TCP.
    Tcp(Box<S>),
    /// Bytes over TLS.
    Tls(Box<TlsStream<S>>),
    /// WebSocket messages over TCP.
    Ws(Box<WebSocket<S>>),
    /// WebSocket messages over TLS. The allocator rounds two boxes up less than it would one.
    Wss(Box<WebSocket<Box<TlsStream<S>>>>),
    /// Bytes from a client inside the node.
    Local(Pipe),
}

/// The result of a read.
pub enum Read {
    /// That many bytes are in the buffer.
    Filled(usize),
    /// A whole WebSocket message.
    Message(Bytes),
    /// The client closed.
    End,
    /// The client violated the rules of its transport. A close frame with the reason is to be flushed.
    Offence(Offence),
}

/// How a client violated the rules for WebSocket, or for MQTT over WebSocket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Offence {
    /// A text message (MQTT-6.0.0-1); close code 1003.
    Text,
    /// A frame that violates RFC 6455; close code 1002.
    Protocol,
    /// A message larger than the listener's bound; close code 1009.
    TooLarge,
    /// A message for which the budget has no room; close code 1013.
    Memory,
}

impl Offence {
    /// The label of the counter.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Protocol => "protocol",
            Self::TooLarge => "too_large",
            Self::Memory => "memory",
        }
    }

    fn frame(self) -> CloseFrame {
        let (code, reason) = match self {
            Self::Text => (CloseCode::Unsupported, "mqtt is sent in binary messages"),
            Self::Protocol => (CloseCode::Protocol, ""),
            Self::TooLarge => (CloseCode::Size, ""),
            Self::Memory => (CloseCode::Again, "the node has no more memory for this connection"),
        };
        CloseFrame { code, reason: reason.into() }
    }

    /// The client's violation behind `error`; `None` for other errors, and if the client just closed.
    fn of(error: &tungstenite::Error) -> Option<Self> {
        match error {
            // A text message that is not UTF-8 is also a text message.
            tungstenite::Error::Utf8(_) => Some(Self::Text),
            tungstenite::Error::Protocol(ProtocolError::ResetWithoutClosingHandshake) => None,
            tungstenite::Error::Protocol(_) => Some(Self::Protocol),
            tungstenite::Error::Io(error) if error.kind() == UNMASKED => Some(Self::Protocol),
            tungstenite::Error::Capacity(_) => Some(Self::TooLarge),
            tungstenite::Error::Io(error) if error.kind() == io::ErrorKind::OutOfMemory => Some(Self::Memory),
            _ => None,
        }
    }
}

impl Incoming {
    /// See [`Movable::charge`].
    pub fn charge(&mut self) -> Option<&Charge> {
        self.socket()?.charge()
    }

    /// See [`Movable::probe`].
    pub fn probe(&mut self, patience: Duration) -> io::Result<()> {
        self.socket().map_or(Ok(()), |socket| socket.probe(patience))
    }

    /// See [`Movable::park`].
    pub fn park(&mut self) -> io::Result<()> {
        self.socket().map_or(Ok(()), Movable::park)
    }

    /// See [`Movable::attach`].
    pub fn attach(&mut self) -> io::Result<()> {
        self.socket().map_or(Ok(()), Movable::attach)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Incoming<S> {
    fn socket(&mut self) -> Option<&mut S> {
        Some(match self {
            Self::Tcp(socket) => socket,
            Self::Tls(tls) => tls.get_mut(),
            Self::Ws(ws) => ws.get_mut().get_mut(),
            Self::Wss(ws) => ws.get_mut().get_mut().get_mut(),
            Self::Local(_) => return None,
        })
    }

    /// The certificates that the client showed (DER), its own one first. A resumed TLS session still has them.
    pub fn certificates(&self) -> Option<Arc<[Bytes]>> {
        let shown = match self {
            Self::Tls(tls) => tls.state().peer_certificates(),
            Self::Wss(ws) => ws.get_ref().get_ref().state().peer_certificates(),
            Self::Tcp(_) | Self::Ws(_) | Self::Local(_) => None,
        }?;
        Some(shown.iter().map(|certificate| Bytes::copy_from_slice(certificate)).collect())
    }

    /// See [`TlsStream::input_bytes`].
    pub fn tls_input_bytes(&self) -> usize {
        match self {
            Self::Tls(tls) => tls.input_bytes(),
            Self::Wss(ws) => ws.get_ref().get_ref().input_bytes(),
            Self::Tcp(_) | Self::Ws(_) | Self::Local(_) => 0,
        }
    }

    /// Starts the pings of a WebSocket, if a client with this keep-alive needs them.
    pub fn start_pings(&mut self, keep_alive: u16) {
        match self {
            Self::Ws(ws) if pings::are_needed(keep_alive, ws.get_ref().knows_pings) => ws.get_mut().start_pings(),
            Self::Wss(ws) if pings::are_needed(keep_alive, ws.get_ref().knows_pings) => ws.get_mut().start_pings(),
            _ => {}
        }
    }

    /// See [`Measured::poll_pings`](crate::measured::Measured::poll_pings).
    pub fn poll_pings(&mut self, cx: &mut Context<'_>) {
        match self {
            Self::Ws(ws) => ws.get_mut().poll_pings(cx),
            Self::Wss(ws) => ws.get_mut().poll_pings(cx),
            Self::Tcp(_) | Self::Tls(_) | Self::Local(_) => {}
        }
    }

    /// Reads available bytes.
    pub fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<Read>> {
        match self {
            Self::Tcp(socket) => poll_bytes(Pin::new(socket), cx, buf),
            Self::Tls(tls) => poll_bytes(Pin::new(&mut **tls), cx, buf),
            Self::Ws(ws) => poll_message(ws, cx),
            Self::Wss(ws) => poll_message(ws, cx),
            Self::Local(stream) => poll_bytes(Pin::new(stream), cx, buf),
        }
    }

    /// Writes waiting output until all of it is written (`Ready`) or the socket is full.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, out: &mut OutBuffer) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(socket) => poll_drain(Pin::new(socket), cx, out),
            Self::Tls(tls) => {
                ready!(poll_drain(Pin::new(&mut **tls), cx, out))?;
                Pin::new(&mut **tls).poll_flush(cx)
            }
            Self::Ws(ws) => poll_send(ws, cx, out),
            Self::Wss(ws) => poll_send(ws, cx, out),
            Self::Local(stream) => poll_drain(Pin::new(stream), cx, out),
        }
    }

    /// Reads and discards raw bytes, without the transport's framing. `End` when the client has closed its socket.
    pub fn poll_discard(&mut self, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<Read>> {
        match self.socket() {
            Some(socket) => poll_bytes(Pin::new(socket), cx, buf),
            None => Poll::Ready(Ok(Read::End)),
        }
    }

    /// Shuts down the sending side of the socket.
    pub fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().map_or(Poll::Ready(Ok(())), |socket| Pin::new(socket).poll_shutdown(cx))
    }

    /// See [`TlsStream::answer_close`].
    pub fn answer_close(&mut self) {
        match self {
            Self::Tls(tls) => tls.answer_close(),
            Self::Wss(ws) => ws.get_mut().get_mut().answer_close(),
            Self::Tcp(_) | Self::Ws(_) | Self::Local(_) => {}
        }
    }

    /// Whether the transport has its own closing handshake.
    pub fn has_goodbye(&self) -> bool {
        !matches!(self, Self::Tcp(_) | Self::Local(_))
    }

    /// Begins the transport's closing handshake.
    pub fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Tls(tls) => Pin::new(&mut **tls).poll_shutdown(cx),
            Self::Ws(ws) => poll_close(ws, cx),
            Self::Wss(ws) => poll_close(ws, cx),
            Self::Local(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

fn poll_bytes<T: AsyncRead>(from: Pin<&mut T>, cx: &mut Context<'_>, buf: &mut [u8]) -> Poll<io::Result<Read>> {
    let mut buf = ReadBuf::new(buf);
    ready!(from.poll_read(cx, &mut buf))?;
    Poll::Ready(Ok(match buf.filled().len() {
        0 => Read::End,
        n => Read::Filled(n),
    }))
}

fn poll_drain<T: AsyncWrite>(mut to: Pin<&mut T>, cx: &mut Context<'_>, out: &mut OutBuffer) -> Poll<io::Result<()>> {
    while !out.is_empty() {
        let mut slices = [IoSlice::new(&[]); SLICES];
        let used = out.slices(&mut slices);
        let n = ready!(match &slices[..used] {
            // The kernel has a shorter path for one slice.
            [only] => to.as_mut().poll_write(cx, only),
            several => to.as_mut().poll_write_vectored(cx, several),
        })?;
        if n == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        out.advance(n);
    }
    Poll::Ready(Ok(()))
}

fn poll_message<T>(ws: &mut WebSocket<T>, cx: &mut Context<'_>) -> Poll<io::Result<Read>>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    for _ in 0..ASIDES_PER_READ {
        let offence = match ready!(ws.poll_next(cx)) {
            None => return Poll::Ready(Ok(Read::End)),
            Some(Ok(Message::Binary(bytes))) => return Poll::Ready(Ok(Read::Message(bytes))),
            // The library queues the answers to a ping and a close. They are sent with the next poll.
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Close(_) | Message::Frame(_))) => continue,
            Some(Ok(Message::Text(_))) => Offence::Text,
            Some(Err(error)) => match Offence::of(&error) {
                Some(offence) => offence,
                None => return Poll::Ready(Err(to_io(error))),
            },
        };
        let _flushed_later = ws.poll_close(cx, Some(offence.frame())).map_err(to_io)?;
        return Poll::Ready(Ok(Read::Offence(offence)));
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

fn poll_send<T>(ws: &mut WebSocket<T>, cx: &mut Context<'_>, out: &mut OutBuffer) -> Poll<io::Result<()>>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    // The next message is made only when the socket has taken the last one, and the library's control frames.
    ready!(ws.poll_flush(cx)).map_err(to_io)?;
    while !out.is_empty() {
        ws.get_mut().push(false, &out.take_packets(FRAME_BYTES))?;
        ready!(Pin::new(ws.get_mut()).poll_flush(cx))?;
    }
    Poll::Ready(Ok(()))
}

fn poll_close<T>(ws: &mut WebSocket<T>, cx: &mut Context<'_>) -> Poll<io::Result<()>>
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    ready!(Pin::new(ws.get_mut()).poll_flush(cx))?;
    ws.poll_close(cx, None).map_err(to_io)
}

/// An error of the WebSocket library as one of its stream.
pub fn to_io(error: tungstenite::Error) -> io::Error {
    match error {
        tungstenite::Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_vanished_is_probed_until_the_patience_is_over() {
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("listens");
        let socket = std::net::TcpStream::connect(listener.local_addr().expect("an address")).expect("connects");
        assert_eq!(sockopt::socket_keepalive(&socket), Ok(false));
        for (patience, quiet, every) in [(5400, 1800, 360), (15, 5, 1), (1, 1, 1)] {
            probe(&socket, Duration::from_secs(patience)).expect("sets the options");
            let set = (sockopt::tcp_keepidle(&socket), sockopt::tcp_keepintvl(&socket));
            assert_eq!(set, (Ok(Duration::from_secs(quiet)), Ok(Duration::from_secs(every))));
        }
        assert_eq!((sockopt::socket_keepalive(&socket), sockopt::tcp_keepcnt(&socket)), (Ok(true), Ok(PROBES)));
    }
}
