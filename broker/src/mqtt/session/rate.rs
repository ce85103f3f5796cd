//! Rate limits of a client: one token bucket for each limit.

use rookery_base::clock::Moment;
use rookery_base::rate::Bucket;

use super::Ending;
use crate::mqtt::codec::ReasonCode;

/// A client's buckets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rates {
    /// Packets per second.
    pub packets: Bucket,
    /// Bytes per second.
    pub bytes: Bucket,
    /// PUBLISH packets per second.
    pub publishes: Bucket,
}

impl Rates {
    /// Counts an incoming packet of `size` bytes against the limits of packets and of bytes per second. A limit of 0 is off.
    ///
    /// # Errors
    /// 0x96: more packets per second than allowed.
    pub fn count(&mut self, now: Moment, (packets, bytes): (u32, u32), size: usize) -> Result<(), Ending> {
        if packets != 0 && !self.packets.take(now, packets) {
            return Err(Ending::with(ReasonCode::MESSAGE_RATE_TOO_HIGH, "more packets per second than allowed"));
        }
        if bytes != 0 {
            self.bytes.owe(now, bytes, size as u64);
        }
        Ok(())
    }

    /// As [`Rates::count`], but both limits may be exceeded. See [`Rates::is_in_debt`].
    pub fn owe(&mut self, now: Moment, (packets, bytes): (u32, u32), size: usize) {
        if packets != 0 {
            self.packets.owe(now, packets, 1);
        }
        if bytes != 0 {
            self.bytes.owe(now, bytes, size as u64);
        }
    }

    /// Whether the client has exceeded one of these limits of packets and of bytes per second.
    pub fn is_in_debt(&self, now: Moment, (packets, bytes): (u32, u32)) -> bool {
        packets != 0 && self.packets.in_debt(now) || self.must_wait(now, bytes)
    }

    /// Whether the client has exceeded this limit of bytes per second, so that nothing may be read from it now.
    pub fn must_wait(&self, now: Moment, bytes: u32) -> bool {
        bytes != 0 && self.bytes.in_debt(now)
    }
}
