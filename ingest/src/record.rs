//! The records of a segment, which become the rows of Parquet files. PURE.
//!
//! Each JSON value of a message is a record, and so is each damaged part between them. A message that is not meant as
//! JSON is one record, byte for byte.

use bytes::Bytes;
use rookery_base::clock::UnixMillis;

use crate::compressed::{GZIP_MAGIC, ZSTD_MAGIC};
use crate::frame::{self, Frame};
use crate::split::{self, BYTE_ORDER_MARK, Part, is_bracketed, trimmed};

/// A record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The time of its frame.
    pub time: UnixMillis,
    /// The format of its frame.
    pub format: u8,
    /// `None` if it came over HTTP.
    pub topic: Option<&'a str>,
    /// Its bytes.
    pub payload: &'a [u8],
    /// What they are.
    pub form: Form,
}

/// What the bytes of a record are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// One JSON value. It may not be UTF-8.
    Json,
    /// A part between JSON values.
    Damaged,
    /// A whole message that is not JSON.
    Other,
}

/// What the message of a frame consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Whole(Form),
    /// With their number.
    Parts(u32),
}

/// The intact frames of a segment.
#[derive(Debug)]
pub struct Segment {
    bytes: Bytes,
    /// One for each frame. A list of the records could take many times the memory of the segment.
    shapes: Vec<Shape>,
}

impl Segment {
    /// The frames of `bytes`, up to the first one that is cut short or damaged.
    pub fn read(mut bytes: Bytes) -> Self {
        bytes.truncate(frame::intact(&bytes));
        let shape = |frame: Frame<'_>| frame.content().map_or(Shape::Whole(Form::Other), |(_, message)| shape(message));
        Self { shapes: frame::frames(&bytes).map(shape).collect(), bytes }
    }

    /// The bytes of its frames.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Its frames.
    pub fn frames(&self) -> impl Iterator<Item = Frame<'_>> {
        frame::frames(&self.bytes)
    }

    /// Its records. A frame of an unknown format has none.
    pub fn records(&self) -> impl Iterator<Item = Record<'_>> {
        self.shaped().flat_map(|(message, shape)| {
            let unmarked = message.payload.strip_prefix(BYTE_ORDER_MARK).unwrap_or(message.payload);
            let (whole, split) = match shape {
                Shape::Whole(Form::Json) => (Some(Record { payload: unmarked, form: Form::Json, ..message }), &[][..]),
                Shape::Whole(_) => (Some(message), &[][..]),
                Shape::Parts(_) => (None, message.payload),
            };
            whole.into_iter().chain(split::parts(split).map(move |Part { bytes, is_json }| Record {
                payload: bytes,
                form: if is_json { Form::Json } else { Form::Damaged },
                ..message
            }))
        })
    }

    /// For each record, the whole message that it is in. This reads no payload.
    pub(crate) fn messages_of_records(&self) -> impl Iterator<Item = Record<'_>> {
        self.shaped().flat_map(|(message, shape)| {
            std::iter::repeat_n(message, if let Shape::Parts(count) = shape { count as usize } else { 1 })
        })
    }

    fn shaped(&self) -> impl Iterator<Item = (Record<'_>, Shape)> {
        self.frames().zip(&self.shapes).filter_map(|(frame, shape)| {
            let (topic, payload) = frame.content()?;
            Some((Record { time: frame.time, format: frame.format, topic, payload, form: Form::Other }, *shape))
        })
    }
}

impl<'a> Record<'a> {
    /// Its payload as text, without the white space around it, or why it is no text.
    pub(crate) fn text(&self) -> Result<&'a str, String> {
        let bytes = trimmed(self.payload);
        let what = match bytes {
            [] => "empty",
            _ if self.form == Form::Json => return utf_8(bytes),
            _ if bytes.starts_with(GZIP_MAGIC) => "compressed with gzip: send it over HTTP with Content-Encoding: gzip",
            _ if bytes.starts_with(ZSTD_MAGIC) => "compressed with zstd",
            _ if is_utf_16(bytes) => "UTF-16, not UTF-8",
            _ if !is_bracketed(bytes) && (is_binary(bytes) || self.payload.starts_with(&[0])) => "binary, not text",
            _ => return utf_8(bytes),
        };
        Err(format!("the payload is {what}"))
    }
}

fn utf_8(bytes: &[u8]) -> Result<&str, String> {
    str::from_utf8(bytes).map_err(|error| format!("the payload is not UTF-8 at byte {}", error.valid_up_to() + 1))
}

pub(crate) fn is_utf_16(bytes: &[u8]) -> bool {
    matches!(trimmed(bytes), [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{' | b'[', 0, ..])
}

fn is_binary(bytes: &[u8]) -> bool {
    bytes.iter().any(|byte| *byte < b' ' && !byte.is_ascii_whitespace())
}

/// Splitting drops the bytes between the parts. So text and binary data stay whole, even if a line happens to be JSON.
fn shape(message: &[u8]) -> Shape {
    let (mut values, mut damaged, mut bracketed_bytes, mut binary_bytes) = (0, 0, 0, 0);
    for Part { bytes, is_json } in split::parts(message) {
        *(if is_json { &mut values } else { &mut damaged }) += 1;
        // `[12]` may be the start of a line in a log.
        if is_json && is_bracketed(bytes.trim_ascii_start()) && bytes.iter().any(|byte| b"{,".contains(byte)) {
            bracketed_bytes += bytes.len();
        } else if !is_json && is_binary(bytes) {
            binary_bytes += bytes.len();
        }
    }
    let is_text = || !message.starts_with(&[0]) && !is_binary(trimmed(message)) && str::from_utf8(message).is_ok();
    match bracketed_bytes > binary_bytes || (values > damaged && is_text()) {
        true if values + damaged == 1 && !trimmed(message).ends_with(b",") => Shape::Whole(Form::Json),
        true => Shape::Parts(values + damaged),
        false => Shape::Whole(Form::Other),
    }
}
