//! What an ingest reads: definitions of views, the JSON of records, and segments.

use rookery_base::clock::UnixMillis;
use rookery_ingest::frame::{self, Frames, HEADER_BYTES, HTTP, MQTT};
use rookery_ingest::record::{Form, Segment};
use rookery_ingest::render::{KeyParts, Marker, partition};
use rookery_ingest::sample::try_view;
use rookery_ingest::view::{Type, Value, View};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::{Accepted, ensure, head, texts};

const NOW: UnixMillis = UnixMillis(1_700_000_000_123);
const READINGS: &str = r#"{"id": "a/b", "temp": 21.5, "n": [7, {"x y": "yes"}], "at": "2026-01-31T06:00:00.25+01:00"}
{"id": "null", "temp": "warm", "n": [-9223372036854775808], "at": 1700000000000}"#;
const VIEWS: [&str; 3] = [
    r#"{name: items, definition: {transform: {unnest: $.n, where: {fn: ne, args: [{item: $}, {lit: 007}]}},
  columns: [{name: at, expr: {json_path: $.at}, type: datetime, timezone: Europe/Berlin, unit: s},
  {name: n, expr: {item: $}, type: string}, {name: i, expr: {meta: index}, type: int}]}}"#,
    r#"name: climate
version: 2
definition:
  columns:
    - {name: room, expr: {fn: split_part, args: [{meta: topic}, {lit: /}, {lit: -1}]}, type: varchar}
    - {name: celsius, expr: {fn: coalesce, args: [{json_path: $.temp}, {lit: 0.5}]}, type: double}
    - name: flag  # a comment
      expr: {json_path: '$.n[1]."x y"'}
      type: boolean
  transform:
    where: {fn: or, args: [{fn: like, args: [{meta: topic}, {lit: "r_oms/%"}]}, {fn: is_null, args: [{lit: ~}]}]}
  output:
    partition_by:
      - {name: day, expr: {fn: date, args: [{json_path: $.at}]}, type: date}
"#,
    r#"{name: ids, format: json, definition: {columns: [{name: at, expr: {json_path: $.at}, type: timestamp},
  {name: n, expr: {fn: lt, args: [{json_path: "$.n[0]"}, {meta: timestamp_ms}]}, type: varchar},
  {name: size, expr: {json_path: "$.n[0]"}, type: bigint}, {name: f, expr: {meta: format}, type: integer}],
  output: {format: parquet, partition_by: [{name: id, expr: {fn: lower, args: [{json_path: $.id}]}, type: varchar}]}}}"#,
];

/// The definition of a view. An error names one of its lines; a comment does not change its digest; its rows fit.
pub fn view(input: &[u8]) -> Accepted {
    let text = String::from_utf8_lossy(input);
    let view = match View::parse(&text) {
        Ok(view) => view,
        Err(error) => {
            let lines = text.split(['\n', '\r']).count();
            return ensure((1..=lines + 1).contains(&error.line), || error.to_string()).map(|()| false);
        }
    };
    let same = match View::parse(&format!("#\n{}", text.trim_start_matches('\u{feff}'))) {
        Ok(commented) => commented.digest == view.digest,
        Err(error) => error.problem.contains("at most"),
    };
    ensure(same, || "a comment changes the view".to_owned())?;
    check_rows(&view, &segment_of(READINGS.as_bytes())).map(|()| true)
}

/// Views in both styles of YAML.
pub fn view_seeds() -> Vec<Vec<u8>> {
    VIEWS.map(Vec::from).into()
}

