//! Tries a view on a sample. PURE.

use std::io::Read as _;

use rookery_cluster::clock::UnixMillis;
use serde_json::{Map, Value as Json, json};

use crate::frame::{self, Frames};
use crate::record::Segment;
use crate::render::{DeadLetter, partition};
use crate::view::{Budget, Value, View};

/// Largest sample, bytes: more than any segment has.
pub const MAX_SAMPLE_BYTES: u64 = 128 << 20;
const ZSTD_MAGIC: &[u8] = b"\x28\xb5\x2f\xfd";

/// Reads a segment, compressed or not, or else JSON: one value, or one on each line. JSON gets the time `now`, and
/// counts as sent to `topic`, or over HTTP.
///
/// # Errors
/// What is wrong with the file.
pub fn read(mut bytes: Vec<u8>, topic: Option<&str>, now: UnixMillis) -> Result<Segment, String> {
    if bytes.starts_with(ZSTD_MAGIC) {
        let mut plain = Vec::new();
        let read = zstd::Decoder::new(&bytes[..]).and_then(|it| it.take(MAX_SAMPLE_BYTES + 1).read_to_end(&mut plain));
        read.map_err(|error| format!("it cannot be decompressed: {error}"))?;
        bytes = plain;
    }
    if bytes.len() as u64 > MAX_SAMPLE_BYTES {
        return Err(format!("a sample has at most {} MiB", MAX_SAMPLE_BYTES >> 20));
    }
    if frame::intact(&bytes) > 0 {
        return Ok(Segment::read(bytes.into()));
    }
    let Some(text) = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0')) else {
        return Err("it is neither a segment nor text in UTF-8".to_owned());
    };
    if topic.is_some_and(|topic| topic.len() > usize::from(u16::MAX)) {
        return Err("a topic has at most 65,535 bytes".to_owned());
    }
    let (text, mut frames) = (text.trim_start_matches('\u{feff}'), Frames::default());
    let is_one = serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok();
    let messages: Vec<&str> = if is_one { vec![text] } else { text.lines().collect() };
    for message in messages.into_iter().filter(|message| !message.trim().is_empty()) {
        match topic {
            Some(topic) => frames.push_mqtt(topic, message.as_bytes()),
            None => frames.push_http(message.as_bytes()),
        }
    }
    Ok(Segment::read(frames.at(now).into()))
}

/// What a view makes of a sample.
#[derive(Debug, Default)]
pub struct Trial {
    /// Objects with the columns and the partition columns.
    pub rows: Vec<Json>,
    /// As in a file of dead letters.
    pub dead_letters: Vec<Json>,
    /// Records that the view's condition leaves out.
    pub filtered: u64,
}

/// Runs `view` on `sample`.
pub fn try_view(view: &View, sample: &Segment) -> Trial {
    let (mut trial, budget) = (Trial::default(), Budget::of(sample.bytes().len()));
    for record in sample.records() {
        match view.row(&record, &budget).and_then(|row| row.map(|row| partition(view, &row).map(|_| row)).transpose()) {
            Ok(Some(row)) => {
                let names = view.columns.iter().chain(&view.partitions).map(|column| column.name.clone());
                trial.rows.push(names.zip(row.iter().map(as_json)).collect::<Map<_, _>>().into());
            }
            Ok(None) => trial.filtered += 1,
            Err(rejected) => trial.dead_letters.push(json!(DeadLetter::new(&record, &rejected))),
        }
    }
    trial
}

fn as_json(value: &Value<'_>) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Boolean(truth) => json!(truth),
        Value::Integer(number) => json!(number),
        Value::Double(number) if number.is_finite() => json!(number),
        other => json!(other.to_string()),
    }
}
