//! The objects that are made of a segment, and the commit marker that lists them. The same segment and the same views
//! always give the same keys. PURE.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::digest;
use rookery_base::ids::IngestId;
use serde::{Deserialize, Serialize};

use crate::compressed::decompress;
use crate::record::Segment;
use crate::table::{self, Table, ZSTD_LEVEL};
use crate::view::{Rejected, Source, Value, View};

/// More bytes than the largest seal size and a frame have together.
pub(crate) const MAX_SEGMENT_BYTES: u64 = 80 << 20;
/// Most files that one view makes of one segment. Rows for further partitions are dead letters.
pub const MAX_PARTITIONS: usize = 10_000;
/// Most bytes of values that one view makes of one segment. Further rows are dead letters.
pub const MAX_ROWS_BYTES: usize = 128 << 20;
/// Most bytes of one view's dead letters for one segment. Further ones are only counted.
pub const MAX_DEAD_BYTES: usize = 32 << 20;
/// What each column of each partition counts towards [`MAX_ROWS_BYTES`]: its buffers, and its part of the file's footer.
const COLUMN_BYTES: usize = 256;
/// Longest name of a folder on common file systems, bytes.
const MAX_FOLDER_BYTES: usize = 255;
/// Most bytes of the folders of a partition together. A key in S3 has at most 1,024 bytes.
const MAX_PARTITION_BYTES: usize = 512;
/// The folder of the rows whose value is null, as Hive names it.
const NULL_PARTITION: &str = "__HIVE_DEFAULT_PARTITION__";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
const PARQUET: &str = "application/vnd.apache.parquet";

/// What the keys of a segment's objects are made of.
#[derive(Clone, Debug)]
pub struct KeyParts {
    /// `PREFIX/REGION/NODE/EPOCH`.
    pub base: String,
    /// Such as `seg-00000009`.
    pub segment: String,
}

impl KeyParts {
    /// For the segment with this number.
    pub(crate) fn new(base: &str, number: u64) -> Self {
        Self { base: base.to_owned(), segment: format!("seg-{number:08}") }
    }

    /// The key of the commit marker.
    pub fn marker(&self) -> String {
        self.key("commits", "json")
    }

    /// The key of the compressed segment.
    pub(crate) fn frames(&self) -> String {
        self.key("segments", "wal.zst")
    }

    /// The key of the marker that lists what a rebuild of `view` has made.
    pub(crate) fn rebuild_marker(&self, view: &View) -> String {
        self.key(&format!("rebuilds/{}/v{}", view.name, view.version), "json")
    }

    fn key(&self, folder: &str, ending: &str) -> String {
        format!("{}/{folder}/{}.{ending}", self.base, self.segment)
    }
}

