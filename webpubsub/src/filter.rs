//! OData filters over `userId`, `connectionId` and `groups`.

mod parse;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A condition on connections. Between nodes it travels as its text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Filter {
    text: String,
    condition: Term,
}

/// What a filter can ask of a connection.
pub struct Subject<'a> {
    /// `connectionId`.
    pub connection: &'a str,
    /// `userId`.
    pub user: Option<&'a str>,
    /// `groups`, as the keys.
    pub groups: &'a BTreeMap<String, u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Term {
    Null,
    Flag(bool),
    Number(i64),
    Text(String),
    User,
    Connection,
    Groups,
    Not(Box<Term>),
    All(Vec<Term>),
    Any(Vec<Term>),
    Compare(Comparison, Box<[Term; 2]>),
    InGroups(Box<Term>),
    InList(Box<Term>, Vec<Term>),
    Call(Function, Vec<Term>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Eq,
    Ne,
    Gt,
    Ge,
    Lt,
    Le,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Function {
    StartsWith,
    EndsWith,
    Contains,
    IndexOf,
    Length,
    Substring,
    ToLower,
    ToUpper,
    Trim,
    Concat,
}

/// The value of a term. Null stands for a missing user, and for what depends on it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Value<'a> {
    Null,
    Flag(bool),
    Number(i64),
    Text(Cow<'a, str>),
    /// A list of so many groups.
    Groups(usize),
}

impl TryFrom<String> for Filter {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Ok(Self { condition: parse::condition(&text)?, text })
    }
}

impl From<Filter> for String {
    fn from(filter: Filter) -> Self {
        filter.text
    }
}

impl Filter {
    /// The length of its text.
    pub fn bytes(&self) -> usize {
        self.text.len()
    }

    /// Whether the connection meets the condition.
    pub fn holds(&self, subject: &Subject<'_>) -> bool {
        self.condition.value(subject) == Value::Flag(true)
    }
}

impl Term {
    fn value<'a>(&'a self, of: &Subject<'a>) -> Value<'a> {
        match self {
            Self::Null => Value::Null,
            Self::Flag(flag) => Value::Flag(*flag),
            Self::Number(number) => Value::Number(*number),
            Self::Text(text) => Value::Text(text.into()),
            Self::User => of.user.map_or(Value::Null, |user| Value::Text(user.into())),
            Self::Connection => Value::Text(of.connection.into()),
            Self::Groups => Value::Groups(of.groups.len()),
            Self::Not(term) => match term.value(of) {
                Value::Flag(flag) => Value::Flag(!flag),
                _ => Value::Null,
            },
            Self::All(terms) => decide(terms, of, false),
            Self::Any(terms) => decide(terms, of, true),
            Self::Compare(how, terms) => Value::Flag(how.holds(&terms[0].value(of), &terms[1].value(of))),
            Self::InGroups(term) => {
                Value::Flag(matches!(term.value(of), Value::Text(group) if of.groups.contains_key(&*group)))
            }
            Self::InList(term, list) => {
                let wanted = term.value(of);
                Value::Flag(list.iter().any(|item| item.value(of) == wanted))
            }
            Self::Call(function, terms) => function.call(&terms.iter().map(|term| term.value(of)).collect::<Vec<_>>()),
        }
    }
}

/// `and` and `or`: one term with the value `decisive` decides. Otherwise one null makes the result null.
fn decide<'a>(terms: &'a [Term], of: &Subject<'a>, decisive: bool) -> Value<'a> {
    let mut result = Value::Flag(!decisive);
    for term in terms {
        match term.value(of) {
            Value::Flag(flag) if flag == decisive => return Value::Flag(decisive),
            Value::Flag(_) => {}
            _ => result = Value::Null,
        }
    }
    result
}

impl Comparison {
    fn holds(self, left: &Value<'_>, right: &Value<'_>) -> bool {
        let (order, known) = (left.cmp(right), *left != Value::Null && *right != Value::Null);
        match self {
            Self::Eq => order == Ordering::Equal,
            Self::Ne => order != Ordering::Equal,
            Self::Gt => known && order.is_gt(),
            Self::Ge => known && order.is_ge(),
            Self::Lt => known && order.is_lt(),
            Self::Le => known && order.is_le(),
        }
    }
}

impl Function {
    fn call(self, arguments: &[Value<'_>]) -> Value<'static> {
        use Value::{Flag, Number, Text};
        let count = |text: &str| text.chars().count() as i64;
        let part = |text: &str, from: i64, most: i64| match (usize::try_from(from), usize::try_from(most)) {
            (Ok(from), Ok(most)) if from.saturating_add(most) <= text.chars().count() => {
                Text(text.chars().skip(from).take(most).collect())
            }
            _ => Value::Null,
        };
        match (self, arguments) {
            (Self::StartsWith, [Text(text), Text(other)]) => Flag(text.starts_with(&**other)),
            (Self::EndsWith, [Text(text), Text(other)]) => Flag(text.ends_with(&**other)),
            (Self::Contains, [Text(text), Text(other)]) => Flag(text.contains(&**other)),
            (Self::IndexOf, [Text(text), Text(other)]) => {
                Number(text.find(&**other).map_or(-1, |at| count(&text[..at])))
            }
            (Self::Length, [Text(text)]) => Number(count(text)),
            (Self::Length, [Value::Groups(groups)]) => Number(*groups as i64),
            (Self::Substring, [Text(text), Number(from)]) => part(text, *from, count(text).saturating_sub(*from)),
            (Self::Substring, [Text(text), Number(from), Number(most)]) => part(text, *from, *most),
            (Self::ToLower, [Text(text)]) => Text(text.to_lowercase().into()),
            (Self::ToUpper, [Text(text)]) => Text(text.to_uppercase().into()),
            (Self::Trim, [Text(text)]) => Text(text.trim().to_owned().into()),
            (Self::Concat, [Text(text), Text(other)]) => Text(format!("{text}{other}").into()),
            // OData would give null for a missing user. Azure gives these values.
            (Self::Concat, [Text(text), _] | [_, Text(text)]) => Text(text.to_string().into()),
            (Self::StartsWith | Self::EndsWith | Self::Contains, _) => Flag(false),
            (Self::IndexOf, _) => Number(-1),
            _ => Value::Null,
        }
    }
}
