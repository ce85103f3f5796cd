//! Expressions, and their values for a record. As in SQL, null is an unknown value, and most functions of it are null.

use std::borrow::Cow;
use std::cmp::Ordering;

use super::compare::{Operand, equal, order};
use super::document::Document;
use super::path::Path;
use super::times::Times;
use super::{Budget, Type, Value};
use crate::record::Record;

/// Longest pattern of `like`, bytes. A match may take as many steps as the product of both lengths.
pub const MAX_PATTERN_BYTES: usize = 256;
/// What each expression takes of the budget, besides the bytes that it reads and makes.
const STEPS: usize = 8;

#[derive(Debug)]
pub enum Expr {
    Path(Path),
    /// In the item of the array that is unnested.
    Item(Path),
    Meta(Meta),
    Literal(Value<'static>),
    /// The number of arguments fits the function.
    Call(Function, Vec<Expr>),
}

/// What a record has besides its fields.
#[derive(Clone, Copy, Debug)]
pub enum Meta {
    Topic,
    Time,
    Format,
    Payload,
    Index,
}

pub const METAS: &[(&str, Meta)] = &[
    ("topic", Meta::Topic),
    ("timestamp_ms", Meta::Time),
    ("format", Meta::Format),
    ("payload", Meta::Payload),
    ("index", Meta::Index),
];

#[derive(Clone, Copy, Debug)]
pub enum Function {
    Like,
    Date,
    /// With the result for equal values.
    Equal(bool),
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
    ("eq", Function::Equal(true)),
    ("ne", Function::Equal(false)),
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
            Self::Like | Self::Equal(_) | Self::Compare(_) => Some(2),
            Self::SplitPart => Some(3),
        }
    }
}

/// What an expression is evaluated for.
#[derive(Clone, Copy)]
pub struct Input<'i, 'a> {
    pub record: &'i Record<'a>,
    pub document: &'i Document<'a>,
    /// The item of the array that is unnested. Without one, it is `document`.
    pub item: &'i Document<'a>,
    /// The position of that item in its array.
    pub index: Option<usize>,
    pub times: Times<'a>,
    pub budget: &'a Budget,
}

impl Expr {
    /// Its value, or why it has none.
    pub fn value<'a>(&'a self, input: &Input<'_, 'a>) -> Result<Value<'a>, String> {
        let Input { record, budget, .. } = input;
        budget.spend(STEPS)?;
        let value = match self {
            // A path pays for its text itself.
            Self::Path(path) => return input.document.value(path),
            Self::Item(path) => return input.item.value(path),
            Self::Meta(Meta::Topic) => record.topic.map_or(Value::Null, |topic| Value::Text(topic.into())),
            Self::Meta(Meta::Time) => Value::Millis(i64::try_from(record.time.0).unwrap_or(i64::MAX)),
            Self::Meta(Meta::Format) => Value::Integer(record.format.into()),
            Self::Meta(Meta::Payload) => Value::Text(input.document.text()?.into()),
            Self::Meta(Meta::Index) => input.index.map_or(Value::Null, |index| Value::Integer(index as i64)),
            Self::Literal(Value::Text(text)) => Value::Text(Cow::Borrowed(text)),
            Self::Literal(value) => value.clone(),
            Self::Call(function, arguments) => call(*function, arguments, input)?.unwrap_or(Value::Null),
        };
        if let Value::Text(text) | Value::Numeral(text) = &value {
            budget.spend(text.len())?;
        }
        Ok(value)
    }

    /// Its value as a condition; `None`: null.
    pub fn truth<'a>(&'a self, input: &Input<'_, 'a>) -> Result<Option<bool>, String> {
        Ok(self.value(input)?.cast(Type::Boolean, input.times)?.boolean())
    }

    /// The first part of it for which `is` holds.
    pub fn find(&self, is: fn(&Self) -> bool) -> Option<&Self> {
        match self {
            _ if is(self) => Some(self),
            Self::Call(_, arguments) => arguments.iter().find_map(|argument| argument.find(is)),
            _ => None,
        }
    }

    /// Whether it is the whole payload.
    pub fn is_payload(&self) -> bool {
        matches!(self, Self::Meta(Meta::Payload)) || matches!(self, Self::Path(path) if path.steps.is_empty())
    }
}

/// `None`: null.
fn call<'a>(function: Function, arguments: &'a [Expr], input: &Input<'_, 'a>) -> Result<Option<Value<'a>>, String> {
    let (value, times) = (|at: usize| arguments[at].value(input), input.times);
    let text = |at: usize| value(at).map(Value::into_text);
    let operand = |at: usize| {
        let is_field = matches!(arguments[at], Expr::Path(_) | Expr::Item(_));
        value(at).map(|value| (value != Value::Null).then_some(Operand { value, is_field }))
    };
    let truths = arguments.iter().map(|argument| argument.truth(input));
    Ok(match function {
        Function::Like => match text(0)?.zip(text(1)?) {
            Some((_, pattern)) if pattern.len() > MAX_PATTERN_BYTES => {
                return Err(format!("a pattern has at most {MAX_PATTERN_BYTES} bytes"));
            }
            both => both.map(|(text, pattern)| like(&text, &pattern, input.budget)).transpose()?.map(Value::Boolean),
        },
        Function::Date => Some(value(0)?.cast(Type::Date, times)?),
        Function::Equal(wanted) => match operand(0)?.zip(operand(1)?) {
            Some((a, b)) => Some(Value::Boolean(equal(&a, &b, times)? == wanted)),
            None => None,
        },
        Function::Compare(holds) => match operand(0)?.zip(operand(1)?) {
            Some((a, b)) => Some(Value::Boolean(holds(order(&a.value, &b.value, times)?))),
            None => None,
        },
        Function::And => connect(truths, false)?.map(Value::Boolean),
        Function::Or => connect(truths, true)?.map(Value::Boolean),
        Function::Not => arguments[0].truth(input)?.map(|truth| Value::Boolean(!truth)),
        Function::IsNull => Some(Value::Boolean(value(0)? == Value::Null)),
        Function::Coalesce => {
            // Some devices of a fleet send `{"state": "ON"}`, and others `ON`.
            let takes_plain = input.document.is_plain && arguments.iter().any(Expr::is_payload);
            let usable = arguments.iter().filter(|it| !takes_plain || it.is_payload() || !matches!(it, Expr::Path(_)));
            usable.map(|it| it.value(input)).find(|it| *it != Ok(Value::Null)).transpose()?
        }
        Function::Lower => text(0)?.map(|text| recased(&text, |c| c.to_lowercase().next())),
        Function::Upper => text(0)?.map(|text| recased(&text, upper)),
        Function::SplitPart => match (text(0)?, text(1)?, value(2)?.cast(Type::Bigint, times)?) {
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
