//! A client's WebSocket as a byte stream. It uses binary messages, whose boundaries mean nothing (MQTT 5.0, 6).
//!
//! The library only writes. It would read each frame whole, so a caller could not skip a packet that is too large to hold.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use futures_util::Sink;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::connection::READ_BYTES;

/// Maximum payload of a control frame, in bytes (RFC 6455 §5.5).
const MAX_CONTROL_BYTES: u64 = 125;

/// The byte stream.
pub(super) struct WsStream<S> {
    socket: WebSocketStream<S>,
    input: BytesMut,
    /// Bytes of the current binary frame that the caller has yet to get.
    payload_left: u64,
    /// The payload of the last ping, until the library has taken the pong.
    ping: Option<Bytes>,
    /// Whether the library has a pong that is not flushed.
    owes_flush: bool,
    is_closed: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WsStream<S> {
    /// An MQTT server sends nothing before the CONNECT, so `socket` has read no data beyond its handshake.
    pub(super) fn new(socket: WebSocketStream<S>) -> Self {
        Self { socket, input: BytesMut::new(), payload_left: 0, ping: None, owes_flush: false, is_closed: false }
    }

    /// Takes the header of a binary frame, or a whole control frame, out of the input. `false` if it is incomplete.
    fn take_frame(&mut self) -> io::Result<bool> {
        let mut cursor = io::Cursor::new(&self.input[..]);
        let Some((header, length)) = FrameHeader::parse(&mut cursor).map_err(broken)? else { return Ok(false) };
        let header_bytes = cursor.position() as usize;
        let is_plain = header.mask.is_none() && !(header.rsv1 || header.rsv2 || header.rsv3);
        match header.opcode {
            OpCode::Data(Data::Binary | Data::Continue) if is_plain => {
                self.input.advance(header_bytes);
                self.payload_left = length;
            }
            OpCode::Control(control) if is_plain && length <= MAX_CONTROL_BYTES => {
                let total = header_bytes + length as usize;
                if self.input.len() < total {
                    return Ok(false);
                }
                if control == Control::Ping {
                    self.ping = Some(Bytes::copy_from_slice(&self.input[header_bytes..total]));
                }
                self.is_closed = control == Control::Close;
                self.input.advance(total);
            }
            OpCode::Data(Data::Text) => return Err(io::Error::other("a websocket text message")),
            _ => return Err(io::Error::other("an invalid websocket frame")),
        }
        Ok(true)
    }

    fn poll_pong(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        let mut socket = Pin::new(&mut self.socket);
        if let Some(payload) = self.ping.clone() {
            ready!(socket.as_mut().poll_ready(cx))?;
            self.ping = None;
            self.owes_flush = true;
            socket.as_mut().start_send(Message::Pong(payload))?;
        }
        if self.owes_flush {
            ready!(socket.poll_flush(cx))?;
            self.owes_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WsStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while !this.is_closed {
            // Reading goes on while a pong waits. If the socket is broken, a read tells.
            let _ = this.poll_pong(cx);
            if this.payload_left > 0 && !this.input.is_empty() {
                let len = this.payload_left.min(this.input.len().min(into.remaining()) as u64);
                into.put_slice(&this.input[..len as usize]);
                this.input.advance(len as usize);
                this.payload_left -= len;
                break;
            }
            if this.payload_left > 0 || !this.take_frame()? {
                this.input.reserve(READ_BYTES);
                this.is_closed = ready!(pin!(this.socket.get_mut().read_buf(&mut this.input)).poll(cx))? == 0;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WsStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(Pin::new(&mut self.socket).poll_ready(cx)).map_err(broken)?;
        let message = Message::Binary(Bytes::copy_from_slice(bytes));
        Pin::new(&mut self.socket).start_send(message).map_err(broken)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx).map_err(broken)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx).map_err(broken)
    }
}

fn broken(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        other => io::Error::new(io::ErrorKind::ConnectionReset, other),
    }
}
