//! What a request has: the parts of its path, its query and its body, checked against the fields of its route.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::codes::{Failure, INVALID, NOT_JSON};
use super::fields::{ACCOUNT, BROKER, Field, Kind, NAMESPACE, Place};
use crate::api::{ApiError, ApiResult};

/// The values of a request.
#[derive(Debug, Default)]
pub struct Given {
    path: BTreeMap<String, Value>,
    values: BTreeMap<&'static str, Value>,
}

impl Given {
    /// Reads the values of a request for a route with these `fields`. `path` has the parts of the path with names.
    ///
    /// # Errors
    /// A field is unknown, missing or wrong. The message names it.
    pub fn read<'a>(
        fields: &[Field],
        path: impl IntoIterator<Item = (&'a str, &'a str)>,
        query: &str,
        body: &[u8],
    ) -> Result<Self, Failure> {
        let mut given = Self::default();
        for (name, text) in path {
            let text = decoded(text)?;
            // For some actions, no name would mean any.
            if text.trim().is_empty() && [ACCOUNT.name, NAMESPACE.name, BROKER.name].contains(&name) {
                return Err(Failure::new(INVALID, format!("{name} is missing")));
            }
            given.path.insert(name.to_owned(), text.into());
        }
        // The parser would replace what is not UTF-8, and so change a client ID or a topic.
        query.split(['&', '=']).try_for_each(|text| decoded(text).map(drop))?;
        // Forms send a space as `+`, but in a topic filter it is a wildcard.
        let with_plus = query.replace('+', "%2B");
        let pairs = form_urlencoded::parse(query.as_bytes()).zip(form_urlencoded::parse(with_plus.as_bytes()));
        for ((_, text), (name, filter)) in pairs {
            let field = known(fields, Place::Query, &name)?;
            given.add(field, if matches!(field.kind, Kind::Filter | Kind::Filters) { filter } else { text }.into())?;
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

    /// Takes these `fields` from `values`, which are results of [`Kind::read`].
    pub fn from_values(fields: &[Field], values: &serde_json::Map<String, Value>) -> Self {
        let mut given = Self::default();
        for field in fields {
            let Some(value) = values.get(field.name).cloned() else { continue };
            match field.place {
                Place::Path => given.path.insert(field.name.to_owned(), value),
                Place::Query | Place::Body => given.values.insert(field.name, value),
            };
        }
        given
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

    /// The value of a field as the type that a message has for it; `None` if it is not given.
    pub fn get<T: DeserializeOwned>(&self, field: &Field) -> ApiResult<Option<T>> {
        let value = if field.place == Place::Path { self.path.get(field.name) } else { self.values.get(field.name) };
        let unfit = |error| ApiError::internal(format!("bug: {} does not fit its message: {error}", field.name));
        value.map(T::deserialize).transpose().map_err(unfit)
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

    /// Whether it is given and true.
    pub fn flag(&self, name: &str) -> bool {
        self.values.get(name).and_then(Value::as_bool).unwrap_or_default()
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
        Place::Body | Place::Path => field.name == name,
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
