//! A client's WebSocket, and the frames that wait for it.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use rookery_base::shrink::Shrink;
use rookery_base::text::prefix;
use rookery_broker::budgets::{Charge, KEPT_BYTES, NoMemory};
use rookery_broker::measured::{Measured, UNMASKED};
use rookery_broker::mqtt::session::hub::PACKET_BYTES;
use rookery_broker::pings;
use rookery_webpubsub::data::MAX_MESSAGE_BYTES;
use tokio::io::{AsyncWrite as _, AsyncWriteExt as _};
use tokio::time::{Sleep, sleep, timeout};
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::{Error, Message};

use super::presence::Left;
use super::session::{Broken, FRAME_BYTES, NO_MEMORY, code};

/// A client that takes no frame for so long is disconnected.
const STALL: Duration = Duration::from_secs(60);
/// How long a client may take to read the last frames, and to close.
const GOODBYE: Duration = Duration::from_secs(2);
/// Longest reason in a close frame, bytes (RFC 6455 §5.5).
const REASON_BYTES: usize = 123;
/// What a frame of an MQTT client may have besides one packet of the largest size, bytes.
const SMALL_PACKETS: usize = 64 << 10;
/// Frames are written together until they have so many bytes.
const WRITE_BYTES: usize = 32 << 10;

pub(super) type WebSocket = rookery_broker::websocket::WebSocket<TokioIo<Upgraded>>;

/// The WebSocket on a connection whose handshake is done. It gets pings, but with `mqtt` only after
/// [`Socket::start_mqtt_pings`].
pub(super) fn websocket(upgraded: Upgraded, mqtt: bool, charge: &Charge) -> WebSocket {
    let mut stream = Measured::new(TokioIo::new(upgraded), charge);
    if !mqtt {
        stream.start_pings();
    }
    WebSocket::with_limit(stream, if mqtt { PACKET_BYTES + SMALL_PACKETS } else { MAX_MESSAGE_BYTES })
}

/// Without a WebSocket, frames wait for one.
#[derive(Default)]
pub(super) struct Socket {
    stream: Option<WebSocket>,
    queue: VecDeque<Message>,
    queued: usize,
    /// What [`Socket::left`] has read.
    peeked: Option<Box<Result<Message, Broken>>>,
    /// MQTT packets for the next frame.
    pub packets: BytesMut,
    /// See [`Socket::hold_input`].
    input: usize,
    /// See [`Socket::hold_backlog`].
    backlog: usize,
    unflushed: bool,
    stall: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    pub fn new(stream: WebSocket) -> Self {
        Self { stream: Some(stream), ..Self::default() }
    }

    /// Frames that waited for an earlier WebSocket are dropped with it.
    pub fn attach(&mut self, stream: WebSocket) {
        if self.stream.is_some() {
            *self = Self::default();
        }
        self.stream = Some(stream);
    }

    /// Starts the pings if an MQTT client with this keep-alive and these `headers` in its request needs them.
    pub fn start_mqtt_pings(&mut self, keep_alive: u16, headers: &[(String, String)]) {
        if let Some(stream) = &mut self.stream
            && pings::are_needed(keep_alive, headers.iter().any(|(name, _)| pings::shows_support(name)))
        {
            stream.get_mut().start_pings();
        }
    }

    pub fn push(&mut self, frame: Message) {
        self.queued += frame.len() + FRAME_BYTES;
        self.queue.push_back(frame);
    }

    /// Bytes that wait.
    pub fn waiting(&self) -> usize {
        self.queued + self.packets.len()
    }

    /// Counts the `bytes` that the session now keeps of the client's frames.
    pub fn hold_input(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.input = bytes;
        self.settle()
    }

    /// Counts the `bytes` of the client's packets that now wait for its worker.
    pub fn hold_backlog(&mut self, bytes: usize) -> Result<(), Broken> {
        if bytes == self.backlog {
            return Ok(());
        }
        self.backlog = bytes;
        self.settle().map_err(|NoMemory| Broken::Offence(code::TRY_AGAIN, NO_MEMORY))
    }

    /// Brings the connection's charge up to date. Frames count only if the socket has not taken all earlier ones.
    fn settle(&mut self) -> Result<(), NoMemory> {
        let bytes = self.input + self.backlog + if self.unflushed { self.waiting() } else { 0 };
        self.stream.as_mut().map_or(Ok(()), |stream| stream.get_mut().hold_beside(bytes))
    }

