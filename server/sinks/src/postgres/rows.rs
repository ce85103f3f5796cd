//! Messages as rows, in PostgreSQL's binary format for arrays. PURE.

use std::error::Error;
use std::ops::Range;

use bytes::{BufMut as _, BytesMut};
use rookery_ingest::frame::Frames;
use rookery_ingest::record::Segment;
use rookery_ingest::view::{self, Value, View};
use tokio_postgres::types::{IsNull, Kind, ToSql, Type, to_sql_checked};

use super::Table;
use crate::{Message, Rejected, printable};

/// A statement of this size takes no further message.
const STATEMENT_BYTES: usize = 2 << 20;
/// Maximum size of the rows that a view makes of one message. `unnest` can repeat a large value many times.
const MAX_MESSAGE_BYTES: usize = 16 << 20;
/// PostgreSQL counts time from 2000-01-01.
const EPOCH_DAYS: i32 = 10_957;
const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;

/// The rows of consecutive messages.
pub(super) struct Rows {
    columns: Vec<Values>,
    /// The number of rows before each message, and after the last one.
    counts: Vec<usize>,
    /// The messages that the view rejects. They have no rows.
    pub rejected: Vec<Rejected>,
}

#[derive(Clone)]
struct Values {
    bytes: Vec<u8>,
    /// Where each message starts in `bytes`, and where the last one ends.
    offsets: Vec<usize>,
}

impl Rows {
    /// Encodes as many messages as fit into a statement, and at least the first.
    pub(super) fn encode(table: &Table, messages: &[Message]) -> Self {
        let columns = vec![Values { bytes: Vec::new(), offsets: vec![0] }; table.columns.len()];
        let mut rows = Self { columns, counts: vec![0], rejected: Vec::new() };
        let mut count = 0;
        for (index, message) in messages.iter().enumerate() {
            match table.view.as_deref().map(|view| rows.add_view_rows(view, message)) {
                None => {
                    rows.add_plain_row(message);
                    count += 1;
                }
                Some(Ok(added)) => count += added,
                Some(Err(error)) => {
                    for column in &mut rows.columns {
                        column.bytes.truncate(column.offsets[index]);
                        column.bytes.shrink_to(2 * column.bytes.len());
                    }
                    rows.rejected.push(Rejected { index, error: printable(error) });
                }
            }
            rows.counts.push(count);
            for column in &mut rows.columns {
                column.offsets.push(column.bytes.len());
            }
            if rows.bytes() >= STATEMENT_BYTES {
                break;
            }
        }
        rows
    }

    fn add_plain_row(&mut self, message: &Message) {
        let id = message.id.to_be_bytes();
        let time = (message.time.0 as i64 * 1000 - EPOCH_MICROS).to_be_bytes();
        let row: [&[u8]; 5] = [&id, &time, message.topic.as_bytes(), message.client.as_bytes(), &message.payload];
        for (column, value) in self.columns.iter_mut().zip(row) {
            column.add(value);
        }
    }

    /// Returns the number of rows.
    fn add_view_rows(&mut self, view: &View, message: &Message) -> Result<usize, String> {
        let mut frames = Frames::default();
        frames.push_mqtt(&message.topic, &message.payload);
        let max_bytes = self.bytes() + MAX_MESSAGE_BYTES;
        let mut count = 0_usize;
        let mut error: Option<String> = None;
        view.run(&Segment::read(frames.at(message.time).into()), &mut |_, outcome| match outcome {
            _ if error.is_some() => {}
            Ok(None) => {}
            Ok(Some(row)) => {
                self.columns[0].add(&message.id.to_be_bytes());
                self.columns[1].add(&(count as i32).to_be_bytes());
                for ((values, column), value) in self.columns[2..].iter_mut().zip(view.all_columns()).zip(row) {
                    values.add_typed(value, column.kind);
                }
                count += 1;
                if self.bytes() > max_bytes {
                    error = Some(format!("the rows of the message have more than {} MiB", MAX_MESSAGE_BYTES >> 20));
                }
            }
            Err(view::Rejected { column: Some(column), error: why }) => error = Some(format!("column {column}: {why}")),
            Err(rejected) => error = Some(rejected.error),
        });
        error.map_or(Ok(count), Err)
    }

    fn bytes(&self) -> usize {
        self.columns.iter().map(|column| column.bytes.len()).sum()
    }

    /// The number of messages.
    pub(super) fn messages(&self) -> usize {
        self.counts.len() - 1
    }

    /// The number of rows of these messages.
    pub(super) fn count(&self, messages: &Range<usize>) -> usize {
        self.counts[messages.end] - self.counts[messages.start]
    }

    /// The rows of these messages, as one array for each column.
    pub(super) fn arrays(&self, messages: &Range<usize>) -> Vec<Array<'_>> {
        let count = self.count(messages);
        self.columns
            .iter()
            .map(|Values { bytes, offsets }| Array {
                count,
                values: &bytes[offsets[messages.start]..offsets[messages.end]],
            })
            .collect()
    }
}

impl Values {
    fn add(&mut self, value: &[u8]) {
        self.bytes.put_i32(value.len() as i32);
        self.bytes.extend_from_slice(value);
    }

    fn add_typed(&mut self, value: &Value<'_>, kind: view::Type) {
        match value {
            Value::Null => self.bytes.put_i32(-1),
            Value::Text(text) | Value::Numeral(text) => self.add(text.as_bytes()),
            Value::Boolean(truth) => self.add(&[u8::from(*truth)]),
            Value::Integer(number) if kind == view::Type::Integer => self.add(&(*number as i32).to_be_bytes()),
            Value::Integer(number) | Value::Millis(number) => self.add(&number.to_be_bytes()),
            Value::Double(number) => self.add(&number.to_be_bytes()),
            Value::Date(days) => self.add(&(days - EPOCH_DAYS).to_be_bytes()),
            Value::Timestamp(micros) => self.add(&(micros - EPOCH_MICROS).to_be_bytes()),
        }
    }
}

/// A parameter whose elements are encoded already.
#[derive(Debug)]
pub(super) struct Array<'a> {
    count: usize,
    values: &'a [u8],
}

impl ToSql for Array<'_> {
    fn to_sql(&self, array: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        let Kind::Array(element) = array.kind() else { return Err("expected an array type".into()) };
        out.put_i32(1); // dimensions
        out.put_i32(1); // may have nulls
        out.put_u32(element.oid());
        out.put_i32(self.count as i32);
        out.put_i32(1); // first index
        out.extend_from_slice(self.values);
        Ok(IsNull::No)
    }

    fn accepts(array: &Type) -> bool {
        matches!(array.kind(), Kind::Array(_))
    }

    to_sql_checked!();
}
