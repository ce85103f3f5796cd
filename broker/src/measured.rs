//! Counts the buffers of a WebSocket in its connection's charge.
//!
//! The WebSocket library reserves a whole frame as soon as it has read the header, and its buffers never shrink. So this
//! stream lies below the library, and reads the headers first. It also writes the messages itself, with a buffer that it
//! frees. The library writes only control frames, and none of the [pings](crate::pings).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BufMut as _;
use rookery_base::limits::{MAX_PACKET_BYTES, USUAL_PACKET_BYTES};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::budgets::{Charge, Hold, NoMemory};
use crate::pings::PERIOD;

/// Largest message, bytes: one packet of the largest size and several small ones. A client with more to send uses
/// several messages; packets may span them (MQTT-6.0.0-2).
pub const MAX_MESSAGE_BYTES: usize = MAX_PACKET_BYTES + (64 << 10);
/// Most bytes of control frames that wait in the library. If there are more, only the last ping is answered
/// (RFC 6455 §5.5.3).
pub(crate) const CONTROL_BYTES: usize = 1 << 10;
/// The error of a read at a frame without a mask (RFC 6455 §5.1). Paho for Python does not mask its pongs. So the library
/// must accept frames without a mask, and this stream refuses all of them but empty pongs.
pub const UNMASKED: io::ErrorKind = io::ErrorKind::InvalidInput;

/// The bits of a frame's header (RFC 6455 §5.2).
const FINAL: u8 = 0x80;
const OPCODE: u8 = 0x0f;
const TEXT: u8 = 0x01;
const BINARY: u8 = 0x02;
const CLOSE: u8 = 0x08;
const PING: u8 = 0x09;
const PONG: u8 = 0x0a;
const CONTROL: u8 = 0x08;
const MASKED: u8 = 0x80;
const LONGEST_HEADER: usize = 14;

/// Follows the frames in the bytes from a client.
#[derive(Debug, Default)]
struct Frames {
    header: [u8; LONGEST_HEADER],
    header_bytes: u8,
    /// Bytes that are missing of the current frame's payload.
    missing: usize,
    /// The largest frame that the library's buffer has held.
    largest: usize,
    /// Bytes so far of a message whose last fragment has not begun.
    fragments: Option<usize>,
    /// See [`UNMASKED`].
    is_unmasked: bool,
}

impl Frames {
    /// Returns how many of the last bytes the library must not get.
    fn feed(&mut self, mut bytes: &[u8]) -> usize {
        loop {
            let payload = self.missing.min(bytes.len());
            self.missing -= payload;
            let Some((byte, rest)) = bytes[payload..].split_first() else { return 0 };
            if self.header_bytes == 1 && byte & MASKED == 0 && [self.header[0], *byte] != [FINAL | PONG, 0] {
                self.is_unmasked = true;
                return 1 + rest.len();
            }
            bytes = rest;
            self.header[usize::from(self.header_bytes)] = *byte;
            self.header_bytes += 1;
            if let Some(length) = payload_length(&self.header[..self.header_bytes.into()]) {
                self.begin(length);
            }
        }
    }

    fn begin(&mut self, length: u64) {
        // The library refuses a larger frame without reserving it, and says why.
        let length = usize::try_from(length).ok().filter(|length| *length <= MAX_MESSAGE_BYTES);
        (self.header_bytes, self.missing) = (0, length.unwrap_or(usize::MAX));
        let (first, length) = (self.header[0], length.unwrap_or(0));
        self.largest = self.largest.max(length);
        if first & CONTROL == 0 {
            let before = if first & OPCODE == 0 { self.fragments.unwrap_or(0) } else { 0 };
            self.fragments = (first & FINAL == 0).then_some(before + length);
        }
    }

    fn held(&self) -> usize {
        self.largest + self.fragments.unwrap_or(0)
    }
}

/// The length of the payload, if `header` is complete.
fn payload_length(header: &[u8]) -> Option<u64> {
    let [_, second, rest @ ..] = header else { return None };
    let mask = if second & MASKED == 0 { 0 } else { 4 };
    let (digits, short) = match second & !MASKED {
        126 => (2, 0),
        127 => (8, 0),
        short => (0, u64::from(short)),
    };
    (rest.len() == digits + mask).then(|| rest[..digits].iter().fold(short, |all, byte| all << 8 | u64::from(*byte)))
}

/// The stream below a WebSocket. Reads and writes fail with [`NoMemory`] if the buffers do not fit into the budget.
#[derive(Debug)]
pub struct Measured<S> {
    stream: S,
    frames: Frames,
    /// Frames to be written, and how many of their bytes the stream has taken.
    output: Vec<u8>,
    written: usize,
    /// The memory of `output`, once it has had to wait.
    waiting: usize,
    /// Bytes of the library that were added to `output`, and that it still has too.
    control: usize,
    /// Whether a close frame was written. No message may follow it.
    is_closed: bool,
    /// See [`Measured::hold_beside`].
    beside: usize,
    hold: Hold,
    /// Whether the client's request [has shown](crate::pings::shows_support) that it knows pings.
    pub knows_pings: bool,
    /// The end of the current period, if the client gets pings.
    period: Option<Pin<Box<Sleep>>>,
    /// Whether no message was added in this period.
    is_idle: bool,
    /// Whether a ping waits for the socket.
    is_pinging: bool,
}

