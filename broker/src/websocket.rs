//! The server's end of a WebSocket, for MQTT listeners and for hubs.
//!
//! tungstenite keeps its buffers in a `WebSocketContext`, and never shrinks them. To free that memory, we drop the context
//! when no message is partly read and no pong waits. The next read creates a new context.

#[cfg(test)]
mod tests;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig, WebSocketContext};
use tokio_tungstenite::tungstenite::{Error, Message};

use crate::measured::{CONTROL_BYTES, MAX_MESSAGE_BYTES, Measured};

/// Most bytes in one read. The library zeroes so many before each read.
const READ_BYTES: usize = 4 << 10;

/// WebSocket over `S`, for a single task. Messages to the client are written with [`Measured::push`].
pub struct WebSocket<S> {
    stream: Measured<S>,
    max_message_bytes: u32,
    /// `None` while the connection is idle.
    state: Option<Box<WebSocketContext>>,
    /// Whether `state` may have a pong that is not sent yet.
    owes_pong: bool,
    /// Whether a read has failed, or has found the end.
    has_ended: bool,
}

impl<S> WebSocket<S> {
    /// The WebSocket on a connection whose handshake is done.
    pub fn new(stream: Measured<S>) -> Self {
        Self::with_limit(stream, MAX_MESSAGE_BYTES)
    }

    /// A WebSocket that accepts messages of at most `max_message_bytes`, which must not exceed [`MAX_MESSAGE_BYTES`].
    pub fn with_limit(stream: Measured<S>, max_message_bytes: usize) -> Self {
        debug_assert!(max_message_bytes <= MAX_MESSAGE_BYTES, "`Measured` does not count larger frames");
        Self { stream, max_message_bytes: max_message_bytes as u32, state: None, owes_pong: false, has_ended: false }
    }

    /// The stream below it.
    pub fn get_ref(&self) -> &Measured<S> {
        &self.stream
    }

    /// The stream below it.
    pub fn get_mut(&mut self) -> &mut Measured<S> {
        &mut self.stream
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    /// The next message or control frame; `None` at the end, and after an error. The caller must not keep a message, because
    /// it no longer counts in the connection's charge after the next call.
    pub fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Message, Error>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let Poll::Ready(read) = self.call(cx, |state, stream| state.read(stream)) else {
            self.free_if_idle(cx);
            return Poll::Pending;
        };
        self.has_ended = read.is_err();
        self.owes_pong |= matches!(read, Ok(Message::Ping(_)));
        Poll::Ready(match read {
            Err(Error::ConnectionClosed | Error::AlreadyClosed) => None,
            read => Some(read),
        })
    }

    /// Writes all messages and control frames that wait.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        match self.state {
            Some(_) => self.call(cx, |state, stream| state.flush(stream)).map(ok_if_closed),
            None => Pin::new(&mut self.stream).poll_flush(cx).map_err(Error::Io),
        }
    }

    /// Sends a close frame. Only the `frame` of the first call counts.
    pub fn poll_close(&mut self, cx: &mut Context<'_>, frame: Option<CloseFrame>) -> Poll<Result<(), Error>> {
        self.call(cx, |state, stream| state.close(stream, frame)).map(ok_if_closed)
    }

    /// Call this only after a read was pending. Before that, the buffer may still hold whole messages.
    fn free_if_idle(&mut self, cx: &mut Context<'_>) {
        let is_open = self.state.as_ref().is_some_and(|state| state.can_write());
        // If the socket is broken, the next read tells.
        if is_open && self.stream.is_between_messages() && matches!(self.poll_pongs(cx), Poll::Ready(Ok(()))) {
            self.state = None;
            self.stream.release_read_buffer();
        }
    }

    fn poll_pongs(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        if self.owes_pong {
            // If the library's buffer is full, the first flush only makes room for the last pong.
            ready!(self.poll_flush(cx))?;
            ready!(self.poll_flush(cx))?;
            self.owes_pong = false;
        }
        Poll::Ready(Ok(()))
    }

    fn call<T>(
        &mut self,
        cx: &mut Context<'_>,
        library: impl FnOnce(&mut WebSocketContext, &mut NonBlocking<'_, '_, Measured<S>>) -> Result<T, Error>,
    ) -> Poll<Result<T, Error>> {
        let state = self.state.get_or_insert_with(|| new_state(self.max_message_bytes as usize));
        match library(state, &mut NonBlocking { stream: &mut self.stream, cx }) {
            Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
            result => Poll::Ready(result),
        }
    }
}

fn new_state(max_message_bytes: usize) -> Box<WebSocketContext> {
    let config = WebSocketConfig::default()
        // `Measured` checks the masks.
        .accept_unmasked_frames(true)
        .write_buffer_size(0)
        .max_write_buffer_size(CONTROL_BYTES)
        .read_buffer_size(READ_BYTES)
        .max_message_size(Some(max_message_bytes))
        .max_frame_size(Some(max_message_bytes));
    Box::new(WebSocketContext::new(Role::Server, Some(config)))
}

/// The library reports the end of the closing handshake as an error.
fn ok_if_closed(written: Result<(), Error>) -> Result<(), Error> {
    if matches!(written, Err(Error::ConnectionClosed)) { Ok(()) } else { written }
}

/// An async stream with the traits of `std::io`, which the library needs.
struct NonBlocking<'a, 'b, S> {
    stream: &'a mut S,
    cx: &'a mut Context<'b>,
}

fn or_would_block<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    if let Poll::Ready(result) = poll { result } else { Err(io::ErrorKind::WouldBlock.into()) }
}

impl<S: AsyncRead + Unpin> io::Read for NonBlocking<'_, '_, S> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut into = ReadBuf::new(into);
        or_would_block(Pin::new(&mut self.stream).poll_read(self.cx, &mut into)).map(|()| into.filled().len())
    }
}

impl<S: AsyncWrite + Unpin> io::Write for NonBlocking<'_, '_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        or_would_block(Pin::new(&mut self.stream).poll_write(self.cx, bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        or_would_block(Pin::new(&mut self.stream).poll_flush(self.cx))
    }
}
