//! Tries a view on a sample. PURE.

use std::collections::BTreeSet;

use rookery_base::clock::UnixMillis;
use serde_json::{Map, Value as Json, json};

use crate::compressed::decompress;
use crate::frame::{self, Frames};
use crate::record::{Segment, is_utf_16};
use crate::render::{DeadLetter, partition};
use crate::split;
use crate::view::{Value, View};

/// Largest sample, bytes: more than any segment has.
pub const MAX_SAMPLE_BYTES: u64 = 128 << 20;

/// Reads a segment, or else the body of a request. Either may be compressed. With a `topic`, each value or line of the
/// body is a message instead. Both get the time `now`.
///
/// # Errors
/// What is wrong with the file.
pub fn read(bytes: Vec<u8>, topic: Option<&str>, now: UnixMillis) -> Result<Segment, String> {
    let plain = decompress(&bytes, MAX_SAMPLE_BYTES).map_err(|error| format!("it cannot be decompressed: {error}"))?;
    let bytes = plain.unwrap_or(bytes);
    if bytes.len() as u64 > MAX_SAMPLE_BYTES {
        return Err(format!("a sample has at most {} MiB", MAX_SAMPLE_BYTES >> 20));
    }
    if frame::intact(&bytes) > 0 {
        return Ok(Segment::read(bytes.into()));
    }
    if is_utf_16(&bytes) {
        return Err("it is not UTF-8 but looks like UTF-16: save it as UTF-8".to_owned());
    }
    if topic.is_some_and(|topic| topic.len() > usize::from(u16::MAX)) {
        return Err("a topic has at most 65,535 bytes".to_owned());
    }
    let mut frames = Frames::default();
    match topic {
        Some(topic) => split::parts(&bytes).for_each(|part| frames.push_mqtt(topic, part.bytes)),
        None if bytes.is_empty() => {}
        None => frames.push_http(&bytes),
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
    /// Records that the view's condition leaves out, and empty arrays.
    pub filtered: u64,
    /// The files that the rows are in.
    pub files: usize,
    /// What may be a mistake in the view.
    pub warnings: Vec<String>,
}

/// Runs `view` on `sample`.
pub fn try_view(view: &View, sample: &Segment) -> Trial {
    let (mut trial, mut partitions) = (Trial::default(), BTreeSet::new());
    let names = || view.all_columns().map(|column| &column.name);
    view.run(sample, &mut |source, outcome| match outcome
        .and_then(|row| row.map(|row| Ok((partition(view, row)?, row))).transpose())
    {
        Ok(Some((partition, row))) => {
            partitions.insert(partition);
            trial.rows.push(names().cloned().zip(row.iter().map(as_json)).collect::<Map<_, _>>().into());
        }
        Ok(None) => trial.filtered += 1,
        Err(rejected) => trial.dead_letters.push(json!(DeadLetter::new(source, &rejected))),
    });
    let empty = names().filter(|name| !trial.rows.is_empty() && trial.rows.iter().all(|row| row[*name].is_null()));
    let warnings = empty.map(|name| format!("column {name} is null in every row")).collect();
    Trial { files: partitions.len(), warnings, ..trial }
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
