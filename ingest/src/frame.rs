//! Frames, of which a segment consists. PURE.
//!
//! | bytes | | |
//! | --- | --- | --- |
//! | 0-3 | length | of the whole frame |
//! | 4-7 | CRC32C | of the payload |
//! | 8 | format | [`HTTP`] or [`MQTT`] |
//! | 9-16 | time | milliseconds since 1970 |
//! | 17- | payload | HTTP: the body. MQTT: the length of the topic in two bytes, the topic, the message |
//!
//! Numbers are big-endian.

use rookery_base::clock::UnixMillis;

use crate::users::Users;

/// Bytes before the payload.
pub const HEADER_BYTES: usize = 17;
/// The format of a request's body.
pub const HTTP: u8 = 0;
/// The format of an MQTT message.
pub const MQTT: u8 = 3;
/// Largest body of a request, bytes.
pub const MAX_BODY_BYTES: usize = 4 << 20;

/// New frames, back to back. They get their time when they enter the log.
#[derive(Debug, Default)]
pub struct Frames {
    bytes: Vec<u8>,
    pub(crate) users: Users,
}

impl Frames {
    /// Adds the body of a request, of at most [`MAX_BODY_BYTES`].
    pub fn push_http(&mut self, body: &[u8]) {
        self.push("", HTTP, &[body]);
    }

    /// Adds an MQTT message. No topic in MQTT has more than 65,535 bytes.
    pub fn push_mqtt(&mut self, topic: &str, message: &[u8]) {
        self.push_mqtt_of("", topic, message);
    }

    /// Adds an MQTT message that counts for `user` in the figures. The frame does not have the name.
    pub fn push_mqtt_of(&mut self, user: &str, topic: &str, message: &[u8]) {
        self.push(user, MQTT, &[&(topic.len() as u16).to_be_bytes(), topic.as_bytes(), message]);
    }

    fn push(&mut self, user: &str, format: u8, payload: &[&[u8]]) {
        let length = HEADER_BYTES + payload.iter().map(|part| part.len()).sum::<usize>();
        let crc = payload.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part));
        self.users.add(user, 1, length as u64);
        self.bytes.reserve(length);
        self.bytes.extend_from_slice(&(length as u32).to_be_bytes());
        self.bytes.extend_from_slice(&crc.to_be_bytes());
        self.bytes.push(format);
        self.bytes.extend_from_slice(&[0; 8]);
        payload.iter().for_each(|part| self.bytes.extend_from_slice(part));
    }

    /// The bytes of the frames, each with this time.
    pub fn at(mut self, time: UnixMillis) -> Vec<u8> {
        let mut at = 0;
        while let Some(length) = length(&self.bytes[at..]) {
            self.bytes[at + 9..at + HEADER_BYTES].copy_from_slice(&time.0.to_be_bytes());
            at += length;
        }
        self.bytes
    }
}

/// The length of the first frame. `None` if it is not all there.
pub(crate) fn length(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*bytes.first_chunk()?) as usize;
    (HEADER_BYTES..=bytes.len()).contains(&length).then_some(length)
}

/// A frame of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Frame<'a> {
    /// [`HTTP`], [`MQTT`], or one that this version does not know.
    pub format: u8,
    /// When it entered the log.
    pub time: UnixMillis,
    /// What follows the header.
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Its topic and its message. `None` if its format is unknown.
    pub fn content(&self) -> Option<(Option<&'a str>, &'a [u8])> {
        match self.format {
            HTTP => Some((None, self.payload)),
            MQTT => {
                let (length, rest) = self.payload.split_first_chunk()?;
                let (topic, message) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
                Some((Some(str::from_utf8(topic).ok()?), message))
            }
            _ => None,
        }
    }
}

/// How many bytes at the start of `bytes` are whole frames with the right checksum.
pub fn intact(bytes: &[u8]) -> usize {
    let mut at = 0;
    while let Some(length) = length(&bytes[at..])
        && bytes[at + 4..at + 8] == crc32c::crc32c(&bytes[at + HEADER_BYTES..at + length]).to_be_bytes()
    {
        at += length;
    }
    at
}

/// Whether `rest`, which follows the intact frames, may have a whole frame. The mere beginning of a frame has none.
pub(crate) fn may_have_frame(rest: &[u8]) -> bool {
    // The first two bytes of a time are 0 until the year 10,889.
    let is_frame = |bytes: &[u8]| length(bytes).is_some() && matches!(bytes[8..11], [HTTP | MQTT, 0, 0]);
    (0..rest.len()).any(|at| is_frame(&rest[at..]))
}

/// The frames in `bytes`. It does not compare checksums: [`intact`] does.
pub fn frames(mut bytes: &[u8]) -> impl Iterator<Item = Frame<'_>> {
    std::iter::from_fn(move || {
        let frame;
        (frame, bytes) = bytes.split_at(length(bytes)?);
        let (time, payload) = frame[9..].split_first_chunk()?;
        Some(Frame { format: frame[8], time: UnixMillis(u64::from_be_bytes(*time)), payload })
    })
}
