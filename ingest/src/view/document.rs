//! Finds values in a record, without building a tree of its JSON.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell};

use super::path::{Path, Step};
use super::{Budget, Value};
use crate::json;
use crate::record::{Form, Record};
use crate::split::{comment_length, is_bracketed, whole_value};

/// What the paths of a view are looked up in.
pub struct Document<'a> {
    text: Result<&'a str, String>,
    /// Why that text is not JSON.
    syntax_error: Option<String>,
    /// Whether it is a message such as `ON`, and not JSON that went wrong.
    pub is_plain: bool,
    /// The members of the root object. Most paths begin with a member, so the object is read only once.
    members: OnceCell<Vec<(Cow<'a, str>, &'a str)>>,
    /// What each path has found, by its number. Empty unless the document is used for many rows.
    cache: Vec<OnceCell<Option<&'a str>>>,
    /// Set when a path leads to a value, even to null.
    pub has_matched: Cell<bool>,
    budget: &'a Budget,
}

impl<'a> Document<'a> {
    pub fn of(record: &Record<'a>, budget: &'a Budget) -> Self {
        let mut document = Self::of_json(record.text(), budget);
        if let (Ok(text), Form::Damaged | Form::Other) = (&document.text, record.form) {
            document.is_plain = record.form == Form::Other && !is_bracketed(text.as_bytes());
            document.syntax_error = Some(syntax_error(text));
        }
        document
    }

    /// `text` is one valid value, or says why there is none.
    pub fn of_json(text: Result<&'a str, String>, budget: &'a Budget) -> Self {
        let (members, cache, has_matched) = Default::default();
        Self { text, syntax_error: None, is_plain: false, members, cache, has_matched, budget }
    }

    /// Looks up each of so many paths only once.
    pub fn cached(self, paths: usize) -> Self {
        Self { cache: vec![OnceCell::new(); paths], ..self }
    }

    pub fn text(&self) -> Result<&'a str, String> {
        self.text.clone()
    }

    pub fn json(&self) -> Result<&'a str, String> {
        self.syntax_error.clone().map_or_else(|| self.text(), Err)
    }

    /// The value at `path`; null if there is none.
    pub fn value(&self, path: &Path) -> Result<Value<'a>, String> {
        let is_root = path.steps.is_empty();
        let found = if is_root && self.is_plain { Some(self.text()?) } else { self.find(path)? };
        let Some(found) = found else { return Ok(Value::Null) };
        self.budget.spend(found.len())?;
        self.has_matched.set(true);
        if self.is_plain {
            return Ok(Value::Text(found.into()));
        }
        // The payload `1.10` may be a version.
        is_root.then(|| Value::number(found.into())).flatten().map_or_else(|| value(found), Ok)
    }

    /// The JSON at `path`.
    pub fn find(&self, path: &Path) -> Result<Option<&'a str>, String> {
        let cached = self.cache.get(path.number);
        if let Some(found) = cached.and_then(OnceCell::get) {
            return Ok(*found);
        }
        let root = self.json()?;
        let (mut found, rest) = match &path.steps[..] {
            [Step::Member { name, .. }, rest @ ..] => {
                let members = self.members.get_or_init(|| members(root).collect());
                self.budget.spend(members.len())?;
                (members.iter().find(|(known, _)| known == name).map(|(_, value)| *value), rest)
            }
            steps => (Some(root), steps),
        };
        for step in rest {
            let Some(json) = found else { break };
            self.budget.spend(json.len())?;
            found = child(json, step);
        }
        Ok(cached.map_or(found, |cached| *cached.get_or_init(|| found)))
    }
}

fn syntax_error(text: &str) -> String {
    match whole_value(text.as_bytes()) {
        _ if comment_length(text.as_bytes()).is_some() => "the payload is a comment, not JSON".into(),
        _ if !is_bracketed(text.as_bytes()) => "the payload is not JSON".into(),
        Err(error) if error.at >= text.len() => "the payload is not JSON: it is cut short".into(),
        Err(error) => format!("the payload is not JSON: {error}"),
        Ok(end) => format!("the payload is not JSON after byte {end}"),
    }
}

fn child<'a>(json: &'a str, step: &Step) -> Option<&'a str> {
    let index = match step {
        Step::Item(index) => *index,
        Step::Member { name, is_quoted: false } if json.starts_with('[') => name.parse().ok()?,
        Step::Member { name, .. } => return members(json).find(|(known, _)| known == name).map(|(_, value)| value),
    };
    Some(&json[json::item_ranges(json.as_bytes())?.nth(index)?])
}

/// No path has a name that is no text, so such a member is left out.
fn members(json: &str) -> impl Iterator<Item = (Cow<'_, str>, &str)> {
    json::members(json).filter_map(|(name, value)| Some((string(name).ok()?, value)))
}

/// `json` is one valid string.
fn string(json: &str) -> Result<Cow<'_, str>, String> {
    match json.contains('\\') {
        true => serde_json::from_str(json).map(Cow::Owned).map_err(|error| error.to_string()),
        false => Ok(json[1..json.len() - 1].into()),
    }
}

/// `json` is one valid value.
fn value(json: &str) -> Result<Value<'_>, String> {
    let as_sent = Value::Numeral(json.into());
    Ok(match json.as_bytes() {
        b"null" => Value::Null,
        b"true" => Value::Boolean(true),
        b"false" => Value::Boolean(false),
        [b'"', ..] => Value::Text(string(json)?),
        [b'{' | b'[', ..] => Value::Text(compact(json)?.into()),
        _ if json.contains(['.', 'e', 'E']) => {
            json.parse().ok().filter(|it: &f64| it.is_finite()).map_or(as_sent, Value::Double)
        }
        _ => json.parse().map_or(as_sent, Value::Integer),
    })
}

/// `json` as DuckDB writes it: without spaces, and with each text and number in its shortest form.
fn compact(mut json: &str) -> Result<String, String> {
    let mut out = String::with_capacity(json.len());
    while let Some(first) = json.bytes().next() {
        let token;
        (token, json) = json.split_at(match first {
            b'"' | b'-' | b'0'..=b'9' => json::value_end(json.as_bytes(), 0).unwrap_or(json.len()),
            _ => 1,
        });
        match first {
            b'"' if token.contains('\\') => out += &serde_json::Value::from(string(token)?).to_string(),
            b'-' | b'0'..=b'9' => out += &value(token)?.to_string(),
            b',' if json.trim_ascii_start().starts_with([']', '}']) => {}
            _ => out += token.trim_ascii(),
        }
    }
    Ok(out)
}
