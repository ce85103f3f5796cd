//! Writes YAML that versions 1.1 and 1.2 read alike.

use std::fmt::Write as _;

use rookery_admin::api::view::Json;
use serde_json::Value;

/// Longest list on one line, in bytes.
const FLOW_BYTES: usize = 72;
const NOT_TEXTS: [&str; 9] = ["true", "false", "yes", "no", "on", "off", "y", "n", "null"];

/// A mapping as a document. An object in a [`Json::Value`] stays on one line.
pub fn document(members: &[(String, Json)]) -> String {
    let mut out = String::new();
    mapping(&mut out, members, "", "");
    if out.is_empty() { "{}\n".to_owned() } else { out }
}

/// The first line begins with `first`, and the others with `indent`.
fn mapping(out: &mut String, members: &[(String, Json)], first: &str, indent: &str) {
    for (position, (name, value)) in members.iter().enumerate() {
        let _ = write!(out, "{}{}:", if position == 0 { first } else { indent }, scalar(name));
        nested(out, value, &format!("{indent}  "));
    }
}

/// Continues a line after `:` or `-`.
fn nested(out: &mut String, value: &Json, indent: &str) {
    match value {
        Json::Object(members) if !members.is_empty() => {
            out.push('\n');
            mapping(out, members, indent, indent);
        }
        Json::List(items) if items.iter().any(|it| matches!(it, Json::Object(_))) || flow(value).len() > FLOW_BYTES => {
            out.push('\n');
            let inner = format!("{indent}  ");
            for item in items {
                let _ = write!(out, "{indent}-");
                match item {
                    Json::Object(members) if !members.is_empty() => mapping(out, members, " ", &inner),
                    other => nested(out, other, &inner),
                }
            }
        }
        Json::Value(Value::String(text)) if fits_block(text) => {
            out.push_str(" |-\n");
            for line in text.lines() {
                let _ = writeln!(out, "{}{line}", if line.is_empty() { "" } else { indent });
            }
        }
        other => _ = writeln!(out, " {}", flow(other)),
    }
}

fn flow(value: &Json) -> String {
    match value {
        Json::List(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow)).join(", ")),
        Json::Value(Value::String(text)) => scalar(text),
        Json::Value(Value::Object(members)) => {
            let members =
                members.iter().map(|(name, it)| format!("{}: {}", scalar(name), flow(&Json::Value(it.clone()))));
            format!("{{{}}}", Vec::from_iter(members).join(", "))
        }
        other => serde_json::json!(other).to_string(),
    }
}

fn fits_block(text: &str) -> bool {
    text.contains('\n') && text == text.trim() && text.chars().all(|it| it == '\n' || !needs_escape(it))
}

fn needs_escape(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn scalar(text: &str) -> String {
    let is_quantity =
        ["s", "m", "h", "d", "KiB", "MiB", "GiB"].contains(&text.trim_start_matches(|it: char| it.is_ascii_digit()));
    let is_plain = text.starts_with(|it: char| it.is_alphabetic() || it == '/')
        && text.chars().all(|it| it.is_alphanumeric() || " _-./:+#@=".contains(it))
        && !text.ends_with([' ', ':'])
        && ![": ", " #", " -", " :"].iter().any(|it| text.contains(it))
        && !NOT_TEXTS.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_quantity || is_plain {
        return text.to_owned();
    }
    let escaped = text.chars().map(|letter| match letter {
        '"' | '\\' | '\n' | '\t' => letter.escape_default().to_string(),
        _ if needs_escape(letter) => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    });
    format!("\"{}\"", String::from_iter(escaped))
}
