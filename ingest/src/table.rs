//! Writes Parquet files: with zstd, and with one row group. PURE.

use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical, ZstdLevel};
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, DataType, DoubleType, Int32Type, Int64Type};
use parquet::errors::Result;
use parquet::file::properties::{EnabledStatistics, WriterProperties, WriterPropertiesBuilder};
use parquet::file::writer::{SerializedColumnWriter, SerializedFileWriter};
use parquet::schema::types::Type as Field;

use crate::record::Segment;
use crate::view::{Column, Type, Value};

/// The level of zstd for segments and Parquet. For readings, level 3 takes up to twice as long and saves nothing.
pub const ZSTD_LEVEL: i32 = 1;
/// Values that are handed to the Parquet writer at a time.
const BATCH: usize = 1024;

/// All records of a segment, with their payloads as they are.
pub fn raw(segment: &Segment) -> Result<Vec<u8>> {
    let fields = vec![
        field("timestamp_ms", Physical::INT64, None, Repetition::REQUIRED)?,
        field("format", Physical::INT32, None, Repetition::REQUIRED)?,
        field("topic", Physical::BYTE_ARRAY, Some(LogicalType::String), Repetition::OPTIONAL)?,
        field("payload", Physical::BYTE_ARRAY, None, Repetition::REQUIRED)?,
    ];
    let shared = |part: &[u8]| ByteArray::from(segment.bytes().slice_ref(part));
    let messages = || segment.messages_of_records();
    // Payloads seldom repeat, and nobody looks for a range of them.
    let properties = WriterProperties::builder()
        .set_column_dictionary_enabled("payload".into(), false)
        .set_column_statistics_enabled("payload".into(), EnabledStatistics::None);
    file(fields, properties, &mut |at, column| match at {
        0 => write::<Int64Type>(column, &mut messages().map(|it| Some(it.time.0 as i64))),
        1 => write::<Int32Type>(column, &mut messages().map(|it| Some(it.format.into()))),
        2 => write::<ByteArrayType>(column, &mut messages().map(|it| Some(shared(it.topic?.as_bytes())))),
        _ => write::<ByteArrayType>(column, &mut segment.records().map(|it| Some(shared(it.payload)))),
    })
}

/// The rows for one file of a view.
pub struct Table {
    columns: Vec<Cells>,
    /// How many there are.
    pub rows: u64,
}

/// The values of a column.
#[derive(Default)]
struct Cells {
    is_set: Vec<bool>,
    /// For each value that is not null: its bits, or where its text ends.
    numbers: Vec<i64>,
    texts: Vec<u8>,
}

impl Table {
    pub fn new(columns: usize) -> Self {
        Self { columns: (0..columns).map(|_| Cells::default()).collect(), rows: 0 }
    }

    /// The memory that a row takes, bytes.
    pub fn bytes_of(row: &[Value<'_>]) -> usize {
        row.iter().map(|value| 1 + size_of::<i64>() + if let Value::Text(text) = value { text.len() } else { 0 }).sum()
    }

    /// Adds a row whose values have the types of their columns.
    pub fn push(&mut self, row: &[Value<'_>]) {
        self.rows += 1;
        for (cells, value) in self.columns.iter_mut().zip(row) {
            cells.is_set.push(*value != Value::Null);
            cells.numbers.push(match value {
                Value::Null => continue,
                Value::Text(text) | Value::Numeral(text) => {
                    cells.texts.extend_from_slice(text.as_bytes());
                    cells.texts.len() as i64
                }
                Value::Boolean(truth) => i64::from(*truth),
                Value::Integer(number) | Value::Millis(number) | Value::Timestamp(number) => *number,
                Value::Double(number) => number.to_bits() as i64,
                Value::Date(days) => i64::from(*days),
            });
        }
    }

    pub fn into_parquet(mut self, columns: &[Column]) -> Result<Vec<u8>> {
        let fields = columns.iter().map(|column| {
            let (physical, logical) = match column.kind {
                Type::Varchar => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
                Type::Boolean => (Physical::BOOLEAN, None),
                Type::Integer => (Physical::INT32, None),
                Type::Bigint => (Physical::INT64, None),
                Type::Double => (Physical::DOUBLE, None),
                Type::Date => (Physical::INT32, Some(LogicalType::Date)),
                Type::Timestamp => (Physical::INT64, Some(LogicalType::timestamp(false, TimeUnit::MICROS))),
            };
            field(&column.name, physical, logical, Repetition::OPTIONAL)
        });
        file(fields.collect::<Result<_>>()?, WriterProperties::builder(), &mut |at, column| {
            std::mem::take(&mut self.columns[at]).write(columns[at].kind, column)
        })
    }
}

impl Cells {
    fn write(self, kind: Type, column: &mut SerializedColumnWriter<'_>) -> Result<()> {
        let mut numbers = self.numbers.into_iter();
        let mut cells = self.is_set.into_iter().map(|is_set| is_set.then(|| numbers.next()).flatten());
        match kind {
            Type::Varchar => {
                let (texts, mut start) = (Bytes::from(self.texts), 0);
                let mut text = |end: i64| texts.slice(std::mem::replace(&mut start, end as usize)..end as usize).into();
                write::<ByteArrayType>(column, &mut cells.map(|cell| cell.map(&mut text)))
            }
            Type::Boolean => write::<BoolType>(column, &mut cells.map(|cell| Some(cell? != 0))),
            Type::Integer | Type::Date => write::<Int32Type>(column, &mut cells.map(|cell| Some(cell? as i32))),
            Type::Bigint | Type::Timestamp => write::<Int64Type>(column, &mut cells),
            Type::Double => write::<DoubleType>(column, &mut cells.map(|cell| Some(f64::from_bits(cell? as u64)))),
        }
    }
}

fn field(name: &str, physical: Physical, logical: Option<LogicalType>, repetition: Repetition) -> Result<Arc<Field>> {
    let field = Field::primitive_type_builder(name, physical).with_logical_type(logical).with_repetition(repetition);
    field.build().map(Arc::new)
}

/// `fill` writes the values of the column with this position.
fn file(
    fields: Vec<Arc<Field>>,
    properties: WriterPropertiesBuilder,
    fill: &mut dyn FnMut(usize, &mut SerializedColumnWriter<'_>) -> Result<()>,
) -> Result<Vec<u8>> {
    let schema = Field::group_type_builder("schema").with_fields(fields).build()?;
    let properties = properties.set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?)).build();
    let mut file = SerializedFileWriter::new(Vec::new(), Arc::new(schema), Arc::new(properties))?;
    let (mut group, mut at) = (file.next_row_group()?, 0);
    while let Some(mut column) = group.next_column()? {
        fill(at, &mut column)?;
        column.close()?;
        at += 1;
    }
    group.close()?;
    file.into_inner()
}

fn write<T: DataType>(
    column: &mut SerializedColumnWriter<'_>,
    cells: &mut dyn Iterator<Item = Option<T::T>>,
) -> Result<()> {
    let (writer, mut values, mut levels) = (column.typed::<T>(), Vec::new(), Vec::new());
    loop {
        for cell in (&mut *cells).take(BATCH) {
            levels.push(i16::from(cell.is_some()));
            values.extend(cell);
        }
        if levels.is_empty() {
            return Ok(());
        }
        writer.write_batch(&values, Some(&levels), None)?;
        values.clear();
        levels.clear();
    }
}
