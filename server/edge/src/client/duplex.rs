//! A connection that is read and written at the same time, by a caller that decodes the packets itself.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use rookery_broker::mqtt::codec::{MOST_HEADER, Packet, packet_len, split};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Sleep, sleep};

use super::ClientError;
use super::connection::{Connection, READ_BYTES, ping_after};
use super::silence::{PING_EVERY, SILENT_PERIODS, Silence};

/// The first byte of a PINGRESP.
const PINGRESP: u8 = 0xd0;
/// So much is kept of a packet that is too large: enough for the longest topic and the packet identifier of a PUBLISH.
const HEAD_BYTES: usize = MOST_HEADER + 2 + u16::MAX as usize + 2;

/// A packet from the server.
pub struct Frame {
    pub first_byte: u8,
    pub body: BytesMut,
    /// Whether the packet is larger than [`Duplex::max_packet`]. Then `body` has only its beginning.
    pub is_cut: bool,
}

pub struct Duplex {
    connection: Connection,
    period: Duration,
    next_ping: Pin<Box<Sleep>>,
    silence: Silence,
    /// Bytes of a cut packet that have yet to be discarded.
    to_skip: usize,
}

impl Duplex {
    pub fn new(connection: Connection) -> Self {
        let longest = ping_after(connection.keep_alive);
        let period = if connection.keep_alive.is_zero() { longest } else { longest.min(PING_EVERY) };
        Self { connection, period, next_ping: Box::pin(sleep(period)), silence: Silence::default(), to_skip: 0 }
    }

    /// The largest packet that the server may send, bytes.
    pub fn max_packet(&self) -> usize {
        self.connection.max_packet
    }

    /// The write buffer.
    pub fn output(&mut self) -> &mut BytesMut {
        &mut self.connection.output
    }

    /// Writes as much as the stream takes, and sends pings. `is_reading`: whether the caller waits for the next packet.
    pub fn poll_write(&mut self, cx: &mut Context<'_>, is_reading: bool) -> Poll<Result<(), ClientError>> {
        while self.next_ping.as_mut().poll(cx).is_ready() {
            if self.silence.ping(is_reading) {
                return Poll::Ready(Err(ClientError::Timeout {
                    what: "pingresp",
                    after: self.period * SILENT_PERIODS,
                }));
            }
            self.connection.send(&Packet::Pingreq)?;
            self.next_ping.set(sleep(self.period));
        }
        let Connection { stream, output, .. } = &mut self.connection;
        while !output.is_empty() {
            let written = ready!(stream.as_mut().poll_write(cx, output)).map_err(ClientError::lost)?;
            if written == 0 {
                return Poll::Ready(Err(ClientError::Closed));
            }
            output.advance(written);
            self.silence.wrote(written);
        }
        // No budget counts the buffers, so they are not kept.
        *output = BytesMut::new();
        stream.as_mut().poll_flush(cx).map_err(ClientError::lost)
    }

    /// Writes the rest, and waits until the server has read it all and closes too. Discards what the server sends.
    pub async fn close(self) -> Result<(), ClientError> {
        let Connection { stream, output, .. } = self.connection;
        let (mut reader, mut writer) = tokio::io::split(stream);
        let write = async {
            writer.write_all(&output).await?;
            writer.shutdown().await
        };
        let discard = async { tokio::io::copy(&mut reader, &mut tokio::io::sink()).await };
        tokio::try_join!(write, discard).map(drop).map_err(ClientError::lost)
    }

    /// The next packet.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, ClientError>> {
        let Connection { stream, input, max_packet, .. } = &mut self.connection;
        loop {
            let skipped = self.to_skip.min(input.len());
            input.advance(skipped);
            self.to_skip -= skipped;
            // MQTT 3.1.1 cannot tell a server the limit, and the server would send the packet on each connection.
            if let Some(total) = packet_len(input).filter(|total| *total > *max_packet) {
                if input.len() >= HEAD_BYTES.min(total) {
                    let mut body = input.split_to(HEAD_BYTES.min(total));
                    self.to_skip = total - body.len();
                    let first_byte = body.get_u8();
                    // The last byte of the Remaining Length has no continuation bit.
                    while body.get_u8() & 0x80 != 0 {}
                    return Poll::Ready(Ok(Frame { first_byte, body, is_cut: true }));
                }
            } else if let Some(frame) = split(input, *max_packet).map_err(ClientError::Decode)? {
                let mut bytes = input.split_to(frame.total);
                bytes.advance(frame.total - frame.body(&bytes).len());
                if frame.first_byte == PINGRESP {
                    self.silence.answered();
                }
                return Poll::Ready(Ok(Frame { first_byte: frame.first_byte, body: bytes, is_cut: false }));
            }
            input.reserve(READ_BYTES);
            let read = pin!(stream.read_buf(input)).poll(cx);
            if input.is_empty() {
                *input = BytesMut::new();
            }
            match ready!(read).map_err(ClientError::lost)? {
                0 => return Poll::Ready(Err(ClientError::Closed)),
                _ => self.silence.heard(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use rookery_broker::mqtt::codec::{QoS, Version, encode};

    use super::*;
    use crate::client::message;

    #[tokio::test]
    async fn an_idle_connection_keeps_no_buffers() {
        let (near, mut far) = tokio::io::duplex(1 << 20);
        let mut duplex = Duplex::new(Connection::new(Box::pin(near), Version::V311, Duration::ZERO));
        let packet = Packet::Publish(Box::new(message("t", vec![7; 100_000], QoS::AtMostOnce)));
        let mut echo = vec![0; encode(&packet, Version::V311, duplex.output()).unwrap()];
        poll_fn(|cx| duplex.poll_write(cx, false)).await.unwrap();
        far.read_exact(&mut echo).await.unwrap();
        far.write_all(&echo).await.unwrap();
        poll_fn(|cx| duplex.poll_frame(cx)).await.unwrap();
        assert!(poll_fn(|cx| Poll::Ready(duplex.poll_frame(cx).is_pending())).await);
        let Connection { input, output, .. } = &mut duplex.connection;
        assert_eq!([input.try_reclaim(1), output.try_reclaim(1)], [false; 2]);
    }

    #[tokio::test]
    async fn a_packet_that_is_too_large_is_cut_and_the_next_one_is_whole() {
        let mut bytes = BytesMut::new();
        for size in [3 * HEAD_BYTES, 1] {
            let packet = Packet::Publish(Box::new(message("t", vec![7; size], QoS::AtMostOnce)));
            encode(&packet, Version::V311, &mut bytes).unwrap();
        }
        let (near, mut far) = tokio::io::duplex(1000);
        let mut server = tokio::task::JoinSet::new();
        server.spawn(async move { tokio::io::AsyncWriteExt::write_all(&mut far, &bytes).await });
        let mut connection = Connection::new(Box::pin(near), Version::V311, Duration::ZERO);
        connection.max_packet = 2 * HEAD_BYTES;
        let mut duplex = Duplex::new(connection);
        for is_cut in [true, false] {
            let frame = poll_fn(|cx| duplex.poll_frame(cx)).await.unwrap();
            assert_eq!((frame.first_byte, &frame.body[..4], frame.is_cut), (0x30, &[0, 1, b't', 7][..], is_cut));
        }
    }
}