    /// Writes all that waits, with as few system calls as possible. Also sends the pings.
    pub fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Broken>> {
        let Some(stream) = &mut self.stream else { return Poll::Ready(Ok(())) };
        stream.get_mut().poll_pings(cx);
        if self.waiting() == 0 && !self.unflushed {
            return Poll::Ready(Ok(()));
        }
        let written = self.poll_write(cx);
        self.settle().map_err(|NoMemory| Broken::Offence(code::TRY_AGAIN, NO_MEMORY))?;
        if let Poll::Ready(written) = written {
            self.stall = None;
            let broken = |error: io::Error| match error.kind() {
                ErrorKind::OutOfMemory => Broken::Offence(code::TRY_AGAIN, NO_MEMORY),
                _ => Broken::Lost,
            };
            return Poll::Ready(written.map_err(broken));
        }
        ready!(self.stall.get_or_insert_with(|| Box::pin(sleep(STALL))).as_mut().poll(cx));
        Poll::Ready(Err(Broken::Offence(code::POLICY, "the client reads too slowly")))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(stream) = self.stream.as_mut().map(WebSocket::get_mut) else { return Poll::Ready(Ok(())) };
        loop {
            if self.unflushed {
                ready!(Pin::new(&mut *stream).poll_flush(cx))?;
                self.unflushed = false;
            }
            if self.queue.is_empty() && self.packets.is_empty() {
                self.queue.shrink();
                return Poll::Ready(Ok(()));
            }
            stream.reserve(self.queued.min(WRITE_BYTES));
            let mut bytes = 0;
            while bytes < WRITE_BYTES
                && let Some(frame) = self.queue.pop_front()
            {
                self.queued -= frame.len() + FRAME_BYTES;
                bytes = stream.push(frame.is_text(), &frame.into_data())?;
            }
            if self.queue.is_empty() && !self.packets.is_empty() {
                stream.push(false, &self.packets)?;
                self.packets.clear();
                if self.packets.capacity() > KEPT_BYTES {
                    self.packets = BytesMut::new();
                }
            }
            (self.unflushed, self.stall) = (true, None);
        }
    }

    /// Resolves if the client leaves without another message. Reads at most one, which [`Socket::poll_frame`] returns.
    pub async fn left(&mut self) {
        let next = poll_fn(|cx| self.poll_frame(cx)).await;
        let has_sent_more = matches!(next, Ok(_) | Err(Broken::Offence(..)));
        self.peeked = Some(Box::new(next));
        if has_sent_more {
            pending::<()>().await;
        }
    }

    /// Drops `wait` when a reliable client leaves without a request. A normal close is a request to end the connection.
    pub async fn unless_lost<T>(&mut self, wait: impl Future<Output = T>) -> Result<T, Left> {
        let lost = async {
            self.left().await;
            if matches!(self.peeked.as_deref(), Some(Err(Broken::Left))) {
                pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = lost => Err(Left),
            result = wait => Ok(result),
        }
    }

    /// The next frame with text or bytes. It shares the read buffer, so the caller must copy what it keeps.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Message, Broken>> {
        if let Some(peeked) = self.peeked.take() {
            return Poll::Ready(*peeked);
        }
        let Some(stream) = &mut self.stream else { return Poll::Pending };
        Poll::Ready(Err(match ready!(stream.poll_next(cx)) {
            Some(Ok(frame @ (Message::Text(_) | Message::Binary(_)))) => return Poll::Ready(Ok(frame)),
            Some(Ok(Message::Close(frame))) => {
                // Answers the close frame, because a reliable connection drops its socket at once.
                let _ = stream.poll_flush(cx);
                match frame.map_or(code::NORMAL, |frame| frame.code.into()) {
                    code::NORMAL => Broken::Left,
                    code::GOING_AWAY => Broken::WentAway,
                    _ => Broken::Lost,
                }
            }
            // The library answers a ping with the next poll. A flood of them must not delay other connections.
            Some(Ok(_)) => {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            Some(Err(Error::Utf8(_))) => Broken::Offence(code::INVALID, "a text frame is not UTF-8"),
            Some(Err(Error::Capacity(_))) => Broken::Offence(code::TOO_LARGE, "a message has at most 1 MiB"),
            Some(Err(Error::Io(error))) if error.kind() == ErrorKind::OutOfMemory => {
                Broken::Offence(code::TRY_AGAIN, NO_MEMORY)
            }
            Some(Err(Error::Io(error))) if error.kind() == UNMASKED => {
                Broken::Offence(code::PROTOCOL, "a frame has no mask")
            }
            Some(Err(Error::Protocol(error))) if error != ProtocolError::ResetWithoutClosingHandshake => {
                Broken::Offence(code::PROTOCOL, "a frame violates the WebSocket protocol")
            }
            Some(Err(_)) | None => Broken::Lost,
        }))
    }

    /// Sends what waits and a close frame, and waits until the client has closed too.
    pub async fn close(mut self, code: u16, reason: &str) {
        let goodbye = async {
            // Fails if the library has answered the client's close frame already.
            let _ = poll_fn(|cx| self.poll_write(cx)).await;
            let stream = self.stream.as_mut()?;
            let frame = CloseFrame { code: code.into(), reason: prefix(reason, REASON_BYTES).into() };
            // Pongs may fill the library's buffer.
            let _ = poll_fn(|cx| stream.poll_flush(cx)).await;
            let _ = poll_fn(|cx| stream.poll_close(cx, Some(frame.clone()))).await;
            // To drop a socket with unread bytes resets it, and the client may lose the last frames.
            stream.get_mut().shutdown().await.ok()?;
            tokio::io::copy(stream.get_mut().get_mut(), &mut tokio::io::sink()).await.ok()
        };
        let _ = timeout(GOODBYE, goodbye).await;
    }
}
