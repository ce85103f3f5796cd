//! The fields of requests, in the path, the query or the body. A field's kind
//! determines both the accepted values and the field's description in the OpenAPI document.

use rookery_base::units::MAX_SECONDS;
use serde_json::{Map, Value, json};

/// Where a request has a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// In the path of the URL.
    Path,
    /// In the query of the URL.
    Query,
    /// In the JSON object that is the body.
    Body,
}

/// A field of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name. In the query, any letter case is accepted.
    pub name: &'static str,
    /// Where it is.
    pub place: Place,
    /// Its values.
    pub kind: Kind,
    /// Whether it must be there.
    pub required: bool,
    /// What it means.
    pub doc: &'static str,
}

/// A part of the path. Actions check its value; `kind` only describes it.
pub const fn path(name: &'static str, kind: Kind, doc: &'static str) -> Field {
    Field { name, place: Place::Path, kind, required: false, doc }
}

/// A parameter of the URL.
pub const fn query(name: &'static str, kind: Kind, doc: &'static str) -> Field {
    Field { name, place: Place::Query, kind, required: false, doc }
}

/// A field of the body.
pub const fn body(name: &'static str, kind: Kind, doc: &'static str) -> Field {
    Field { name, place: Place::Body, kind, required: false, doc }
}

/// The same field, which every request must have.
pub const fn required(field: Field) -> Field {
    Field { required: true, ..field }
}

/// Numbers up to this one are the same in every JSON library.
pub const MAX_NUMBER: u64 = 1 << 53;

pub const ID: Kind = Kind::Pattern("^[0-9a-f]{32}$");
pub const NAME_OR_ID: Kind = Kind::Pattern("^([0-9a-f]{32}|[A-Za-z]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?)$");
pub const PRESETS: Kind = Kind::Word(&["standard", "beta"]);

pub const ACCOUNT: Field = path("account", ID, "The ID of an account.");
pub const NAMESPACE: Field = path("namespace", NAME_OR_ID, "A name or an ID.");
pub const BROKER: Field = path("broker", NAME_OR_ID, "A name or an ID.");
pub const FORMER_NAME: Field = path("name", NAME_OR_ID, "A name or an ID.");
pub const DESCRIPTION: Field = body("description", Kind::Text, "A note on its purpose.");
pub const NEW_NAME: Field =
    body("name", Kind::Name, "A new name. Host names with the old one keep working until it is released.");

