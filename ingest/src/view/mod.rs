//! Views: a definition in YAML that turns records into rows with typed columns. PURE.

mod budget;
mod check;
mod compare;
mod document;
mod expr;
mod parse;
mod path;
mod rows;
mod times;
mod value;

use rookery_base::clock::UnixMillis;
use rookery_metadata::MAX_VIEW_BYTES;

use self::budget::Budget;
use self::expr::Expr;
use self::path::Path;
pub use self::rows::{Outcome, Source};
use self::times::{ANY_FORMAT, TimeFormat, Times};
pub use self::value::{Type, Value};
use crate::yaml;
pub use crate::yaml::YamlError as ViewError;

/// The path of keys to the deepest expression is shorter.
const YAML: yaml::Rules = yaml::Rules { subject: "view", max_key_bytes: 320 };

fn read_yaml(text: &str) -> Result<yaml::Node, ViewError> {
    if text.len() > MAX_VIEW_BYTES {
        let problem = format!("the definition of a view has at most {MAX_VIEW_BYTES} bytes");
        return Err(ViewError { line: 1, key: String::new(), problem });
    }
    yaml::read(text, YAML)
}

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
    /// The array that has an item for each row.
    unnest: Option<Path>,
    /// Whether each item of a record that is an array counts as a record.
    splits_arrays: bool,
    /// How many paths it has.
    paths: usize,
}

/// A column of a view.
#[derive(Debug)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// The type of its values.
    pub kind: Type,
    expr: Expr,
    format: TimeFormat,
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
        let (view, mistake) = parse::view(&read_yaml(text)?)?;
        mistake.map_or(Ok(view), Err)
    }

    /// Reads a definition that the cluster has accepted. An earlier version checked less, and what it accepted must not
    /// stop a delivery.
    ///
    /// # Errors
    /// The view cannot run.
    pub fn stored(text: &str) -> Result<Self, ViewError> {
        Ok(parse::view(&read_yaml(text)?)?.0)
    }

    /// Its `columns`, then its `partitions`: the order of the values in a row.
    pub fn all_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().chain(&self.partitions)
    }

    /// What its author should know before it runs.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |Column { name, .. }: &Column| {
            format!(
                "view {} makes a file for each value of {name} in each segment; if there are more than a few, move \
                 {name} from partition_by to columns",
                self.name
            )
        };
        self.partitions.iter().filter(|column| check::has_many_values(column)).map(warning).collect()
    }
}

/// Reads a time in any spelling that a column takes. A time before 1970 counts as its start.
///
/// # Errors
/// Why `text` is no time.
pub fn parse_time(text: &str, now: UnixMillis) -> Result<UnixMillis, &'static str> {
    let micros = Value::Text(text.into()).micros(Times { format: &ANY_FORMAT, arrival: now })?;
    Ok(UnixMillis(u64::try_from(micros / 1000).unwrap_or(0)))
}