/// A message. A view reads the same JSON in it as serde_json does, and its rows fit.
pub fn record(input: &[u8]) -> Accepted {
    const WHOLE: &str = "{name: v, definition: {columns: [{name: all, expr: {json_path: $}, type: varchar}]}}";
    thread_local!(static ALL: [View; 4] = [WHOLE, VIEWS[0], VIEWS[1], VIEWS[2]].map(|text| View::parse(text).expect("a view")));
    let segment = segment_of(input);
    ensure(segment.records().next().is_some(), || "the message has no record".to_owned())?;
    ALL.with(|views| {
        views.iter().try_for_each(|view| check_rows(view, &segment))?;
        let mut rows = Vec::new();
        views[0].run(&segment, &mut |_, outcome| rows.push(outcome.map(|row| row.map(|row| row[0].to_string()))));
        ensure(rows.len() == segment.records().count(), || format!("{rows:?} lacks records"))?;
        check_split(input, &segment)?;
        for (record, row) in segment.records().zip(rows) {
            let Ok(tree) = serde_json::from_slice::<Json>(record.payload) else { continue };
            let text = match row {
                Ok(Some(text)) => text,
                other => return Err(format!("{tree} gives {other:?}")),
            };
            let read = serde_json::from_str::<Json>(&text);
            let same = match &tree {
                Json::Null => text == "NULL",
                Json::String(wanted) => text == *wanted,
                _ => read.is_ok_and(|read| is_same(&read, &tree)),
            };
            ensure(same, || format!("{tree} became {text}"))?;
        }
        Ok(segment.records().all(|record| record.form == Form::Json))
    })
}

/// Only what separates records is dropped. A record that serde_json refuses is JSON only if it has what firmware prints.
fn check_split(message: &[u8], segment: &Segment) -> Result<(), String> {
    let matters = |byte: &&u8| !b" \t\r\n\0\x1e,\xef\xbb\xbf".contains(byte);
    let kept = segment.records().flat_map(|record| record.payload).filter(matters);
    ensure(kept.eq(message.iter().filter(matters)), || "the records are not the message".to_owned())?;
    segment.records().filter(|record| record.form == Form::Json).try_for_each(|record| {
        let text = String::from_utf8_lossy(record.payload).replace(['\0', '\x1e', '\u{feff}'], " ");
        let dense = text.to_ascii_lowercase().replace(char::is_whitespace, "");
        let is_lenient = ["nan", "inf", ",]", ",}"].iter().any(|word| dense.contains(word));
        ensure(is_lenient || serde_json::from_str::<&RawValue>(&text).is_ok(), || format!("{text} is not JSON"))
    })
}