/// The values that a field can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A text. Null is the same as an empty one.
    Text,
    /// The name of something new, which becomes a part of host names.
    Name,
    /// A text that matches this regular expression. Only for parts of paths.
    Pattern(&'static str),
    /// Any text that is not empty. Only for parts of paths.
    Any,
    /// Texts. In the query, the field is repeated.
    Texts,
    /// A topic filter. In the query, `+` is a wildcard, and not a space.
    Filter,
    /// Topic filters, in the same way.
    Filters,
    /// A whole number within these limits.
    Number {
        /// The smallest.
        min: u64,
        /// The largest.
        max: u64,
    },
    /// A number of seconds above 0. Fractions are rounded up. -1 and null mean that there is no limit.
    Seconds,
    /// One of these words, in any letter case.
    Word(&'static [&'static str]),
    /// An object with a URL, or null.
    Hook,
    /// An object that has a text, a number or a boolean for each name.
    Limits,
    /// True or false.
    Flag,
    /// An object with some of these members.
    Object(&'static [Field]),
    /// A list of such values.
    List(&'static Kind),
}

impl Kind {
    /// The value for the actions, which does not depend on how the caller wrote it.
    ///
    /// # Errors
    /// What the value must be.
    pub fn read(self, value: Value) -> Result<Value, String> {
        let read = match (self, value) {
            (Self::Text | Self::Name | Self::Filter, Value::Null) => Some(Value::from("")),
            (Self::Text | Self::Name | Self::Filter, Value::String(text)) => Some(text.into()),
            (Self::Texts | Self::Filters, Value::Array(list)) if list.iter().all(Value::is_string) => Some(list.into()),
            (Self::Number { min, max }, Value::Number(number)) => {
                let whole = number.as_f64().filter(|n| n.fract() == 0.0 && *n >= 0.0).map(|n| n as u64);
                whole.filter(|n| (min..=max).contains(n)).map(Value::from)
            }
            (Self::Seconds, Value::Null) => Some((-1).into()),
            (Self::Seconds, Value::Number(number)) => match number.as_f64() {
                Some(-1.0) => Some((-1).into()),
                Some(n) if n > 0.0 && n <= MAX_SECONDS as f64 => Some((n.ceil() as i64).into()),
                _ => None,
            },
            (Self::Word(words), Value::String(text)) => {
                words.iter().find(|word| word.eq_ignore_ascii_case(text.trim())).map(|word| Value::from(*word))
            }
            (Self::Hook, Value::Null) => Some(Value::from("")),
            (Self::Hook, Value::Object(hook)) if hook.len() == 1 => {
                hook.get("url").filter(|url| url.as_str().is_some_and(is_web)).cloned()
            }
            (Self::Limits, Value::Object(limits)) => {
                let texts = limits.into_iter().map(|(name, value)| Some((name, Value::from(limit(value)?))));
                texts.collect::<Option<Map<_, _>>>().map(Value::Object)
            }
            (Self::Flag, Value::Bool(on)) => Some(on.into()),
            (Self::Object(members), Value::Object(object)) => {
                let read = |(name, value): (String, Value)| {
                    let kind = members.iter().find(|member| member.name == name)?.kind;
                    Some((name, kind.read(value).ok()?))
                };
                object.into_iter().map(read).collect::<Option<Map<_, _>>>().map(Value::Object)
            }
            (Self::List(kind), Value::Array(list)) => list.into_iter().map(|item| kind.read(item).ok()).collect(),
            _ => None,
        };
        read.ok_or_else(|| self.expected())
    }

    /// The same for a text in a query.
    ///
    /// # Errors
    /// What the value must be.
    pub fn read_text(self, text: String) -> Result<Value, String> {
        match self {
            Self::Texts | Self::Filters => Ok(Value::Array(vec![text.into()])),
            Self::Number { .. } | Self::Seconds | Self::Flag => {
                self.read(serde_json::from_str(text.trim()).map_err(|_| self.expected())?)
            }
            _ => self.read(text.into()),
        }
    }

    fn expected(self) -> String {
        match self {
            Self::Text | Self::Name | Self::Filter | Self::Pattern(_) | Self::Any => "a string".to_owned(),
            Self::Texts | Self::Filters => "a list of strings".to_owned(),
            Self::Number { min, max } => format!("a whole number from {min} to {max}"),
            Self::Seconds => {
                format!("a number of seconds, above 0 and at most {MAX_SECONDS}, or -1 for no limit")
            }
            Self::Word([others @ .., last]) if !others.is_empty() => format!("{} or {last}", others.join(", ")),
            Self::Word(words) => words.join(""),
            Self::Hook => "an object such as {\"url\": \"https://example.com\"}, or null".to_owned(),
            Self::Limits => "an object with a string, a number or a boolean for each limit".to_owned(),
            Self::Flag => "true or false".to_owned(),
            Self::Object(members) => {
                let members = members.iter().map(|it| format!("{} ({})", it.name, it.kind.expected()));
                format!("an object with {}", Vec::from_iter(members).join(", "))
            }
            Self::List(kind) => format!("a list, of which each item is {}", kind.expected()),
        }
    }

    /// The JSON schema of its values.
    pub fn schema(self) -> Value {
        match self {
            Self::Text | Self::Filter => json!({"type": ["string", "null"]}),
            Self::Name => json!({"type": "string", "pattern": "^[A-Za-z]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?$"}),
            Self::Pattern(pattern) => json!({"type": "string", "pattern": pattern}),
            Self::Any => json!({"type": "string", "minLength": 1}),
            Self::Texts | Self::Filters => json!({"type": "array", "items": {"type": "string", "minLength": 1}}),
            Self::Number { min, max } => json!({"type": "integer", "minimum": min, "maximum": max}),
            Self::Seconds => json!({"anyOf": [
                {"type": "number", "exclusiveMinimum": 0, "maximum": MAX_SECONDS},
                {"const": -1},
                {"type": "null"},
            ]}),
            Self::Word(words) => json!({"type": "string", "enum": words}),
            Self::Hook => json!({
                "type": ["object", "null"],
                "properties": {"url": {"type": "string", "pattern": "^https?://[!-~]+$"}},
                "required": ["url"],
                "additionalProperties": false,
            }),
            Self::Limits => json!({
                "type": "object",
                "additionalProperties": {"type": ["string", "integer", "boolean"]},
            }),
            Self::Flag => json!({"type": "boolean"}),
            Self::Object(members) => {
                let described = |member: &Field| {
                    let mut schema = member.kind.schema();
                    schema["description"] = member.doc.into();
                    (member.name.to_owned(), schema)
                };
                let properties = Map::from_iter(members.iter().map(described));
                json!({"type": "object", "properties": properties, "additionalProperties": false})
            }
            Self::List(kind) => json!({"type": "array", "items": kind.schema()}),
        }
    }
}

/// Whether the text can be the URL of a hook. The schema has the same rule as a pattern.
fn is_web(url: &str) -> bool {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    rest.is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_graphic()))
}