/// Something to be stored.
#[derive(Clone, Debug)]
pub struct Object {
    /// Its whole key.
    pub key: String,
    /// Its media type.
    pub content_type: &'static str,
    /// Names and values of its metadata.
    pub metadata: Vec<(&'static str, String)>,
    /// Its content.
    pub bytes: Bytes,
}

/// The commit marker of a segment. Its JSON only gets new fields.
#[derive(Debug, Serialize, Deserialize)]
pub struct Marker {
    version: u32,
    /// The ID of the ingest. Version 0.1.0 wrote none.
    #[serde(skip_serializing_if = "Option::is_none")]
    ingest: Option<String>,
    segment: String,
    frames: u64,
    records: u64,
    /// Frames of a format that this version does not know.
    #[serde(default, skip_serializing_if = "is_zero")]
    skipped_frames: u64,
    first_timestamp_ms: u64,
    last_timestamp_ms: u64,
    artifacts: Vec<Artifact>,
}

/// An object, as the marker lists it.
#[derive(Debug, Serialize, Deserialize)]
struct Artifact {
    kind: Kind,
    #[serde(skip_serializing_if = "Option::is_none")]
    view: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    view_version: Option<u32>,
    key: String,
    bytes: u64,
    rows: u64,
    /// Dead letters that the file has no room for.
    #[serde(default, skip_serializing_if = "is_zero")]
    omitted_rows: u64,
    sha256: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Segment,
    Parquet,
    View,
    Dlq,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl Marker {
    /// A marker that lists nothing yet.
    pub fn new(place: &KeyParts, segment: &Segment) -> Self {
        let times = || segment.frames().map(|frame| frame.time.0);
        Self {
            version: 1,
            ingest: None,
            segment: place.segment.clone(),
            frames: segment.frames().count() as u64,
            records: segment.messages_of_records().count() as u64,
            skipped_frames: segment.frames().filter(|frame| frame.content().is_none()).count() as u64,
            first_timestamp_ms: times().min().unwrap_or_default(),
            last_timestamp_ms: times().max().unwrap_or_default(),
            artifacts: Vec::new(),
        }
    }

    /// Names its ingest, because several may share a destination.
    pub(crate) fn of_ingest(self, id: IngestId) -> Self {
        Self { ingest: Some(id.to_string()), ..self }
    }

    /// Makes and lists the compressed segment.
    ///
    /// # Errors
    /// zstd has no memory.
    pub fn add_segment(&mut self, place: &KeyParts, segment: &Segment) -> Result<Object, String> {
        let bytes = zstd::bulk::compress(segment.bytes(), ZSTD_LEVEL).map_err(|error| error.to_string())?;
        let mut object = self.add(Kind::Segment, None, place.frames(), bytes, self.records);
        object.metadata.push(("source", format!("{}.wal", place.segment)));
        Ok(object)
    }

    /// Makes and lists the Parquet file with all records.
    ///
    /// # Errors
    /// Those of the Parquet writer.
    pub fn add_raw(&mut self, place: &KeyParts, segment: &Segment) -> Result<Object, String> {
        let bytes = table::raw(segment).map_err(|error| error.to_string())?;
        Ok(self.add(Kind::Parquet, None, place.key("parquet", "parquet"), bytes, self.records))
    }

    /// Makes and lists the files of a view, and its dead letters. `may_hold` is asked whenever their bytes have grown.
    ///
    /// # Errors
    /// Those of `may_hold`, and of the Parquet writer.
    pub fn add_view(
        &mut self,
        place: &KeyParts,
        segment: &Segment,
        view: &View,
        mut may_hold: impl FnMut(u64) -> Result<(), String>,
    ) -> Result<Vec<Object>, String> {
        let (mut rows, mut dead, mut held) = (Rows::default(), DeadLetters::default(), Ok(()));
        view.run(segment, &mut |source, outcome| {
            if held.is_err() {
                return;
            }
            if let Err(rejected) = outcome.and_then(|row| row.map_or(Ok(()), |row| rows.push(view, row))) {
                dead.push(source, &rejected);
            }
            held = may_hold((rows.bytes + dead.lines.len()) as u64);
        });
        held?;
        let (folder, mut objects) = (format!("{}/v{}", view.name, view.version), Vec::new());
        for (partition, table) in rows.tables {
            let (key, rows) = (place.key(&format!("views/{folder}{partition}"), "parquet"), table.rows);
            let bytes = table.into_parquet(&view.columns).map_err(|error| error.to_string())?;
            objects.push(self.add(Kind::View, Some(view), key, bytes, rows));
        }
        if dead.rows > 0 {
            let key = place.key(&format!("dlq/{folder}"), "ndjson");
            objects.push(self.add(Kind::Dlq, Some(view), key, dead.lines, dead.rows));
            if let Some(listed) = self.artifacts.last_mut() {
                listed.omitted_rows = dead.omitted;
            }
        }
        Ok(objects)
    }

    fn add(&mut self, kind: Kind, view: Option<&View>, key: String, mut bytes: Vec<u8>, rows: u64) -> Object {
        bytes.shrink_to_fit();
        let mut sha256 = String::new();
        digest::digest(&digest::SHA256, &bytes).as_ref().iter().for_each(|byte| _ = write!(sha256, "{byte:02x}"));
        let content_type = match kind {
            Kind::Segment => "application/zstd",
            Kind::Parquet | Kind::View => PARQUET,
            Kind::Dlq => "application/x-ndjson",
        };
        let (metadata, size) = (vec![("sha256", sha256.clone())], bytes.len() as u64);
        let (view, view_version) = view.map(|view| (view.name.clone(), view.version)).unzip();
        let listed =
            Artifact { kind, view, view_version, key: key.clone(), bytes: size, rows, omitted_rows: 0, sha256 };
        self.artifacts.push(listed);
        Object { key, content_type, metadata, bytes: bytes.into() }
    }

    /// Reads a marker that was stored.
    pub(crate) fn read(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// The marker itself.
    pub fn object(&self, place: &KeyParts) -> Object {
        let bytes = serde_json::to_vec(self).unwrap_or_default().into();
        Object { key: place.marker(), content_type: "application/json", metadata: Vec::new(), bytes }
    }

    /// Whether its segment has any frame.
    pub fn has_frames(&self) -> bool {
        self.frames > 0
    }

    /// The times of its earliest and its latest frame, in milliseconds since 1970.
    pub(crate) fn times(&self) -> (u64, u64) {
        (self.first_timestamp_ms, self.last_timestamp_ms)
    }

    /// Whether it is known to be of another ingest.
    pub(crate) fn is_foreign(&self, id: IngestId) -> bool {
        self.ingest.as_ref().is_some_and(|named| *named != id.to_string())
    }

    /// Whether it lists rows or dead letters of this version of the view.
    pub(crate) fn has_view(&self, view: &View) -> bool {
        self.artifacts.iter().any(|it| it.view.as_ref() == Some(&view.name) && it.view_version == Some(view.version))
    }

    /// The sizes of the files with rows of the view `name`.
    pub(crate) fn view_files(&self, name: &str) -> impl Iterator<Item = u64> {
        let files = self.artifacts.iter().filter(move |it| it.kind == Kind::View && it.view.as_deref() == Some(name));
        files.map(|it| it.bytes)
    }

    /// The size of the compressed segment, if it lists one.
    pub(crate) fn segment_bytes(&self) -> Option<u64> {
        self.artifacts.iter().find(|it| it.kind == Kind::Segment).map(|it| it.bytes)
    }

    /// Reads the compressed segment. `None` if it lacks frames.
    pub(crate) fn read_segment(&self, compressed: &[u8]) -> Option<Segment> {
        let segment = Segment::read(decompress(compressed, MAX_SEGMENT_BYTES).ok()??.into());
        (segment.frames().count() as u64 == self.frames).then_some(segment)
    }

    /// Bytes of the objects that it lists.
    pub fn bytes(&self) -> u64 {
        self.artifacts.iter().map(|artifact| artifact.bytes).sum()
    }

    /// The rows of all views, and their dead letters.
    pub fn rows_and_dead_letters(&self) -> (u64, u64) {
        let of = |kind| self.artifacts.iter().filter(|it| it.kind == kind).map(|it| it.rows + it.omitted_rows).sum();
        (of(Kind::View), of(Kind::Dlq))
    }
}

/// The rows of a view, by the folders of their partition.
#[derive(Default)]
struct Rows {
    tables: BTreeMap<String, Table>,
    bytes: usize,
}

impl Rows {
    fn push<'a>(&mut self, view: &'a View, row: &[Value<'_>]) -> Result<(), Rejected<'a>> {
        let (partition, values) = (partition(view, row)?, &row[..view.columns.len()]);
        let refuse = |what: String| Err(Rejected { column: None, error: format!("{what}: lower the seal size") });
        let is_new = !self.tables.contains_key(&partition);
        let bytes = self.bytes + Table::bytes_of(values) + if is_new { values.len() * COLUMN_BYTES } else { 0 };
        if bytes > MAX_ROWS_BYTES {
            return refuse(format!("the view makes more than {} MiB of one segment", MAX_ROWS_BYTES >> 20));
        }
        if self.tables.len() >= MAX_PARTITIONS && is_new {
            return refuse(format!("the segment has more than {MAX_PARTITIONS} partitions"));
        }
        self.bytes = bytes;
        self.tables.entry(partition).or_insert_with(|| Table::new(values.len())).push(values);
        Ok(())
    }
}

/// The folders of a row of `view`, each with a slash before it.
///
/// # Errors
/// They are too long for a key.
pub fn partition<'a>(view: &'a View, row: &[Value<'_>]) -> Result<String, Rejected<'a>> {
    let mut folders = String::new();
    for (column, value) in view.partitions.iter().zip(&row[view.columns.len()..]) {
        let (start, text) = (folders.len() + 1, value.to_string());
        let _ = match value {
            Value::Null => write!(folders, "/{}={NULL_PARTITION}", column.name),
            // Readers take these texts for null, unless they are escaped.
            _ if text == NULL_PARTITION || text.eq_ignore_ascii_case("null") => {
                write!(folders, "/{}=%{:02X}{}", column.name, text.as_bytes()[0], &text[1..])
            }
            _ => write!(folders, "/{}={}", column.name, utf8_percent_encode(&text, ESCAPED)),
        };
        if folders.len() - start > MAX_FOLDER_BYTES || folders.len() > MAX_PARTITION_BYTES {
            let error = "the value is too long for the name of a directory".to_owned();
            return Err(Rejected { column: Some(&column.name), error });
        }
    }
    Ok(folders)
}

/// A record that a view could not convert: a line of its file of dead letters.
#[derive(Debug, Serialize)]
pub struct DeadLetter<'a> {
    timestamp_ms: u64,
    topic: Option<&'a str>,
    column: Option<&'a str>,
    error: &'a str,
    /// Set if the payload is an item of an array.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<usize>,
    /// Base64.
    payload: String,
}

impl<'a> DeadLetter<'a> {
    /// The dead letter for a record, or for an item in it.
    pub fn new(Source { record, index }: &Source<'a>, Rejected { column, error }: &'a Rejected<'a>) -> Self {
        let payload = STANDARD.encode(record.payload);
        Self { timestamp_ms: record.time.0, topic: record.topic, column: *column, error, index: *index, payload }
    }
}

#[derive(Default)]
struct DeadLetters {
    lines: Vec<u8>,
    rows: u64,
    omitted: u64,
}

impl DeadLetters {
    fn push(&mut self, source: &Source<'_>, rejected: &Rejected<'_>) {
        if self.lines.len() >= MAX_DEAD_BYTES {
            self.omitted += 1;
            return;
        }
        // Writing texts and numbers to a vector cannot fail.
        let _ = serde_json::to_writer(&mut self.lines, &DeadLetter::new(source, rejected));
        self.lines.push(b'\n');
        self.rows += 1;
    }
}