impl<S> Measured<S> {
    /// `stream` is at the beginning of a frame.
    pub fn new(stream: S, charge: &Charge) -> Self {
        let (frames, output) = Default::default();
        Self {
            stream,
            frames,
            output,
            written: 0,
            waiting: 0,
            control: 0,
            is_closed: false,
            beside: 0,
            hold: charge.hold(),
            knows_pings: false,
            period: None,
            is_idle: true,
            is_pinging: false,
        }
    }

    /// From now on, [`Measured::poll_pings`] sends pings. The stream must stay in the current runtime.
    pub fn start_pings(&mut self) {
        self.period = Some(Box::pin(sleep(PERIOD)));
    }

    /// The stream.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    /// The stream. The frames cannot be followed any more after reading from it.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Whether no frame or message is partly read.
    pub(crate) fn is_between_messages(&self) -> bool {
        matches!(self.frames, Frames { header_bytes: 0, missing: 0, fragments: None, .. })
    }

    /// The library's read buffer was freed, and counts no more.
    pub(crate) fn release_read_buffer(&mut self) {
        self.frames.largest = 0;
        // It holds less than before.
        let _ = self.settle();
    }

    /// Also counts `bytes` that the user of the WebSocket keeps for it.
    ///
    /// # Errors
    /// They do not fit.
    pub fn hold_beside(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.beside = bytes;
        self.settle()
    }

    /// Makes room for messages of so many bytes, with their headers.
    pub fn reserve(&mut self, bytes: usize) {
        self.output.reserve(bytes);
    }

    /// Adds a message to the output, which `poll_flush` writes. Returns the bytes of the output.
    ///
    /// # Errors
    /// The WebSocket is closing.
    pub fn push(&mut self, is_text: bool, payload: &[u8]) -> io::Result<usize> {
        if self.is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.is_idle = false;
        let (output, first) = (&mut self.output, FINAL | if is_text { TEXT } else { BINARY });
        output.reserve(LONGEST_HEADER + payload.len());
        match u16::try_from(payload.len()) {
            Ok(short @ 0..126) => output.put_slice(&[first, short as u8]),
            Ok(length) => output.put_u32(u32::from_be_bytes([first, 126, 0, 0]) | u32::from(length)),
            Err(_) => {
                output.put_slice(&[first, 127]);
                output.put_u64(payload.len() as u64);
            }
        }
        output.put_slice(payload);
        Ok(output.len())
    }

    fn settle(&mut self) -> Result<(), NoMemory> {
        self.hold.resize(self.frames.held() + self.waiting + self.beside)
    }
}

impl<S: AsyncWrite + Unpin> Measured<S> {
    /// Sends a ping if one is due, and wakes the task for the next one. No pong is expected.
    pub fn poll_pings(&mut self, cx: &mut Context<'_>) {
        let Some(period) = &mut self.period else { return };
        while period.as_mut().poll(cx).is_ready() {
            period.set(sleep(PERIOD));
            if std::mem::replace(&mut self.is_idle, true) && self.output.is_empty() && !self.is_closed {
                self.output.put_slice(&[FINAL | PING, 0]);
                self.is_pinging = true;
            }
        }
        // If the socket is broken, the next read tells.
        self.is_pinging = self.is_pinging && Pin::new(&mut *self).poll_flush(cx).is_pending();
    }

    /// Writes all output. It counts only if it has to wait, so a burst to clients that read takes nothing of the budget.
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.output.len() {
            match Pin::new(&mut self.stream).poll_write(cx, &self.output[self.written..])? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(written) => self.written += written,
                Poll::Pending => {
                    self.waiting = self.output.capacity();
                    self.settle()?;
                    return Poll::Pending;
                }
            }
        }
        (self.output, self.written) = (Vec::new(), 0);
        if std::mem::take(&mut self.waiting) > 0 {
            // It holds less than before.
            let _ = self.settle();
        }
        Poll::Ready(Ok(()))
    }
}

/// Whether one of these control frames of a server is a close frame.
fn closes(mut frames: &[u8]) -> bool {
    while let [first, length, rest @ ..] = frames {
        if first & OPCODE == CLOSE {
            return true;
        }
        frames = rest.get(usize::from(*length)..).unwrap_or_default();
    }
    false
}