/// The text of a limit, as the actions read it.
fn limit(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        // JSON does not tell 1.0 from 1.
        Value::Number(number) if number.is_f64() => number.as_f64().map(|number| number.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(on) => Some(if on { "on" } else { "off" }.to_owned()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_in_every_way_that_clients_write_them() {
        for (kind, value, read) in [
            (Kind::Text, json!(null), Some(json!(""))),
            (Kind::Text, json!(1), None),
            (Kind::Number { min: 1, max: 100 }, json!(5.0), Some(json!(5))),
            (Kind::Number { min: 1, max: 100 }, json!(5.5), None),
            (Kind::Number { min: 1, max: 100 }, json!(101), None),
            (Kind::Seconds, json!(0.001), Some(json!(1))),
            (Kind::Seconds, json!(86_400), Some(json!(86_400))),
            (Kind::Seconds, json!(null), Some(json!(-1))),
            (Kind::Seconds, json!(-1), Some(json!(-1))),
            (Kind::Seconds, json!(-1.5), None),
            (Kind::Seconds, json!(0), None),
            (Kind::Seconds, json!(1e300), None),
            (Kind::Word(&["TOKEN"]), json!("token"), Some(json!("TOKEN"))),
            (Kind::Word(&["TOKEN"]), json!("MTLS"), None),
            (Kind::Hook, json!({"url": "https://a"}), Some(json!("https://a"))),
            (Kind::Hook, json!({"url": "https://a", "more": 1}), None),
            (Kind::Hook, json!({"url": ""}), None),
            (Kind::Hook, json!({"url": "https://\u{cf}"}), None),
            (Kind::Limits, json!({"retain": false, "max_qos": 1}), Some(json!({"retain": "off", "max_qos": "1"}))),
            (Kind::Limits, json!({"max_qos": 1.0}), Some(json!({"max_qos": "1"}))),
            (Kind::Limits, json!({"retain": null}), None),
        ] {
            assert_eq!(kind.read(value.clone()).ok(), read, "{kind:?} {value}");
        }
        assert_eq!(Kind::Seconds.read_text("-1".into()), Ok(json!(-1)));
        assert!(Kind::Seconds.read_text("1d".into()).is_err());
        assert_eq!(Kind::Texts.read_text("a".into()), Ok(json!(["a"])));
    }
}
