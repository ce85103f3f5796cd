//! Reads settings from a file and from the environment.

use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use rookery_base::text::decode;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::defaults::{FIELDS, SECTIONS};
use super::error::ConfigError;
use super::field::{Field, Kind};
use super::values::Values;

/// Variables of the command line whose names begin like those of a section.
const FOREIGN_VARIABLES: &[&str] = &["ROOKERY_API_TOKEN", "ROOKERY_API_TOKEN_FILE"];

/// Where a value was set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Nowhere: it is the default.
    Default,
    /// A line of a file, counted from 1.
    File(PathBuf, usize),
    /// An environment variable.
    Variable(String),
    /// A flag, with its dashes.
    Flag(String),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Default => f.write_str("default"),
            Source::File(file, line) => write!(f, "{}:{line}", file.display()),
            Source::Variable(name) => write!(f, "environment variable {name}"),
            Source::Flag(flag) => write!(f, "{flag}"),
        }
    }
}

/// Reads a settings file, which may have a byte-order mark.
pub(super) fn read(file: &Path) -> Result<String, ConfigError> {
    let unreadable = |error: String| ConfigError::Unreadable { file: file.to_owned(), error };
    text(std::fs::read(file).map_err(|error| unreadable(error.to_string()))?).map_err(|why| unreadable(why.to_owned()))
}

fn text(bytes: Vec<u8>) -> Result<String, &'static str> {
    decode(&bytes).map(str::to_owned)
}

/// Sets the values of `file`, whose content is `text`.
pub(super) fn from_toml(values: &mut Values, file: &Path, text: &str) -> Result<(), ConfigError> {
    let line = |at: usize| text.as_bytes()[..at.min(text.len())].iter().filter(|&&b| b == b'\n').count() + 1;
    let syntax = |at: usize, problem: &str| ConfigError::Syntax {
        file: file.to_owned(),
        line: line(at),
        problem: problem.lines().next().unwrap_or_default().to_owned(),
    };
    let table = DeTable::parse(text).map_err(|e| syntax(e.span().map_or(0, |s| s.start), e.message()))?;
    for (section, content) in table.get_ref() {
        let name: &str = section.get_ref();
        let at = Source::File(file.to_owned(), line(section.span().start));
        if !SECTIONS.iter().any(|s| s.name == name) {
            let nearest = nearest(name, SECTIONS.iter().map(|s| s.name));
            return Err(ConfigError::Unknown { at, key: format!("[{name}]"), nearest: format!("[{nearest}]") });
        }
        let DeValue::Table(keys) = content.get_ref() else {
            return Err(syntax(section.span().start, &format!("{name} is a section: write [{name}]")));
        };
        for (key, value) in keys {
            let at = Source::File(file.to_owned(), line(key.span().start));
            let field = find(&format!("{name}.{}", key.get_ref()), &at)?;
            values.set(field, toml_text(field, value, &at)?, at)?;
        }
    }
    Ok(())
}

/// Sets the values of `ROOKERY_SECTION_KEY` variables. A variable that does not begin with a section's name is ignored.
pub(super) fn from_environment(
    values: &mut Values,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(), ConfigError> {
    for (name, value) in environment {
        let (Ok(name), Ok(value)) = (name.into_string(), value.into_string()) else { continue };
        let Some(rest) = name.strip_prefix("ROOKERY_").map(str::to_ascii_lowercase) else { continue };
        let Some(section) = SECTIONS.iter().find(|s| rest.starts_with(&format!("{}_", s.name))) else { continue };
        if FOREIGN_VARIABLES.contains(&name.as_str()) {
            continue;
        }
        let at = Source::Variable(name);
        let field = find(&format!("{}.{}", section.name, &rest[section.name.len() + 1..]), &at)?;
        values.set(field, value, at)?;
    }
    Ok(())
}

fn find(key: &str, at: &Source) -> Result<&'static Field, ConfigError> {
    FIELDS.iter().find(|field| field.key == key).ok_or_else(|| ConfigError::Unknown {
        at: at.clone(),
        key: key.to_owned(),
        nearest: nearest(key, FIELDS.iter().map(|field| field.key)).to_owned(),
    })
}

/// A value of the file in the form of an environment variable. A number without a unit must be a TOML number, and a list
/// may be an array of strings; all other values are strings.
fn toml_text(field: &Field, value: &Spanned<DeValue<'_>>, at: &Source) -> Result<String, ConfigError> {
    match (value.get_ref(), field.kind) {
        (DeValue::Integer(number), Kind::Integer { .. }) => Ok(number.as_str().replace('_', "")),
        (DeValue::String(text), kind) if !matches!(kind, Kind::Integer { .. }) || kind.converted(text).is_some() => {
            Ok(text.to_string())
        }
        (DeValue::Array(values), kind) if kind.is_list() && values.iter().all(|v| v.get_ref().is_str()) => {
            let texts: Vec<&str> = values.iter().filter_map(|value| value.get_ref().as_str()).collect();
            let none = if kind == Kind::Listeners { "off" } else { "" };
            Ok(if texts.is_empty() { none.to_owned() } else { texts.join(", ") })
        }
        (other, kind) => Err(ConfigError::Invalid {
            at: at.clone(),
            key: field.key,
            problem: {
                let found = other.type_str();
                let article = if found.starts_with(['a', 'i']) { "an" } else { "a" };
                format!("expected {}, found {article} {found}", kind.describe())
            },
        }),
    }
}

/// The word in `known` that needs the fewest changes to become `word`; the first one if several need equally few.
pub fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> &'a str {
    known.min_by_key(|candidate| distance(word, candidate)).unwrap_or_default()
}

/// Levenshtein distance in bytes.
fn distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], i + 1);
        for (j, y) in b.bytes().enumerate() {
            let substituted = diagonal + usize::from(x != y);
            diagonal = row[j + 1];
            row[j + 1] = substituted.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

#[cfg(test)]
mod tests {
    use super::text;

    #[test]
    fn files_are_read_as_editors_save_them() {
        assert_eq!(text("\u{FEFF}[node]".into()), Ok("[node]".to_owned()));
        assert_eq!(text("name = \"ä\"".into()), Ok("name = \"ä\"".to_owned()));
        for other in [&b"\xFF\xFE[\0"[..], b"\xFE\xFF\0[", b"name = \"\xE4\""] {
            assert!(text(other.to_vec()).is_err_and(|why| why.ends_with("save it as UTF-8")));
        }
    }
}
