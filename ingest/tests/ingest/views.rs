//! Definitions of views, and what the test that compares views with DuckDB does not cover.

use proptest::prelude::*;
use rookery_ingest::render::{KeyParts, MAX_PARTITIONS, Marker};
use rookery_ingest::sample::try_view;
use rookery_ingest::view::View;
use serde_json::{Value, json};

use crate::formats::{seeded, segment};

const EVERYTHING: &str = include_str!("../../../tests/clients/ingest/everything.yaml");
const RECORDS: &str = include_str!("../../../tests/clients/ingest/everything.ndjson");

pub fn definition(expr: &str, kind: &str, more: &str) -> String {
    format!("name: v\ndefinition:\n  columns:\n    - name: c\n      expr: {expr}\n      type: {kind}\n{more}")
}

/// The value of a column for one record, or the error of its dead letter.
pub fn value(expr: &str, kind: &str, record: &str) -> Result<Value, Value> {
    let mut trial = try_view(&View::parse(&definition(expr, kind, "")).expect("is valid"), &segment(&[record]));
    trial.rows.pop().map(|row| row["c"].clone()).ok_or_else(|| trial.dead_letters[0]["error"].clone())
}

#[test]
fn a_mistake_is_named_with_its_line_and_its_key() {
    let column = "definition.columns[0]";
    for (text, expected) in [
        (definition("{meta: topic}", "word", ""), format!("line 6: {column}.type: \"word\" is not one of: varchar")),
        (definition("{meta: topic, lit: 1}", "date", ""), format!("line 5: {column}.expr: an expression has exactly")),
        (definition("{json_path: $..a}", "date", ""), format!("line 5: {column}.expr.json_path: at \"..a\"")),
        (definition("{fn: like, args: []}", "date", ""), format!("line 5: {column}.expr.args: the number of")),
        (definition("{lit: 1}", "date", "  outpt: {}"), "line 7: definition.outpt: unknown key".into()),
        (definition("{lit: 1}", "date", "name: w"), "line 7: name: this key is there twice".into()),
        (definition("&a {lit: 1}", "*a", ""), format!("line 6: {column}.type: a view has no aliases")),
        (definition("{lit: 1}", "date", "").replace("name: v", "name: ../v"), "line 1: name: a view's name".into()),
        (definition("{lit: 1}", "'date", ""), format!("line 6: {column}.type: this is not YAML")),
        ("[".repeat(100) + &"]".repeat(100), "line 1: [0][0]".into()),
        ("k".repeat(400) + ": [1, 2]", "line 1: a key is too long".into()),
        (String::new(), "line 1: the file has no view".into()),
    ] {
        let error = View::parse(&text).expect_err(&text).to_string();
        assert!(error.starts_with(&expected), "{error}");
    }
    assert!(
        View::parse("name:\u{a0}v\nversion: 1").is_err_and(|it| it.problem.contains("line 1 has a no-break space"))
    );
}

#[test]
fn what_works_for_no_record_is_refused_but_stops_no_delivery() {
    let call = |name, a, b| format!("{{fn: {name}, args: [{a}, {b}]}}");
    let day = "{fn: date, args: [{json_path: $.t}]}";
    for (expr, kind, expected) in [
        (
            call("eq", "{meta: format}", "{lit: mqtt}"),
            "boolean",
            "the format (0 or 3) cannot be compared with \"mqtt\"",
        ),
        (call("gt", day, "{lit: 18.12.2026}"), "boolean", "a date cannot be compared with"),
        (call("eq", "{meta: topic}", "{lit: 5}"), "boolean", "a topic cannot be compared with 5"),
        (call("ne", "{json_path: $.t}", "{lit: null}"), "boolean", "use is_null"),
        (call("like", "{meta: topic}", "{lit: a/+/b}"), "boolean", "no topic has + or #"),
        (call("and", "{lit: true}", day), "boolean", "a date is no boolean"),
        ("{meta: timestamp_ms}".into(), "integer", "timestamp_ms is no integer"),
        ("{lit: }".into(), "varchar", "the value is missing"),
        ("{lit: “a”}".into(), "varchar", "typographic quotes"),
        ("{json_path: $.'a b'}".into(), "varchar", "put it in double quotes"),
        ("{json_path: $.t / 10}".into(), "varchar", "put it in double quotes"),
    ] {
        let text = definition(&expr, kind, "");
        let error = View::parse(&text).expect_err(&text);
        assert!(error.line == 5 && error.problem.contains(expected), "{error}");
        assert!(View::stored(&text).is_ok(), "{text}");
    }
}