impl<S: AsyncRead + Unpin> AsyncRead for Measured<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.frames.is_unmasked {
            return Poll::Ready(Err(UNMASKED.into()));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        let refused = self.frames.feed(&buf.filled()[before..]);
        buf.set_filled(buf.filled().len() - refused);
        if refused > 0 && buf.filled().len() == before {
            return Poll::Ready(Err(UNMASKED.into()));
        }
        // One of the largest messages could fill the budget of all connections that have shown no credential yet.
        let is_early = self.frames.held() > 3 * USUAL_PACKET_BYTES && !self.hold.charge().is_authenticated();
        let settled = if is_early { Err(NoMemory) } else { self.settle() };
        if settled.is_err() {
            buf.set_filled(before);
        }
        Poll::Ready(Ok(settled?))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Measured<S> {
    /// Buffers all of the library's control frames at once, so that no message lands in the middle of one. Reports them
    /// as written only when the socket has taken them, because the library does not always flush.
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.control == 0 {
            (self.control, self.is_closed) = (buf.len(), self.is_closed || closes(buf));
            self.output.put_slice(buf);
        }
        ready!(self.poll_drain(cx))?;
        Poll::Ready(Ok(std::mem::take(&mut self.control)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt as _, SinkExt as _, StreamExt as _};
    use rookery_base::ids::BrokerId;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio_tungstenite::WebSocketStream;
    use tokio_tungstenite::tungstenite::Message;
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;
    use crate::budgets::{Budgets, Payer};

    fn frame(first: u8, length: usize) -> Vec<u8> {
        let digits = match length {
            0..126 => vec![MASKED | length as u8],
            126..65_536 => [&[MASKED | 126][..], &(length as u16).to_be_bytes()].concat(),
            _ => [&[MASKED | 127][..], &(length as u64).to_be_bytes()].concat(),
        };
        [vec![first], digits, vec![0xff; 4 + length]].concat()
    }

    #[test]
    fn frames_are_followed_however_the_bytes_are_cut() {
        let steps = [
            (frame(0x82, 0), 0),
            (frame(0x82, 125), 125),
            (frame(0x02, 300), 600),
            (frame(0x89, 5), 600),
            (frame(0x00, 200), 800),
            (frame(0x80, 1), 300),
            (frame(0x82, 70_000)[..LONGEST_HEADER].to_vec(), 70_000),
        ];
        for piece in [1, 3, 1000] {
            let mut frames = Frames::default();
            for (bytes, held) in &steps {
                bytes.chunks(piece).for_each(|bytes| assert_eq!(frames.feed(bytes), 0));
                assert_eq!(frames.held(), *held);
            }
        }
    }

    #[tokio::test]
    async fn output_counts_only_while_it_waits() {
        let budgets = Budgets::new(0, 200 << 10);
        let send = |room: usize| {
            let (near, far) = duplex(room);
            let mut stream = Measured::new(near, &budgets.of(Payer::Broker(BrokerId(1))));
            stream.push(false, &vec![0; 64 << 10]).unwrap();
            let flushed = stream.flush().now_or_never().map(|it| it.map_err(|error| error.kind()));
            (flushed, stream, far)
        };
        let read: Vec<_> = (0..10).map(|_| send(1 << 20)).collect();
        assert!(read.iter().all(|(flushed, stream, _)| *flushed == Some(Ok(())) && stream.output.capacity() == 0));
        let (flushed, mut stalled, mut far) = send(100);
        assert_eq!((flushed, send(100).0), (None, Some(Err(io::ErrorKind::OutOfMemory))));
        let mut all = vec![0; 64 << 10];
        tokio::try_join!(stalled.flush(), far.read_exact(&mut all)).unwrap();
        assert_eq!(budgets.stats().clients, 0);
    }

    #[tokio::test]
    async fn an_idle_stream_keeps_no_buffer() {
        let (near, _far) = duplex(4096);
        let mut stream = Measured::new(near, &Budgets::unlimited().of(Payer::Cluster));
        stream.push(false, &[0; 3000]).unwrap();
        stream.flush().await.unwrap();
        assert_eq!(stream.output.capacity(), 0);
    }

    #[tokio::test]
    async fn messages_and_the_control_frames_of_the_library_arrive_whole() {
        let (near, far) = duplex(7);
        let stream = Measured::new(near, &Budgets::unlimited().of(Payer::Cluster));
        let mut server = WebSocketStream::from_raw_socket(stream, Role::Server, None).await;
        let client = WebSocketStream::from_raw_socket(far, Role::Client, None).await;
        let receive = client.take(11).map(|message| message.unwrap()).collect::<Vec<_>>();
        let send = async {
            let (mut sent, pong) = (Vec::new(), Message::Pong(vec![0x88; 100].into()));
            for length in [0, 125, 126, 65_535, 65_536] {
                let text = "x".repeat(length);
                server.get_mut().push(length == 125, text.as_bytes()).unwrap();
                server.send(pong.clone()).await.unwrap();
                sent.extend([if length == 125 { Message::text(text) } else { Message::binary(text) }, pong.clone()]);
            }
            server.close(None).await.unwrap();
            assert!(server.get_mut().push(false, b"late").is_err());
            sent.push(Message::Close(None));
            sent
        };
        let (sent, received) = tokio::join!(send, receive);
        assert_eq!(received, sent);
    }
}
