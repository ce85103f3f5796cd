//! Views: a definition in YAML that turns records into rows with typed columns. PURE.

mod budget;
mod expr;
mod json;
mod parse;
mod value;
mod yaml;

pub use self::budget::Budget;
use self::expr::Expr;
use self::json::Document;
pub use self::value::{Type, Value};
pub use self::yaml::ViewError;
use crate::record::Record;

/// Most bytes of the texts in one row.
const MAX_ROW_BYTES: usize = 16 << 20;

/// A view whose definition was checked.
#[derive(Debug)]
pub struct View {
    /// Its name, which is a folder in the destination.
    pub name: String,
    /// From 1.
    pub version: u32,
    /// SHA-256 of its definition, without layout and comments.
    pub digest: [u8; 32],
    /// The columns of its files.
    pub columns: Vec<Column>,
    /// The columns whose values name the folders of its files.
    pub partitions: Vec<Column>,
    filter: Option<Expr>,
}

/// A column of a view.
#[derive(Debug)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// The type of its values.
    pub kind: Type,
    expr: Expr,
}

/// Why a record is a dead letter of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected<'a> {
    /// The column that has no value. `None`: it is about the whole record.
    pub column: Option<&'a str>,
    /// What is wrong.
    pub error: String,
}

impl View {
    /// Reads and checks a definition.
    ///
    /// # Errors
    /// The first mistake in it, with its line and its key.
    pub fn parse(text: &str) -> Result<Self, ViewError> {
        parse::view(&yaml::read(text)?)
    }

    /// The values of `columns`, then those of `partitions`. `None` if the view's condition leaves the record out.
    ///
    /// # Errors
    /// The record is not JSON, a value does not fit its column, the row is too large, or `budget` is used up.
    pub fn row<'a>(&'a self, record: &Record<'a>, budget: &'a Budget) -> Result<Option<Vec<Value<'a>>>, Rejected<'a>> {
        budget.spend(1).map_err(|error| Rejected { column: None, error })?;
        let document = Document::of(record, budget);
        if let Some(filter) = &self.filter {
            let kept = filter.truth(record, &document).map_err(|error| Rejected { column: None, error })?;
            if kept != Some(true) {
                return Ok(None);
            }
        }
        document.root().map_err(|error| Rejected { column: None, error })?;
        let mut bytes = 0;
        let value = |column: &'a Column| {
            let value = column.expr.value(record, &document).and_then(|value| value.cast(column.kind));
            if let Ok(Value::Text(text)) = &value {
                bytes += text.len();
            }
            let too_large = || format!("the row has more than {} MiB", MAX_ROW_BYTES >> 20);
            let value = if bytes > MAX_ROW_BYTES { Err(too_large()) } else { value };
            value.map_err(|error| Rejected { column: Some(&column.name), error })
        };
        self.columns.iter().chain(&self.partitions).map(value).collect::<Result<_, _>>().map(Some)
    }
}