#[test]
fn paths_and_literals_mean_what_was_typed() {
    for (expr, expected) in [
        ("\n        json_path: >\n          $.a\n          .b\n", "[5,6]"),
        ("\n        json_path: |\n          $.a.b[0]\n", "5"),
        ("{json_path: ' $.a.b.1 '}", "6"),
        ("\n        lit: >\n          word\n", "word"),
        ("{lit: 007}", "007"),
        ("{lit: 1.10}", "1.10"),
        ("{lit: 89490200001234567891}", "89490200001234567891"),
    ] {
        assert_eq!(value(expr, "varchar", r#"{"a": {"b": [5, 6]}}"#), Ok(json!(expected)), "{expr}");
    }
}

#[test]
fn comparisons_mean_what_was_typed() {
    let id = "89490200001234567891";
    for (field, function, literal, expected) in [
        (id, "eq", id, true),
        ("\"89490200001234567891\"", "eq", id, true),
        ("89490200001234567892", "eq", id, false),
        ("\"89490200001234567892\"", "eq", id, false),
        ("\"none\"", "eq", id, false),
        ("89490200001234567892", "gt", id, true),
        ("\"7\"", "eq", "007", false),
        ("7", "eq", "007", true),
        ("7", "eq", "'007'", false),
        ("5", "ne", "ok", true),
        ("20.0", "eq", "'20'", true),
        ("100", "gt", "'20'", true),
        ("true", "eq", "yes", true),
        ("\"1797566307\"", "ge", "2026-01-01", true),
        ("\"2026/01/05 3:58\"", "ge", "2026-12-01", false),
        ("1797566307", "ge", "2026-01-01", true),
    ] {
        let expr = format!("{{fn: {function}, args: [{{json_path: $.v}}, {{lit: {literal}}}]}}");
        assert_eq!(value(&expr, "boolean", &format!("{{\"v\": {field}}}")), Ok(json!(expected)), "{field} {expr}");
    }
    assert_eq!(
        value("{fn: gt, args: [{json_path: $}, {meta: timestamp_ms}]}", "boolean", "1797566307"),
        Ok(json!(true))
    );
    assert_eq!(value("{fn: ge, args: [{meta: timestamp_ms}, {lit: 2023-11-15}]}", "boolean", "1"), Ok(json!(false)));
}

#[test]
fn only_the_meaning_of_a_definition_changes_its_digest() {
    let digest = |text: &str| View::parse(text).expect("is valid").digest;
    let first = digest(&definition("{lit: 1}", "varchar", ""));
    let same =
        "\u{feff}# The same.\r\nname: v\r\ndefinition: {columns: [{type: 'varchar', name: c, expr: {lit: 1}}]}\r\n";
    assert_eq!(digest(same), first);
    assert_ne!(digest(&definition("{lit: '1'}", "varchar", "")), first);
}

#[test]
fn values_are_converted_without_loss_or_not_at_all() {
    for (record, kind, expected) in [
        ("1.7", "integer", Err("1.7 is no integer")),
        ("2147483648", "integer", Err("2147483648 is no integer")),
        ("1e300", "timestamp", Err("1e300 is no timestamp: it is not within the years -9999 to 9999")),
        ("{\"a", "varchar", Err("the payload is not JSON: it is cut short")),
        ("1e999", "double", Err("1e999 is no double")),
        ("18446744073709551617", "varchar", Ok("18446744073709551617")),
        ("1700000000123", "timestamp", Ok("2023-11-14 22:13:20.123")),
        ("\"2026-12-18T01:00:00+02:00\"", "timestamp", Ok("2026-12-17 23:00:00")),
    ] {
        assert_eq!(value("{json_path: $}", kind, record), expected.map(Value::from).map_err(Value::from));
    }
}

#[test]
fn a_record_that_the_condition_leaves_out_is_no_dead_letter() {
    let condition = "{fn: and, args: [{json_path: $.on}, {fn: like, args: [{meta: topic}, {lit: '%'}]}]}";
    let view = View::parse(&definition("{json_path: $}", "double", &format!("  transform: {{where: {condition}}}")));
    let trial = try_view(&view.expect("is valid"), &segment(&["not JSON, and without a topic"]));
    assert_eq!((trial.filtered, trial.dead_letters.len()), (1, 0));
}

#[test]
fn partitions_are_bounded_and_stay_in_their_folder() {
    let by = "  output: {partition_by: [{name: p, expr: {json_path: $}, type: varchar}]}";
    let view = View::parse(&definition("{lit: true}", "boolean", by)).expect("is valid");
    let mut records = vec![json!("x".repeat(300)).to_string(), "\"../..\"".into(), "null".into()];
    records.extend((0..MAX_PARTITIONS).map(|n| n.to_string()));
    let (place, segment) = (KeyParts { base: "b".into(), segment: "s".into() }, segment(&records));
    let mut marker = Marker::new(&place, &segment);
    let objects = marker.add_view(&place, &segment, &view, |_| Ok(())).expect("is converted");
    assert_eq!(marker.rows_and_dead_letters(), (MAX_PARTITIONS as u64, 3));
    for key in
        ["views/v/v1/p=..%2F../s.parquet", "views/v/v1/p=__HIVE_DEFAULT_PARTITION__/s.parquet", "dlq/v/v1/s.ndjson"]
    {
        assert!(objects.iter().any(|object| object.key == format!("b/{key}")), "{key}");
    }
}

/// A view with `count` equal columns.
fn wide(count: usize, expr: &str) -> View {
    let columns: String = (0..count).map(|n| format!("    - {{name: c{n}, expr: {expr}, type: varchar}}\n")).collect();
    View::parse(&definition("{lit: 1}", "integer", &columns)).expect("is valid")
}

#[test]
fn a_row_is_refused_before_it_takes_much_memory() {
    let trial = try_view(&wide(200, "{json_path: $}"), &segment(&[json!("x".repeat(1 << 20)).to_string(), "1".into()]));
    let dead = &trial.dead_letters[0];
    assert_eq!((&dead["column"], &dead["error"]), (&json!("c16"), &json!("the row has more than 16 MiB")));
    assert_eq!(trial.rows.len(), 1);
}

#[test]
fn the_steps_of_a_view_are_bounded_by_the_size_of_the_segment() {
    let like = format!("{{fn: like, args: [{{json_path: $}}, {{lit: '%{}b'}}]}}", "a".repeat(250));
    let records = ["1".into(), json!("a".repeat(2000)).to_string(), "2".into()];
    assert_eq!(try_view(&wide(2, &like), &segment(&records)).rows.len(), 3);
    let trial = try_view(&wide(40, &like), &segment(&records));
    assert_eq!((trial.rows.len(), trial.dead_letters.len()), (1, 2));
    assert_eq!(trial.dead_letters[1]["error"], "the view takes too many steps for this segment");
}

/// The definition of `like`, without regard to speed.
fn is_like(text: &[char], pattern: &[char]) -> bool {
    match pattern {
        [] => text.is_empty(),
        ['%', rest @ ..] => (0..=text.len()).any(|at| is_like(&text[at..], rest)),
        [wanted, rest @ ..] => text.first().is_some_and(|c| [*c, '_'].contains(wanted)) && is_like(&text[1..], rest),
    }
}

/// `text` with some of its characters replaced.
fn mutated(text: &'static str) -> impl Strategy<Value = String> {
    let edit = (0..text.chars().count(), prop::sample::select("{}[]\"'\\:,-.$%&*!e09 \né".chars().collect::<Vec<_>>()));
    prop::collection::vec(edit, 0..4).prop_map(move |edits| {
        let mut chars: Vec<char> = text.chars().collect();
        edits.into_iter().for_each(|(at, c)| chars[at] = c);
        chars.into_iter().collect()
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn like_matches_as_it_is_defined(text in "[aé]{0,6}", pattern in "[aé%_]{0,5}") {
        let expected = is_like(&text.chars().collect::<Vec<_>>(), &pattern.chars().collect::<Vec<_>>());
        let expr = format!("{{fn: like, args: [{{json_path: $}}, {{lit: '{pattern}'}}]}}");
        prop_assert_eq!(value(&expr, "boolean", &json!(text).to_string()), Ok(json!(expected)));
    }

    #[test]
    fn each_record_is_accounted_for_whatever_the_definition(text in mutated(EVERYTHING), records in mutated(RECORDS)) {
        match View::parse(&text) {
            Ok(view) => {
                let segment = segment(&records.lines().collect::<Vec<_>>());
                let trial = try_view(&view, &segment);
                prop_assert!(trial.rows.len() + trial.dead_letters.len() + trial.filtered as usize >= segment.records().count());
            }
            Err(error) => prop_assert!((1..=text.lines().count() + 1).contains(&error.line), "{error}"),
        }
    }
}
