//! Finds where a packet ends in a stream of bytes (2.1).

use super::wire::varint;
use super::{DecodeError, PacketType, ReasonCode};

/// A complete packet at the front of a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Type and flags, checked.
    pub first_byte: u8,
    /// Where the body begins: behind the first byte and the remaining length.
    pub body_at: usize,
    /// Size of the whole packet, bytes; the caller removes that many from the buffer.
    pub total: usize,
}

impl Frame {
    /// The packet's body. `buf` is the buffer that was split, or only the packet.
    pub fn body<'a>(&self, buf: &'a [u8]) -> &'a [u8] {
        &buf[self.body_at..self.total]
    }

    /// Whether it is a PUBLISH, which [`super::decode_publish`] decodes without copying.
    pub const fn is_publish(&self) -> bool {
        self.first_byte >> 4 == PacketType::Publish as u8
    }
}

/// Finds the packet at the front of `buf`; `None` until the whole packet is there. A packet larger than `max_packet`
/// bytes is refused as soon as its length is known, so a buffer never needs more than that.
///
/// # Errors
/// 0x81 for a reserved type, wrong flags (2.1.3) or a length not in its shortest form; 0x95 for a packet over the limit.
pub fn split(buf: &[u8], max_packet: usize) -> Result<Option<Frame>, DecodeError> {
    buf.first().map_or(Ok(None), |first_byte| split_as(*first_byte, buf, max_packet))
}

/// As [`split`], for a client of MQTT 3.1. That version reserves no flags, and sets DUP in any packet that it repeats.
/// The frame has the first byte that 3.1.1 would have.
///
/// # Errors
/// The same, but for flags.
pub fn split_mqtt_31(buf: &[u8], max_packet: usize) -> Result<Option<Frame>, DecodeError> {
    let Some(&sent) = buf.first() else { return Ok(None) };
    let first_byte = match PacketType::of(sent).and_then(|kind| kind.fixed_flags()) {
        Some(flags) => sent & 0xf0 | flags,
        None if sent & 0b0110 == 0 => sent & !0b1000,
        None => sent,
    };
    split_as(first_byte, buf, max_packet)
}

#[inline(always)]
fn split_as(first_byte: u8, buf: &[u8], max_packet: usize) -> Result<Option<Frame>, DecodeError> {
    check_first_byte(first_byte)?;
    let Some((remaining, len)) = varint(&buf[1..])? else { return Ok(None) };
    let body_at = 1 + len;
    let total = body_at + remaining as usize;
    if total > max_packet {
        return Err(DecodeError::with(ReasonCode::PACKET_TOO_LARGE, "the packet exceeds the maximum packet size"));
    }
    Ok((buf.len() >= total).then_some(Frame { first_byte, body_at, total }))
}

/// Largest size of a fixed header, bytes (2.1).
pub const MOST_HEADER: usize = 5;

/// Size of the packet at the front of `buf` with its fixed header; `None` until that is known.
pub fn packet_len(buf: &[u8]) -> Option<usize> {
    let (remaining, len) = varint(buf.get(1..)?).ok()??;
    Some(1 + len + remaining as usize)
}

/// Checks type and flags (2.1.3, and 3.3.1 for PUBLISH).
pub(super) fn check_first_byte(first_byte: u8) -> Result<PacketType, DecodeError> {
    let kind = PacketType::of(first_byte).ok_or(DecodeError::malformed("packet type 0"))?;
    match kind.fixed_flags() {
        Some(flags) if flags != first_byte & 0x0f => Err(DecodeError::malformed("reserved flags of the first byte")),
        Some(_) => Ok(kind),
        None if first_byte & 0b0110 == 0b0110 => Err(DecodeError::malformed("qos 3")),
        None if first_byte & 0b1110 == 0b1000 => Err(DecodeError::malformed("dup with qos 0")),
        None => Ok(kind),
    }
}
