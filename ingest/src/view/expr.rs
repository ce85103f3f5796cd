//! Expressions, and their values for a record. As in SQL, null is an unknown value, and most functions of it are null.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::json::{Document, Step};
use super::{Budget, Type, Value};
use crate::record::Record;

/// Longest pattern of `like`, bytes. A match may take as many steps as the product of both lengths.
pub const MAX_PATTERN_BYTES: usize = 256;
/// What each expression takes of the budget, besides the bytes that it reads and makes.
const STEPS: usize = 8;

#[derive(Debug)]
pub enum Expr {
    Path(Vec<Step>),
    Meta(Meta),
    Literal(Value<'static>),
    /// The number of arguments fits the function.
    Call(Function, Vec<Expr>),
}

/// What a record has besides its payload.
#[derive(Clone, Copy, Debug)]
pub enum Meta {
    Topic,
    Time,
    Format,
}

pub const METAS: &[(&str, Meta)] = &[("topic", Meta::Topic), ("timestamp_ms", Meta::Time), ("format", Meta::Format)];

#[derive(Clone, Copy, Debug)]
pub enum Function {
    Like,
    Date,
    Compare(fn(Ordering) -> bool),
    And,
    Or,
    Not,
    IsNull,
    Coalesce,
    Lower,
    Upper,
    SplitPart,
}

pub const FUNCTIONS: &[(&str, Function)] = &[
    ("like", Function::Like),
    ("date", Function::Date),
    ("eq", Function::Compare(Ordering::is_eq)),
    ("ne", Function::Compare(Ordering::is_ne)),
    ("lt", Function::Compare(Ordering::is_lt)),
    ("le", Function::Compare(Ordering::is_le)),
    ("gt", Function::Compare(Ordering::is_gt)),
    ("ge", Function::Compare(Ordering::is_ge)),
    ("and", Function::And),
    ("or", Function::Or),
    ("not", Function::Not),
    ("is_null", Function::IsNull),
    ("coalesce", Function::Coalesce),
    ("lower", Function::Lower),
    ("upper", Function::Upper),
    ("split_part", Function::SplitPart),
];

impl Function {
    /// How many arguments it takes. `None`: one or more.
    pub fn arguments(self) -> Option<usize> {
        match self {
            Self::And | Self::Or | Self::Coalesce => None,
            Self::Date | Self::Not | Self::IsNull | Self::Lower | Self::Upper => Some(1),
            Self::Like | Self::Compare(_) => Some(2),
            Self::SplitPart => Some(3),
        }
    }
}

impl Expr {
    /// Its value, or why it has none.
    pub fn value<'a>(&'a self, record: &Record<'a>, json: &Document<'a>) -> Result<Value<'a>, String> {
        json.budget.spend(STEPS)?;
        let value = match self {
            Self::Path(path) => json.value(path)?,
            Self::Meta(Meta::Topic) => record.topic.map_or(Value::Null, |topic| Value::Text(topic.into())),
            Self::Meta(Meta::Time) => Value::Integer(i64::try_from(record.time.0).unwrap_or(i64::MAX)),
            Self::Meta(Meta::Format) => Value::Integer(record.format.into()),
            Self::Literal(Value::Text(text)) => Value::Text(Cow::Borrowed(text)),
            Self::Literal(value) => value.clone(),
            Self::Call(function, arguments) => call(*function, arguments, record, json)?.unwrap_or(Value::Null),
        };
        // A path has paid for its text already.
        if let (Value::Text(text), false) = (&value, matches!(self, Self::Path(_))) {
            json.budget.spend(text.len())?;
        }
        Ok(value)
    }

    /// Its value as a condition; `None`: null.
    pub fn truth<'a>(&'a self, record: &Record<'a>, json: &Document<'a>) -> Result<Option<bool>, String> {
        Ok(match self.value(record, json)?.cast(Type::Boolean)? {
            Value::Boolean(truth) => Some(truth),
            _ => None,
        })
    }
}

