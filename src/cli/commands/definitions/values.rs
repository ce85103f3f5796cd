//! Reads the value of a setting. Its field decides the type, so `no`, `007` and `5.0` stay strings in a text field.

use std::collections::HashMap;

use rookery_admin::resources::brokers::actions::limits;
use rookery_admin::resources::definitions::{Field, Kind, Settings};
use rookery_ingest::yaml::{Content, Node, YamlError};
use rookery_sinks::postgres;
use serde_json::{Value, json};

use super::references::References;
use super::units::Unit;

pub fn is_null(node: &Node) -> bool {
    matches!(&node.content, Content::Scalar { text, is_quoted: false, .. } if ["", "~", "null", "Null", "NULL"].contains(&text.as_str()))
}

pub fn scalar(node: &Node) -> Result<&str, YamlError> {
    if is_null(node) {
        return Err(node.error("the value is missing; one that begins with # needs quotes"));
    }
    node.text()
}

pub fn flag(node: &Node) -> Result<bool, YamlError> {
    node.one_of(&[("true", true), ("false", false), ("yes", true), ("no", false), ("on", true), ("off", false)])
}

/// Whether a part of the value comes from a file or a variable.
pub fn has_reference(node: &Node) -> bool {
    match &node.content {
        Content::Scalar { .. } => false,
        Content::List(items) => items.iter().any(has_reference),
        Content::Map(members) => members.iter().any(|(name, it)| name == "env" || name == "file" || has_reference(it)),
    }
}

/// The node of a field in a mapping. Fails if a required one is missing.
pub fn member<'a>(mapping: &'a Node, field: &Field) -> Result<Option<&'a Node>, YamlError> {
    if field.required { mapping.need(field.name).map(Some) } else { Ok(mapping.get(field.name)) }
}

/// `None` for `{keep: true}`.
pub fn secret(field: &Field, node: &Node, references: &mut References) -> Result<Option<Value>, YamlError> {
    if let Some(keep) = node.get("keep") {
        node.only(&["keep"])?;
        return if flag(keep)? { Ok(None) } else { Err(keep.error("to remove the secret, leave its setting out")) };
    }
    if !matches!(node.content, Content::Map(_)) {
        return Err(node.error("a secret must be a reference: write {env: NAME} or {file: PATH}"));
    }
    let text = references.resolve(node)?;
    Ok(Some(match field.kind {
        Kind::Texts => text.lines().filter(|line| !line.trim().is_empty()).collect(),
        _ => text.into(),
    }))
}

pub fn value(field: &Field, node: &Node, references: &mut References) -> Result<Value, YamlError> {
    let mut list = |kind| -> Result<Value, YamlError> {
        node.items()?.iter().map(|item| value(&Field { kind, ..*field }, item, references)).collect()
    };
    let read = match field.kind {
        Kind::Texts | Kind::Filters => list(Kind::Text)?,
        Kind::List(kind) => list(*kind)?,
        Kind::Object(fields) => object(fields, node, references)?,
        Kind::Limits => by_name(field, node)?,
        Kind::Flag => flag(node)?.into(),
        Kind::Number { .. } | Kind::Seconds => number(field, node)?,
        Kind::Text if matches!(node.content, Content::Map(_)) => references.resolve(node)?.into(),
        Kind::Text if field.name == "url" && has_password(scalar(node)?) => {
            let why = "a secret must be a reference: remove the password from the URL, and add `password: {env: NAME}`";
            return Err(node.error(why));
        }
        _ => scalar(node)?.into(),
    };
    field.kind.read(read).map_err(|expected| node.error(format!("expected {expected}")))
}

fn has_password(url: &str) -> bool {
    postgres::Url::parse(url.trim()).is_ok_and(|url| url.password.is_some())
}

fn object(fields: &[Field], node: &Node, references: &mut References) -> Result<Value, YamlError> {
    node.only(&Vec::from_iter(fields.iter().map(|field| field.name)))?;
    let mut members = Settings::new();
    for field in fields {
        if let Some(given) = member(node, field)? {
            members.insert(field.name.to_owned(), value(field, given, references)?);
        }
    }
    Ok(members.into())
}

fn number(field: &Field, node: &Node) -> Result<Value, YamlError> {
    let text = scalar(node)?;
    match Unit::of(field) {
        Some(unit) if text.ends_with(char::is_alphabetic) => {
            unit.parse(text).map(Value::from).map_err(|why| node.error(why))
        }
        // The field's kind refuses a text, and says what it expects.
        _ => Ok(text.parse::<i64>().map_or_else(|_| text.into(), Value::from)),
    }
}

/// Limits or ceilings.
fn by_name(field: &Field, node: &Node) -> Result<Value, YamlError> {
    let Content::Map(members) = &node.content else {
        return Err(node.error("expected lines such as `sessions: 1000`"));
    };
    let mut all = json!({});
    for (name, member) in members {
        let text = match flag(member) {
            Ok(true) => "on",
            Ok(false) => "off",
            Err(_) => scalar(member)?,
        };
        if field.name == "limits" {
            limits::parse(&HashMap::from([(name.clone(), text.to_owned())]))
                .map_err(|why| member.error(why.message))?;
        }
        all[name] = text.into();
    }
    Ok(all)
}
