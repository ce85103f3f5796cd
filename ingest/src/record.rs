//! The records of a segment, which become the rows of Parquet files. PURE.
//!
//! A message that is one JSON value is one record. Otherwise, if each of its lines that is not empty is JSON, each line
//! is one. Any other message is one record that is not JSON.

use bytes::Bytes;
use rookery_cluster::clock::UnixMillis;
use serde::de::IgnoredAny;

use crate::frame::{self, Frame};

/// What some editors write before UTF-8.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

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
    /// Whether they are one JSON value.
    pub is_json: bool,
}

/// What the message of a frame consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Value,
    Lines,
    Opaque,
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
        let shape = |frame: Frame<'_>| frame.content().map_or(Shape::Opaque, |(_, message)| shape(message));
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
        let known =
            self.frames().zip(&self.shapes).filter_map(|(frame, shape)| Some((frame, frame.content()?, *shape)));
        known.flat_map(|(Frame { time, format, .. }, (topic, message), shape)| {
            let (whole, split) = match shape {
                Shape::Value => (Some(unmarked(message)), &[][..]),
                Shape::Lines => (None, unmarked(message)),
                Shape::Opaque => (Some(message), &[][..]),
            };
            let is_json = shape != Shape::Opaque;
            whole.into_iter().chain(lines(split)).map(move |payload| Record { time, format, topic, payload, is_json })
        })
    }
}

fn shape(message: &[u8]) -> Shape {
    let message = unmarked(message);
    let is_json = |bytes| str::from_utf8(bytes).is_ok_and(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
    if is_json(message) {
        Shape::Value
    } else if lines(message).next().is_some() && lines(message).all(is_json) {
        Shape::Lines
    } else {
        Shape::Opaque
    }
}

fn unmarked(message: &[u8]) -> &[u8] {
    message.strip_prefix(BYTE_ORDER_MARK).unwrap_or(message)
}

fn lines(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = message.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line));
    lines.filter(|line| !line.trim_ascii().is_empty())
}
