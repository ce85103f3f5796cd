//! What a request has: the parts of its path, its query and its body, checked against the fields of its route.

use std::collections::{BTreeMap, HashMap};

use percent_encoding::percent_decode_str;
use rookery_cluster::ids::{AccountId, NamespaceId};
use serde_json::Value;

use super::codes::{Failure, INVALID, NOT_JSON};
use super::fields::{Field, Kind, Place};
use crate::api::action::{BrokerRef, Target, account};
use crate::api::error::ApiError;

/// The values of a request.
#[derive(Debug, Default)]
pub struct Given {
    path: BTreeMap<&'static str, String>,
    values: BTreeMap<&'static str, Value>,
}

impl Given {
    /// Reads the values of a request for a route with these `fields`. `path` has the parts of the path with names.
    ///
    /// # Errors
    /// A field is unknown, missing or wrong. The message names it.
    pub fn read(
        fields: &'static [Field],
        path: Vec<(&'static str, &str)>,
        query: &str,
        body: &[u8],
    ) -> Result<Self, Failure> {
        let mut given = Self::default();
        for (name, text) in path {
            given.path.insert(name, decoded(text)?);
        }
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, text) = pair.split_once('=').unwrap_or((pair, ""));
            let field = known(fields, Place::Query, &decoded(name)?)?;
            // Forms send a space as `+`, but in a topic filter it is a wildcard.
            let text = if matches!(field.kind, Kind::Filter | Kind::Filters) {
                text.to_owned()
            } else {
                text.replace('+', " ")
            };
            given.add(field, decoded(&text)?)?;
        }
        for (name, value) in object(body)? {
            let field = known(fields, Place::Body, &name)?;
            let value = field.kind.read(value).map_err(|expected| wrong(field, &expected))?;
            given.values.insert(field.name, value);
        }
        match fields.iter().find(|field| field.required && !given.values.contains_key(field.name)) {
            Some(field) => Err(Failure::new(INVALID, format!("{} is missing", field.name))),
            None => Ok(given),
        }
    }

    /// Adds a field of the query.
    fn add(&mut self, field: &Field, text: String) -> Result<(), Failure> {
        // Shells and HTTP clients leave out what follows a `#`, so `topicAcl=#` arrives as an empty text.
        if text.is_empty() && field.kind == Kind::Filter {
            return Ok(());
        }
        let value = field.kind.read_text(text).map_err(|expected| wrong(field, &expected))?;
        let Some(known) = self.values.get_mut(field.name) else {
            self.values.insert(field.name, value);
            return Ok(());
        };
        match (known, value) {
            (Value::Array(list), Value::Array(more)) => list.extend(more),
            _ => return Err(Failure::new(INVALID, format!("{} occurs twice", field.name))),
        }
        Ok(())
    }

    /// The account that the path names.
    pub fn account(&self) -> Result<Option<AccountId>, ApiError> {
        match self.path.get("account") {
            Some(text) if text.is_empty() => Err(ApiError::invalid("account is missing")),
            Some(text) => account(text),
            None => Ok(None),
        }
    }

    /// The namespace that the path names.
    pub fn namespace(&self) -> Result<Target<NamespaceId>, ApiError> {
        Target::parse("namespace", self.part("namespace"))
    }

    /// The broker that the path names.
    pub fn broker(&self) -> Result<BrokerRef, ApiError> {
        BrokerRef::parse(self.part("namespace"), self.part("broker"))
    }

    /// A part of the path; empty if the path has no such part.
    pub fn part(&self, name: &str) -> &str {
        self.path.get(name).map_or("", String::as_str)
    }

    /// A text; empty if it is not given.
    pub fn text(&self, name: &str) -> &str {
        self.values.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// A text; `None` if it is not given.
    pub fn optional(&self, name: &str) -> Option<String> {
        self.values.get(name).and_then(Value::as_str).map(str::to_owned)
    }

    /// All texts of a repeated field.
    pub fn texts(&self, name: &str) -> Vec<String> {
        let list = self.values.get(name).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
        list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// A whole number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.values.get(name).and_then(Value::as_u64)
    }

    /// A number of seconds, or -1.
    pub fn seconds(&self, name: &str) -> Option<i64> {
        self.values.get(name).and_then(Value::as_i64)
    }

    /// Whether it is given and true.
    pub fn flag(&self, name: &str) -> bool {
        self.values.get(name).and_then(Value::as_bool).unwrap_or_default()
    }

    /// True or false; `None` if it is not given.
    pub fn choice(&self, name: &str) -> Option<bool> {
        self.values.get(name).and_then(Value::as_bool)
    }

    /// The limits by name.
    pub fn limits(&self, name: &str) -> HashMap<String, String> {
        let limits = self.values.get(name).and_then(Value::as_object).into_iter().flatten();
        limits.map(|(name, text)| (name.clone(), text.as_str().unwrap_or_default().to_owned())).collect()
    }
}

/// The members of a body. An empty body is an empty object. The header `content-type` does not matter: `wrangler` sends
/// JSON as plain text.
fn object(body: &[u8]) -> Result<serde_json::Map<String, Value>, Failure> {
    let body = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body);
    if body.trim_ascii().is_empty() {
        return Ok(serde_json::Map::new());
    }
    match serde_json::from_slice(body) {
        Ok(Value::Object(members)) => Ok(members),
        Ok(_) => Err(Failure::new(NOT_JSON, "the body must be a JSON object")),
        Err(error) => Err(Failure::new(NOT_JSON, format!("the body is not JSON: {error}"))),
    }
}

fn known<'a>(fields: &'a [Field], place: Place, name: &str) -> Result<&'a Field, Failure> {
    let here = || fields.iter().filter(|field| field.place == place);
    let same = |field: &&Field| match place {
        Place::Query => field.name.eq_ignore_ascii_case(name),
        Place::Body => field.name == name,
    };
    here().find(same).ok_or_else(|| {
        let names: Vec<_> = here().map(|field| field.name).collect();
        let what = if place == Place::Query { "parameter" } else { "field" };
        let others =
            if names.is_empty() { "this request takes none".to_owned() } else { format!("only {}", names.join(", ")) };
        Failure::new(INVALID, format!("there is no {what} {name:?} here, {others}"))
    })
}

fn wrong(field: &Field, expected: &str) -> Failure {
    Failure::new(INVALID, format!("{} must be {expected}", field.name))
}

fn decoded(text: &str) -> Result<String, Failure> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| Failure::new(INVALID, format!("{text:?} in the URL is not UTF-8")))
}
