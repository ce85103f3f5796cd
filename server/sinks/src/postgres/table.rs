//! The columns that a sink writes, and its SQL. Names are always quoted, and values are parameters. PURE.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_ingest::view::{self, View};
use tokio_postgres::types::Type;

/// PostgreSQL would truncate a longer name.
const MAX_NAME_BYTES: usize = 63;
/// Maximum number of unique indexes that are considered for one column.
const MAX_INDEXES: usize = 32;
/// The bits of `pg_trigger.tgtype` for a trigger that runs before each inserted row, and so can fill a column.
const BEFORE_INSERT: u8 = 0b111;
const ID_COLUMN: &str = "message_id";
/// Numbers the rows that a view makes of one message.
const ROW_COLUMN: &str = "message_row";

#[derive(Clone, Debug)]
pub struct Table {
    /// Quoted.
    pub(super) name: String,
    pub(super) view: Option<Arc<View>>,
    pub(super) columns: Vec<Column>,
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub name: String,
    type_name: &'static str,
    /// The type of the parameter that has its values.
    pub array: Type,
}

/// A column of the table on the server.
pub(super) struct Existing {
    name: String,
    type_name: String,
    is_string: bool,
    is_binary: bool,
    is_not_null: bool,
    /// Whether every insert without a value fails.
    is_required: bool,
    /// The IDs of the unique indexes that have it as a key.
    indexes: Vec<String>,
    is_unlogged: bool,
}

impl Existing {
    /// Reads a row of [`Table::describe_statement`].
    pub(super) fn parse<'a>(field: impl Fn(usize) -> Option<&'a str>) -> Option<Self> {
        Some(Self {
            name: field(0)?.to_owned(),
            type_name: field(1)?.to_owned(),
            is_string: field(2)? == "t",
            is_binary: field(3)? == "t",
            is_not_null: field(4)? == "t",
            is_required: field(5)? == "t",
            indexes: field(6)?.split_whitespace().take(MAX_INDEXES).map(str::to_owned).collect(),
            is_unlogged: field(7)? == "t",
        })
    }
}

impl Table {
    /// `name` is `TABLE` or `SCHEMA.TABLE`, and is case-sensitive.
    ///
    /// # Errors
    /// The name is not valid, or the view uses a reserved column name.
    pub fn new(name: &str, view: Option<Arc<View>>) -> Result<Self, String> {
        let parts: Vec<&str> = name.split('.').collect();
        let is_valid = |part: &&str| (1..=MAX_NAME_BYTES).contains(&part.len()) && !part.contains(char::is_control);
        if parts.len() > 2 || !parts.iter().all(is_valid) {
            return Err(format!(
                "a table is named TABLE or SCHEMA.TABLE, each with 1 to {MAX_NAME_BYTES} printable bytes"
            ));
        }
        let mut columns = vec![Column { name: ID_COLUMN.to_owned(), type_name: "uuid", array: Type::UUID_ARRAY }];
        if let Some(view) = &view {
            columns.push(Column::new(ROW_COLUMN, view::Type::Integer));
            for column in view.all_columns() {
                if column.name == ID_COLUMN || column.name == ROW_COLUMN {
                    return Err(format!("the column name {} is reserved; rename it in the view", column.name));
                }
                columns.push(Column::new(&column.name, column.kind));
            }
        } else {
            columns.extend([
                Column::new("time", view::Type::Timestamp),
                Column::new("topic", view::Type::Varchar),
                Column::new("client", view::Type::Varchar),
                Column { name: "payload".to_owned(), type_name: "bytea", array: Type::BYTEA_ARRAY },
            ]);
        }
        Ok(Self { name: Vec::from_iter(parts.into_iter().map(quote)).join("."), view, columns })
    }