/// One value, lines, and times in several forms.
pub fn record_seeds() -> Vec<Vec<u8>> {
    texts(&[
        &[READINGS],
        &[
            "[{\"temp\": -nan, \"at\": 1797566307.25,}, {\"at\": \"20261218\"}],{\"at\": \"2026/10/25 2:30\", \"n\": [1]}\0",
        ],
        &[
            "{\"at\": \"2026-12-18 03:58:27 Asia/Tokyo\"}{\"at\": \"Fri, 18 Dec 2026 03:58:27 GMT\"}\r\n{\n  \"n\": [\n  1\n]}",
        ],
        &[
            "\u{feff}{\"id\": {\"a\": [1.50, 2e3 ,\"\\u00e9\\\\\", true]},\n \"at\": \"2026-W05-6 06:00\", \"temp\": \" 1e3\"}",
        ],
        &[r#"{"at": "9999-12-31T23:59:59.999999999-23:59", "id": "..", "n": ["12", {"x y": 0}]}"#],
        &[r#"{"at": "+002026-031", "id": null, "temp": 123456789012345678901234567890}"#],
    ])
}

/// Equality, but for the last digits of numbers, which serde_json does not read exactly.
fn is_same(a: &Json, b: &Json) -> bool {
    match (a, b) {
        (Json::Array(a), Json::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b)),
        (Json::Object(a), Json::Object(b)) => {
            a.keys().eq(b.keys()) && a.values().zip(b.values()).all(|(a, b)| is_same(a, b))
        }
        _ => a == b || a.as_f64().zip(b.as_f64()).is_some_and(|(a, b)| (a - b).abs() <= a.abs() * 1e-14 + 1e-300),
    }
}

fn segment_of(message: &[u8]) -> Segment {
    let mut frames = Frames::default();
    frames.push_mqtt("rooms/hall", message);
    Segment::read(frames.at(NOW).into())
}

/// Each value has the type of its column, a partition is one folder for each of its columns, and no record is lost.
fn check_rows(view: &View, segment: &Segment) -> Result<(), String> {
    let mut checked = Ok(());
    view.run(segment, &mut |_, outcome| {
        if let (Ok(()), Ok(Some(row))) = (&checked, outcome) {
            checked = check_row(view, row);
        }
    });
    checked?;
    let trial = try_view(view, segment);
    let counted = trial.rows.len() + trial.dead_letters.len() + trial.filtered as usize;
    ensure(counted >= segment.records().count(), || format!("{trial:?} lacks records"))
}

fn check_row(view: &View, row: &[Value<'_>]) -> Result<(), String> {
    let kinds: Vec<Type> = view.all_columns().map(|column| column.kind).collect();
    let fits = |(kind, value): (&Type, &Value<'_>)| match (kind, value) {
        (Type::Integer, Value::Integer(number)) => i32::try_from(*number).is_ok(),
        (_, Value::Null)
        | (Type::Varchar, Value::Text(_))
        | (Type::Boolean, Value::Boolean(_))
        | (Type::Bigint, Value::Integer(_))
        | (Type::Double, Value::Double(_))
        | (Type::Date, Value::Date(_))
        | (Type::Timestamp, Value::Timestamp(_)) => true,
        _ => false,
    };
    ensure(row.len() == kinds.len() && kinds.iter().zip(row).all(fits), || format!("{row:?} is not {kinds:?}"))?;
    let Ok(folders) = partition(view, row) else { return Ok(()) };
    let is_folder = |name: &str| name.len() <= 255 && name.split('=').count() == 2;
    let is_plain = folders.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/=%-_.".contains(&byte));
    let names: Vec<&str> = folders.split('/').skip(1).collect();
    ensure(is_plain && names.len() == view.partitions.len() && names.into_iter().all(is_folder), || folders.clone())
}

/// A segment. If the first byte is odd, the target first mends the checksums. Exactly the intact frames are read, and
/// the marker counts them.
pub fn segment(input: &[u8]) -> Accepted {
    let (how, bytes) = head(input);
    let mut bytes = bytes.to_vec();
    if how % 2 == 1 {
        let mut at = 0;
        for (length, crc) in
            frame::frames(&bytes).map(|it| (it.payload.len(), crc32c::crc32c(it.payload))).collect::<Vec<_>>()
        {
            bytes[at + 4..at + 8].copy_from_slice(&crc.to_be_bytes());
            at += HEADER_BYTES + length;
        }
    }
    let (segment, mut written) = (Segment::read(bytes.clone().into()), Vec::new());
    for frame in segment.frames() {
        let mut again = Frames::default();
        match frame.content() {
            Some((Some(topic), message)) => again.push_mqtt(topic, message),
            _ => again.push_http(frame.payload),
        }
        let mut again = again.at(frame.time);
        again[8] = frame.format;
        written.append(&mut again);
    }
    ensure(bytes.starts_with(&written) && written == *segment.bytes(), || "the frames are not the input's".to_owned())?;
    ensure(frame::intact(&bytes[written.len()..]) == 0, || "an intact frame is left out".to_owned())?;
    ensure(segment.records().all(|it| it.format == if it.topic.is_some() { MQTT } else { HTTP }), || {
        "a format".to_owned()
    })?;

    let place = KeyParts { base: "b".to_owned(), segment: "s".to_owned() };
    let marker: Json = serde_json::from_slice(&Marker::new(&place, &segment).object(&place).bytes).expect("JSON");
    let count = |name: &str| marker[name].as_u64().unwrap_or_default();
    // Each frame has a record, unless the marker says that it was skipped.
    ensure(count("records") + count("skipped_frames") >= count("frames"), || marker.to_string())?;
    Ok(count("records") > 0)
}

/// A segment with frames of both formats.
pub fn segment_seeds() -> Vec<Vec<u8>> {
    let mut frames = Frames::default();
    frames.push_mqtt("a/b", b"{}");
    frames.push_http(b"1\r\n\n[2]\n");
    frames.push_mqtt("c", b"");
    let bytes = frames.at(NOW);
    vec![[&[0], &bytes[..]].concat(), [&[1], &bytes[..]].concat()]
}
