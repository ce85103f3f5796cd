//! Counts the buffers of a WebSocket in its connection's charge.
//!
//! The WebSocket library reserves a whole frame as soon as it has read the header, and its buffers never shrink. So this
//! stream lies below the library, and reads the headers first.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rookery_cluster::limits::MAX_PACKET_BYTES;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::budgets::{Charge, Hold, NoMemory};

/// Largest message, bytes: one packet of the largest size and several small ones. A client with more to send uses
/// several messages; packets may span them (MQTT-6.0.0-2).
pub const MAX_MESSAGE_BYTES: usize = MAX_PACKET_BYTES + (64 << 10);
/// Output up to this size is not counted, bytes. A burst of small messages to all subscribers must not end them.
pub const BATCH_BYTES: usize = 128 << 10;

/// The bits of a frame's header (RFC 6455 §5.2).
const FINAL: u8 = 0x80;
const OPCODE: u8 = 0x0f;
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
    largest: usize,
    /// Bytes of a message that comes in fragments.
    fragments: usize,
}

impl Frames {
    fn feed(&mut self, mut bytes: &[u8]) {
        loop {
            let payload = self.missing.min(bytes.len());
            self.missing -= payload;
            let Some((byte, rest)) = bytes[payload..].split_first() else { return };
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
            let before = if first & OPCODE == 0 { self.fragments } else { 0 };
            self.fragments = if first & FINAL == 0 { before + length } else { 0 };
        }
    }

    fn held(&self) -> usize {
        self.largest + self.fragments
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
    /// Most bytes that waited in the library to be written.
    output: usize,
    /// See [`Measured::hold_beside`].
    beside: usize,
    hold: Hold,
}

impl<S> Measured<S> {
    /// `stream` is at the beginning of a frame.
    pub fn new(stream: S, charge: &Charge) -> Self {
        Self { stream, frames: Frames::default(), output: 0, beside: 0, hold: charge.hold() }
    }

    /// The stream.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    /// The stream. The frames cannot be followed any more after reading from it.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Also counts `bytes` that the user of the WebSocket keeps for it.
    ///
    /// # Errors
    /// They do not fit.
    pub fn hold_beside(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.beside = bytes;
        self.settle()
    }

    fn settle(&mut self) -> Result<(), NoMemory> {
        self.hold.resize(self.frames.held() + self.output.saturating_sub(BATCH_BYTES) + self.beside)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Measured<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        self.frames.feed(&buf.filled()[before..]);
        let settled = self.settle();
        if settled.is_err() {
            buf.set_filled(before);
        }
        Poll::Ready(Ok(settled?))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Measured<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        // The library offers all that waits, pongs included.
        if buf.len() > self.output.max(BATCH_BYTES) {
            self.output = buf.len();
            self.settle()?;
        }
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;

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
                bytes.chunks(piece).for_each(|bytes| frames.feed(bytes));
                assert_eq!(frames.held(), *held);
            }
        }
    }

    #[tokio::test]
    async fn large_output_counts_as_long_as_the_connection_lasts() {
        let budgets = Budgets::new(0, 2 << 20);
        let new = || Measured::new(tokio::io::sink(), &budgets.of(Payer::Broker(rookery_cluster::ids::BrokerId(1))));
        let (mut first, mut second, large) = (new(), new(), vec![0; 1 << 20]);
        first.write_all(&large).await.unwrap();
        second.write_all(&large[..BATCH_BYTES]).await.unwrap();
        assert_eq!(second.write_all(&large).await.unwrap_err().kind(), io::ErrorKind::OutOfMemory);
        drop(first);
        new().write_all(&large).await.unwrap();
    }
}
