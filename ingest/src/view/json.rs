//! Finds values in the JSON of a record, without building a tree of it.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::{Budget, Value};
use crate::record::Record;

/// Most steps in a path. Each step reads its part of the record again.
const MAX_STEPS: usize = 32;

/// A step of a path.
#[derive(Debug)]
pub enum Step {
    Member(String),
    Item(usize),
}

/// Reads a path such as `$.a."b c"[0]`.
pub fn path(text: &str) -> Result<Vec<Step>, String> {
    let mut rest = text.strip_prefix('$').ok_or("a path begins with $, as in $.temp")?;
    let mut steps = Vec::new();
    while !rest.is_empty() {
        let (step, after) = step(rest).ok_or_else(|| format!("at {rest:?}: expected .name, .\"a name\" or [0]"))?;
        steps.push(step);
        rest = after;
    }
    if steps.len() > MAX_STEPS { Err(format!("a path has at most {MAX_STEPS} steps")) } else { Ok(steps) }
}

fn step(text: &str) -> Option<(Step, &str)> {
    if let Some(quoted) = text.strip_prefix(".\"") {
        let (name, rest) = quoted.split_once('"')?;
        return Some((Step::Member(name.to_owned()), rest));
    }
    if let Some(plain) = text.strip_prefix('.') {
        let (name, rest) = plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()));
        return (!name.is_empty() && !name.contains(['*', '"'])).then(|| (Step::Member(name.to_owned()), rest));
    }
    let (index, rest) = text.strip_prefix('[')?.split_once(']')?;
    Some((Step::Item(index.parse().ok()?), rest))
}

/// The JSON of one record.
pub struct Document<'a> {
    root: Option<&'a str>,
    /// The members of the root object. Most paths begin with a member, so the object is parsed only once.
    members: OnceCell<Members<'a>>,
    /// Pays for all work on the record.
    pub budget: &'a Budget,
}

impl<'a> Document<'a> {
    pub fn of(record: &Record<'a>, budget: &'a Budget) -> Self {
        let root = record.is_json.then(|| str::from_utf8(record.payload).ok()).flatten();
        Self { root: root.map(str::trim_ascii), members: OnceCell::new(), budget }
    }

    pub fn root(&self) -> Result<&'a str, String> {
        self.root.ok_or_else(|| "the payload is not JSON".to_owned())
    }

    /// The value at `path`; null if there is none.
    pub fn value(&self, path: &[Step]) -> Result<Value<'a>, String> {
        let root = self.root()?;
        let (mut found, rest) = match path {
            [Step::Member(name), rest @ ..] => {
                let members = self.members.get_or_init(|| Members::of(root));
                self.budget.spend(members.0.len())?;
                (members.get(name), rest)
            }
            _ => (Some(root), path),
        };
        for step in rest {
            let Some(json) = found else { break };
            self.budget.spend(json.len())?;
            found = match step {
                Step::Member(name) => Members::of(json).get(name),
                Step::Item(at) => {
                    serde_json::from_str::<Vec<&RawValue>>(json).ok().and_then(|items| Some(items.get(*at)?.get()))
                }
            };
        }
        self.budget.spend(found.map_or(0, str::len))?;
        found.map_or(Ok(Value::Null), value)
    }
}

/// `json` is one valid value.
fn value(json: &str) -> Result<Value<'_>, String> {
    Ok(match json.as_bytes().first() {
        None | Some(b'n') => Value::Null,
        Some(b't') => Value::Boolean(true),
        Some(b'f') => Value::Boolean(false),
        Some(b'"') => Value::Text(serde_json::from_str::<Text<'_>>(json).map_err(|error| error.to_string())?.0),
        Some(b'{' | b'[') => Value::Text(compact(json)?.into()),
        // A number beyond 64 bits keeps its digits.
        _ if json.contains(['.', 'e', 'E']) => {
            json.parse().ok().filter(|it: &f64| it.is_finite()).map_or(Value::Text(json.into()), Value::Double)
        }
        _ => json.parse().map_or(Value::Text(json.into()), Value::Integer),
    })
}

/// `json` as DuckDB writes it: without spaces, and with each text and number in its shortest form.
fn compact(mut json: &str) -> Result<String, String> {
    let mut out = String::with_capacity(json.len());
    while let Some(first) = json.bytes().next() {
        let token;
        (token, json) = json.split_at(match first {
            b'"' => {
                let mut is_escaped = true;
                let closes = |byte| {
                    let escaped = is_escaped;
                    is_escaped = byte == b'\\' && !escaped;
                    byte == b'"' && !escaped
                };
                json.bytes().position(closes).map_or(json.len(), |at| at + 1)
            }
            b'-' | b'0'..=b'9' => json.find([',', ']', '}']).unwrap_or(json.len()),
            _ => 1,
        });
        match first {
            b'"' if token.contains('\\') => out += &serde_json::Value::from(value(token)?.to_string()).to_string(),
            b'-' | b'0'..=b'9' => out += &value(token.trim_end())?.to_string(),
            _ => out += token.trim_ascii(),
        }
    }
    Ok(out)
}

/// Borrows the text unless it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of an object, with their values as JSON.
#[derive(Default)]
struct Members<'a>(Vec<(Text<'a>, &'a RawValue)>);

impl<'a> Members<'a> {
    /// None, unless `json` is an object.
    fn of(json: &'a str) -> Self {
        serde_json::Deserializer::from_str(json).deserialize_map(Self::default()).unwrap_or_default()
    }

    fn get(&self, name: &str) -> Option<&'a str> {
        self.0.iter().find(|(known, _)| known.0 == name).map(|(_, value)| value.get())
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
