//! A connection that is read and written at the same time, by a caller that decodes the packets itself.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use rookery_broker::mqtt::codec::{Packet, split};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Sleep, sleep};

use super::ClientError;
use super::connection::{Connection, READ_BYTES, ping_after};
use super::silence::{PING_EVERY, SILENT_PERIODS, Silence};

/// The first byte of a PINGRESP.
const PINGRESP: u8 = 0xd0;

pub struct Duplex {
    connection: Connection,
    period: Duration,
    next_ping: Pin<Box<Sleep>>,
    silence: Silence,
}

impl Duplex {
    pub fn new(connection: Connection) -> Self {
        let longest = ping_after(connection.keep_alive);
        let period = if connection.keep_alive.is_zero() { longest } else { longest.min(PING_EVERY) };
        Self { connection, period, next_ping: Box::pin(sleep(period)), silence: Silence::default() }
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
        stream.as_mut().poll_flush(cx).map_err(ClientError::lost)
    }

    /// The first byte and the body of the next packet.
    pub fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<(u8, BytesMut), ClientError>> {
        let Connection { stream, input, max_packet, .. } = &mut self.connection;
        loop {
            if let Some(frame) = split(input, *max_packet).map_err(ClientError::Decode)? {
                let mut bytes = input.split_to(frame.total);
                bytes.advance(frame.total - frame.body(&bytes).len());
                if frame.first_byte == PINGRESP {
                    self.silence.answered();
                }
                return Poll::Ready(Ok((frame.first_byte, bytes)));
            }
            input.reserve(READ_BYTES);
            match ready!(pin!(stream.read_buf(input)).poll(cx)).map_err(ClientError::lost)? {
                0 => return Poll::Ready(Err(ClientError::Closed)),
                _ => self.silence.heard(),
            }
        }
    }
}