    /// The columns that identify a row.
    fn key(&self) -> &'static [&'static str] {
        if self.view.is_some() { &[ID_COLUMN, ROW_COLUMN] } else { &[ID_COLUMN] }
    }

    fn writes(&self, name: &str) -> bool {
        self.columns.iter().any(|column| column.name == name)
    }

    pub fn create_statement(&self) -> String {
        let constraint = if self.view.is_some() { "" } else { " NOT NULL" };
        let mut lines = Vec::new();
        for column in &self.columns {
            lines.push(format!("    {} {}{constraint}", quote(&column.name), column.type_name));
        }
        lines.push(format!("    PRIMARY KEY ({})", quote_all(self.key().iter().copied())));
        format!("CREATE TABLE {} (\n{}\n);", self.name, lines.join(",\n"))
    }

    /// Lists the table's columns. The lock is that of an `INSERT`, and keeps them unchanged until the commit.
    pub(super) fn describe_statement(&self) -> String {
        let literal = self.name.replace('\\', "\\\\").replace('\'', "''");
        format!(
            "LOCK TABLE ONLY {} IN ROW EXCLUSIVE MODE;
             SELECT attname, format_type(atttypid, -1), typcategory = 'S', typsend = 'byteasend'::regproc, attnotnull,
                 attnotnull AND NOT atthasdef AND typdefault IS NULL AND attidentity = '' AND NOT EXISTS (
                     SELECT FROM pg_trigger
                     WHERE tgrelid = attrelid AND tgenabled <> 'D' AND tgtype & {BEFORE_INSERT} = {BEFORE_INSERT}),
                 array_to_string(ARRAY(
                     SELECT indexrelid FROM pg_index
                     WHERE indrelid = attrelid AND indisunique AND indisvalid AND indimmediate AND indpred IS NULL
                         AND indexprs IS NULL AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])), ' '),
                 relpersistence = 'u'
             FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid JOIN pg_class ON pg_class.oid = attrelid
             WHERE attrelid = E'{literal}'::regclass AND attnum > 0 AND NOT attisdropped",
            self.name
        )
    }

    /// Inserts the rows that are not there yet. Each parameter is an array with the values of one column.
    pub(super) fn insert_statement(&self, existing: &[Existing]) -> Result<String, String> {
        let table = &self.name;
        if existing.iter().any(|found| found.is_unlogged) {
            return Err(format!("table {table} is unlogged, so a crash of PostgreSQL would lose its rows"));
        }
        let mut values = Vec::new();
        for (number, column) in (1..).zip(&self.columns) {
            let Some(found) = existing.iter().find(|found| found.name == column.name) else {
                return Err(format!("table {table} needs the column {} {}", quote(&column.name), column.type_name));
            };
            values.push(column.convert(format!("unnest(${number})"), found));
        }
        if let Some(found) = existing.iter().find(|found| found.is_required && !self.writes(&found.name)) {
            return Err(format!("column {} of table {table} is NOT NULL, and needs a default", quote(&found.name)));
        }
        let Some(key) = self.unique_key(existing) else {
            return Err(format!("table {table} needs a primary key or a unique index on ({})", self.key().join(", ")));
        };
        let names = quote_all(self.columns.iter().map(|column| column.name.as_str()));
        Ok(format!("INSERT INTO {table} ({names}) SELECT {} ON CONFLICT ({key}) DO NOTHING", values.join(", ")))
    }

    /// The columns of an index that recognizes a repeated row, and only that. In a partitioned table, they include the
    /// partition key.
    fn unique_key(&self, existing: &[Existing]) -> Option<String> {
        let is_stable = |found: &Existing| {
            self.key().contains(&found.name.as_str()) || (found.is_not_null && self.writes(&found.name))
        };
        let id = existing.iter().find(|found| found.name == ID_COLUMN)?;
        id.indexes.iter().find_map(|index| {
            let columns = || existing.iter().filter(|found| found.indexes.contains(index));
            let names: BTreeSet<&str> = columns().map(|found| found.name.as_str()).collect();
            let fits = columns().all(is_stable) && self.key().iter().all(|name| names.contains(name));
            fits.then(|| quote_all(names.into_iter()))
        })
    }
}

impl Column {
    fn new(name: &str, kind: view::Type) -> Self {
        let (type_name, array) = match kind {
            view::Type::Varchar => ("text", Type::TEXT_ARRAY),
            view::Type::Boolean => ("boolean", Type::BOOL_ARRAY),
            view::Type::Integer => ("integer", Type::INT4_ARRAY),
            view::Type::Bigint => ("bigint", Type::INT8_ARRAY),
            view::Type::Double => ("double precision", Type::FLOAT8_ARRAY),
            view::Type::Date => ("date", Type::DATE_ARRAY),
            view::Type::Timestamp => ("timestamptz", Type::TIMESTAMPTZ_ARRAY),
        };
        Self { name: name.to_owned(), type_name, array }
    }

    /// Adds the conversions that an assignment lacks, such as from text to `jsonb`.
    fn convert(&self, value: String, to: &Existing) -> String {
        let text = match self.type_name {
            "bytea" if !to.is_binary => format!("convert_from({value}, 'UTF8')"),
            "text" if to.is_binary => return format!("convert_to({value}, 'UTF8')"),
            "text" => value,
            _ => return value,
        };
        // An explicit cast to a string type could truncate the value.
        if to.is_string { text } else { format!("CAST({text} AS {})", to.type_name) }
    }
}

fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn quote_all<'a>(names: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(names.map(quote)).join(", ")
}
