//! Prints results: tables for people, JSON for programs.

use std::io::Write as _;

use clap::ValueEnum;
use rookery_admin::api::view::View;
use rookery_base::plain::{plain, plain_json};
use serde_json::Value;

/// The format of results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text.
    #[default]
    Table,
    /// JSON for scripts.
    Json,
}

/// Prints a line. It is no error if nobody reads it any more (`| head`).
pub(crate) fn print(text: &str) {
    let _ = try_print(text);
}

/// The same for a command that would otherwise go on for ever.
pub(crate) fn try_print(text: &str) -> std::io::Result<()> {
    writeln!(std::io::stdout(), "{text}")
}

/// Prints a list of objects.
pub(crate) fn list(output: Output, columns: &[&str], rows: &[impl View]) {
    let objects: Vec<Value> = rows.iter().map(View::value).collect();
    match output {
        Output::Json => json(&objects),
        Output::Table => print(&table(columns, &objects)),
    }
}

/// Prints one object. People see its `fields` in this order.
pub(crate) fn object(output: Output, fields: &[&str], object: &impl View) {
    match output {
        Output::Json => json(object),
        Output::Table => {
            let object = object.value();
            let width = fields.iter().map(|field| field.len()).max().unwrap_or(0);
            let lines = fields.iter().map(|field| format!("{field:width$}  {}", cell(&object[*field])));
            print(&lines.collect::<Vec<_>>().join("\n"));
        }
    }
}

/// Prints one object. People see all its members.
pub(crate) fn describe(output: Output, shown: &impl View) {
    let members = shown.json().into_members();
    object(output, &members.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), shown);
}

/// Prints a confirmation for people. Programs see the exit code and get an empty object.
pub(crate) fn done(output: Output, what: &str) {
    match output {
        Output::Table => print(what),
        Output::Json => print("{}"),
    }
}

/// Prints JSON with line breaks.
pub(crate) fn json(shown: &impl View) {
    print(&plain_json(&serde_json::to_string_pretty(&shown.value()).unwrap_or_default()));
}

/// How much of a payload a table shows.
pub(crate) const PREVIEW_BYTES: usize = 60;

/// The beginning of a payload for a table: as text, or else in hexadecimal.
pub(crate) fn preview(payload: &[u8]) -> String {
    let head = &payload[..payload.len().min(PREVIEW_BYTES)];
    let (text, shown) = match std::str::from_utf8(head) {
        Ok(text) => (text.to_owned(), head.len()),
        // The cut has split a character.
        Err(error) if error.error_len().is_none() && head.len() < payload.len() => {
            (String::from_utf8_lossy(&head[..error.valid_up_to()]).into_owned(), head.len())
        }
        Err(_) => (
            Vec::from_iter(head.iter().take(PREVIEW_BYTES / 3).map(|it| format!("{it:02x}"))).join(" "),
            PREVIEW_BYTES / 3,
        ),
    };
    if shown < payload.len() { text + "…" } else { text }
}

pub(crate) fn table(columns: &[&str], objects: &[Value]) -> String {
    let heads = columns.iter().map(|column| column.replace('_', " ").to_uppercase()).collect();
    let row = |object: &Value| columns.iter().map(|column| cell(&object[*column])).collect();
    let rows: Vec<Vec<String>> = std::iter::once(heads).chain(objects.iter().map(row)).collect();
    let width = |at: usize| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) if text.is_empty() => "-".to_owned(),
        Value::Array(items) if items.is_empty() => "-".to_owned(),
        Value::String(text) => plain(text).into_owned(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        Value::Object(members) if members.values().all(Value::is_array) && !members.is_empty() => {
            Vec::from_iter(members.iter().map(|(name, list)| format!("{} {}", plain(name), cell(list)))).join("; ")
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn columns_are_aligned() {
        let objects = [json!({"name": "a", "created_on": "now", "n": [1, 2]}), json!({"name": "longer", "n": []})];
        let lines = "NAME    CREATED ON  N\na       now         1,2\nlonger  -           -";
        assert_eq!(table(&["name", "created_on", "n"], &objects), lines);
        let spoof = [json!({"name": "a\nb  \u{1b}[1m"})];
        assert_eq!(table(&["name"], &spoof), "NAME\na\\nb  \\u{1b}[1m");
    }
}