/// `None`: null.
fn call<'a>(
    function: Function,
    arguments: &'a [Expr],
    record: &Record<'a>,
    json: &Document<'a>,
) -> Result<Option<Value<'a>>, String> {
    let value = |at: usize| arguments[at].value(record, json);
    let text = |at: usize| value(at).map(Value::into_text);
    let truths = arguments.iter().map(|argument| argument.truth(record, json));
    Ok(match function {
        Function::Like => match text(0)?.zip(text(1)?) {
            Some((_, pattern)) if pattern.len() > MAX_PATTERN_BYTES => {
                return Err(format!("a pattern has at most {MAX_PATTERN_BYTES} bytes"));
            }
            both => both.map(|(text, pattern)| like(&text, &pattern, json.budget)).transpose()?.map(Value::Boolean),
        },
        Function::Date => Some(value(0)?.cast(Type::Date)?),
        Function::Compare(holds) => match (value(0)?, value(1)?) {
            (Value::Null, _) | (_, Value::Null) => None,
            (a, b) => {
                let has_text = matches!(a, Value::Text(_)) || matches!(b, Value::Text(_));
                // Compared with a text, a number in the JSON is a text too: `5` is not `"ok"`, and no dead letter.
                let adapt = |at: usize, value: Value<'a>| match arguments[at] {
                    Expr::Path(_) if has_text => value.cast(Type::Varchar),
                    _ => Ok(value),
                };
                Some(Value::Boolean(holds(adapt(0, a)?.compare(&adapt(1, b)?)?)))
            }
        },
        Function::And => connect(truths, false)?.map(Value::Boolean),
        Function::Or => connect(truths, true)?.map(Value::Boolean),
        Function::Not => arguments[0].truth(record, json)?.map(|truth| Value::Boolean(!truth)),
        Function::IsNull => Some(Value::Boolean(value(0)? == Value::Null)),
        Function::Coalesce => (0..arguments.len()).map(value).find(|it| *it != Ok(Value::Null)).transpose()?,
        Function::Lower => text(0)?.map(|text| recased(&text, |c| c.to_lowercase().next())),
        Function::Upper => text(0)?.map(|text| recased(&text, upper)),
        Function::SplitPart => match (text(0)?, text(1)?, value(2)?.cast(Type::Bigint)?) {
            (Some(text), Some(separator), Value::Integer(n)) => Some(Value::Text(part(&text, &separator, n).into())),
            _ => None,
        },
    })
}

/// `and` if `decisive` is false, otherwise `or`. An argument without a value matters only if the result could be true
/// with it: a record that a condition leaves out anyway must not become a dead letter.
fn connect(truths: impl Iterator<Item = Result<Option<bool>, String>>, decisive: bool) -> Result<Option<bool>, String> {
    let (mut has_null, mut failed) = (false, None);
    for truth in truths {
        match truth {
            Ok(Some(truth)) if truth == decisive => return Ok(Some(decisive)),
            Ok(truth) => has_null |= truth.is_none(),
            Err(error) => failed = failed.or(Some(error)),
        }
    }
    match failed {
        Some(error) if decisive || !has_null => Err(error),
        _ => Ok((!has_null).then_some(!decisive)),
    }
}

/// Changes each character by itself, as DuckDB does.
fn recased(text: &str, change: fn(char) -> Option<char>) -> Value<'static> {
    Value::Text(text.chars().map(|c| change(c).unwrap_or(c)).collect())
}

fn upper(c: char) -> Option<char> {
    let mut upper = c.to_uppercase();
    if c == 'ß' { Some('ẞ') } else { upper.next().filter(|_| upper.next().is_none()) }
}

/// The part `n` from 1; from the end if `n` is negative. An empty separator is between all characters.
fn part(text: &str, separator: &str, n: i64) -> String {
    let parts = || text.split(separator).filter(|part| !separator.is_empty() || !part.is_empty());
    let at = if n < 0 { parts().count() as i64 + n } else { n - 1 };
    usize::try_from(at).ok().and_then(|at| parts().nth(at)).unwrap_or_default().to_owned()
}

/// Whether `pattern` matches all of `text`: `%` stands for any characters, `_` for one.
fn like(text: &str, pattern: &str, budget: &Budget) -> Result<bool, String> {
    let (mut text, mut pattern) = (text.chars(), pattern.chars());
    // Where to go on if the last `%` has to take one more character.
    let mut retry = None;
    loop {
        budget.spend(1)?;
        let wanted = pattern.next();
        if wanted == Some('%') {
            retry = Some((text.clone(), pattern.clone()));
            continue;
        }
        match (wanted, text.next(), &mut retry) {
            (None, None, _) => return Ok(true),
            (Some(wanted), Some(found), _) if wanted == '_' || wanted == found => {}
            (_, Some(_), Some((rest, after))) => {
                rest.next();
                (text, pattern) = (rest.clone(), after.clone());
            }
            _ => return Ok(false),
        }
    }
}
