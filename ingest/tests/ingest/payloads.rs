//! The rows and dead letters of payloads as devices and tools send them.

use std::io::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use proptest::prelude::*;
use rookery_ingest::sample::{self, Trial, try_view};
use rookery_ingest::view::View;
use serde_json::{Value, json};

use crate::formats::{TIME, seeded, segment};
use crate::views::{definition, value};

fn view(expr: &str, kind: &str, more: &str) -> View {
    View::parse(&definition(expr, kind, more)).expect("is valid")
}

/// What a node makes of a body. A sample gives the same.
fn trial(view: &View, body: impl AsRef<[u8]>) -> Trial {
    let at_node = try_view(view, &segment(&[&body]));
    if let Ok(sample) = sample::read(body.as_ref().to_vec(), None, TIME) {
        let tried = try_view(view, &sample);
        assert_eq!((&tried.rows, &tried.dead_letters), (&at_node.rows, &at_node.dead_letters));
    }
    at_node
}

fn field(objects: &[Value], name: &str) -> Value {
    objects.iter().map(|object| object[name].clone()).collect()
}

/// The values of `t` in the rows, and the errors of the dead letters.
fn read(body: impl AsRef<[u8]>) -> (Value, Value) {
    let trial = trial(&view("{json_path: $.t}", "int", ""), body);
    (field(&trial.rows, "c"), field(&trial.dead_letters, "error"))
}

#[test]
fn one_bad_line_takes_only_itself() {
    let view = view("{json_path: $.t}", "int", "");
    for (bad, error) in [
        (&br#"{"t": NaN}"#[..], "NaN is no integer"),
        (br#"{"t":"#, "the payload is not JSON: it is cut short"),
        (br#"{"t": 5, "list": [{"t": 6},"#, "the payload is not JSON: it is cut short"),
        (br#"{"t": 6}, "u": 5}"#, "the payload is not JSON: expected the end of the line at byte 9"),
        (b"{'t': 5}", "the payload is not JSON: expected a name in double quotes at byte 2"),
        (b"{\"t\": 5, \"in\": \"K\xfcche\"}", "the payload is not UTF-8 at byte 18"),
        (b"# {\"t\": 5}{\"t\": 6}", "the payload is a comment, not JSON"),
        (b"/* cut", "the payload is a comment, not JSON"),
        (b"data: {\n  \"list\": [\n    {\"t\": 5}\n  ]\n}", "the payload is not JSON"),
        (b"/*\n{\"t\": 5}\n*/", "the payload is a comment, not JSON"),
        (b"\x03\xfe\x11", "the payload is binary, not text"),
        (
            b"{\n  \"u\": ovf,\n  \"list\": [\n    {\"t\": 5}\n  ]\n}",
            "the payload is not JSON: expected a value at byte 10",
        ),
        (b"{\"list\": [\n{\"t\": 5},\n{\"t\": 6}", "the payload is not JSON: it is cut short"),
        (br#"{"T": 5}"#, "the payload has none of the view's fields, such as $.t"),
        (b"5", "the payload has none of the view's fields, such as $.t"),
    ] {
        for (position, line_end) in [(0, "\n"), (1, "\n"), (1, "\r\n"), (1, "\r"), (2, "\n")] {
            let mut lines = vec![&br#"{"t": 1}"#[..], br#"{"t": 2}"#];
            lines.insert(position, bad);
            let Trial { rows, dead_letters, .. } = trial(&view, lines.join(line_end.as_bytes()));
            let found = [field(&rows, "c"), field(&dead_letters, "error"), field(&dead_letters, "payload")];
            assert_eq!(
                found,
                [json!([1, 2]), json!([error]), json!([BASE64_STANDARD.encode(bad)])],
                "{}",
                bad.escape_ascii()
            );
        }
    }
    for separator in ["", " ", ",", ",\n", "\0"] {
        let body = [r#"{"t":1}"#, r#"{"t":ovf, "u": [{"t":5}, {"t":6}]}"#, r#"{  "t": 2}"#, r#"{"t"#].join(separator);
        assert_eq!(read(&body).0, json!([1, 2]), "{body}");
    }
    assert_eq!(read(b"[{\"t\":1}, {\"t\":\"\xfc\"}, {\"t\":2}]").0, json!([1, 2]));
}

#[test]
fn readings_come_in_many_shapes() {
    for body in [
        r#"[{"t": 1}, {"t": 2}]"#,
        r#"[{"t": 1,},{"t": 2},]"#,
        r#"{"t": 1}{"t": 2}"#,
        r#"{"t": 1}, {"t": 2},"#,
        "[{\"t\": 1}]\n[]\n[{\"t\": 2}]",
        "{\n  \"t\": 1\n}\n{\n  \"t\": 2\n}\n",
        "{\"t\": 1}\0{\"t\": 2}\0\0",
        "\x1e{\"t\": 1}\n\x1e{\"t\": 2}\n",
        "\u{feff}{\"t\": 1}\u{feff}{\"t\": 2}\r\n\u{feff}",
        "{\"u\": nan, \"t\": 1}\n{\"\\ud800\": [-Infinity], \"\\u0074\": 2}",
    ] {
        assert_eq!(read(body), (json!([1, 2]), json!([])), "{body}");
    }
    assert_eq!(read(r#"{"t": null}"#), (json!([null]), json!([])));
    assert_eq!(read(b"\xff\xfe{\0}\0").1, json!(["the payload is UTF-16, not UTF-8"]));
    assert_eq!(read("\r\n").1, json!(["the payload is empty"]));
    for (sent, expected) in [("nan", "NaN"), ("-nan", "NaN"), ("NaN", "NaN"), ("Infinity", "inf"), ("-inf", "-inf")] {
        assert_eq!(value("{json_path: $.t}", "float", &format!("{{\"t\":{sent}}}\0")), Ok(json!(expected)));
    }
}

#[test]
fn only_a_default_keeps_a_record_without_any_field() {
    for (expr, rows) in
        [("{fn: is_null, args: [{json_path: $.u}]}", 0), ("{fn: coalesce, args: [{json_path: $.u}, {lit: 0}]}", 1)]
    {
        let view = view("{json_path: $.t}", "int", &format!("    - {{name: d, expr: {expr}, type: bool}}"));
        assert_eq!(trial(&view, "{}").rows.len(), rows, "{expr}");
    }
}

#[test]
fn a_view_that_expects_an_array_gets_it_whole() {
    let rows = |expr, kind| field(&trial(&view(expr, kind, ""), "[7, 8]").rows, "c");
    assert_eq!(rows("{json_path: '$[1]'}", "int"), json!([8]));
    assert_eq!(rows("{json_path: $}", "string"), json!(["[7,8]"]));
    assert_eq!(rows("{json_path: $}", "int"), json!([7, 8]));
}

#[test]
fn a_plain_payload_reaches_a_column() {
    for (payload, kind, expected) in [
        ("21.50\r\n", "float", json!(21.5)),
        ("+021.5\0", "float", json!(21.5)),
        ("ON", "string", json!("ON")),
        ("off", "bool", json!(false)),
        ("1.10", "string", json!("1.10")),
        ("12e3", "string", json!("12e3")),
        ("1,2 3", "string", json!("1,2 3")),
        ("2026-12-18", "date", json!("2026-12-18")),
    ] {
        for expr in ["{json_path: $}", "{meta: payload}", "{fn: coalesce, args: [{json_path: $.v}, {json_path: $}]}"] {
            assert_eq!(value(expr, kind, payload), Ok(expected.clone()), "{expr}");
        }
    }
    assert_eq!(value("{meta: payload}", "string", "[I] ready"), Ok(json!("[I] ready")));
    assert_eq!(value("{json_path: $.t}", "string", "ON"), Err(json!("the payload is not JSON")));
}

#[test]
fn a_view_unnests_an_array() {
    let more = "    - {name: id, expr: {json_path: $.up.id}, type: string}\n    - {name: i, expr: {meta: index}, type: int}\n  \
                transform: {unnest: $.up.all, where: {fn: ne, args: [{json_path: $.up.id}, {lit: other}]}}";
    let view = view("{item: $.t}", "int", more);
    let body = r#"[{"up": {"id": "a", "all": [{"t": 1}, {"t": "x"}, {}, {"t": 2}]}}, {"up": {"id": "b", "all": []}}]
                  {"up": {"id": "c"}} {"up": {"id": "other"}}"#;
    let Trial { rows, dead_letters, filtered, .. } = trial(&view, body);
    assert_eq!(rows, [json!({"c": 1, "id": "a", "i": 0}), json!({"c": 2, "id": "a", "i": 3})]);
    assert_eq!((field(&dead_letters, "index"), filtered), (json!([1, 2, null]), 2));
    assert_eq!(dead_letters[2]["error"], "the record has no array at $.up.all");

    // Looking up the ID again for each item would use up the view's steps.
    let long = json!({"up": {"all": vec![json!({"t": 1}); 5000], "id": "a"}});
    assert_eq!(trial(&view, long.to_string()).rows.len(), 5000);
}

#[test]
fn a_sample_may_be_compressed_or_stand_for_messages() {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), <_>::default());
    gzip.write_all(b"ON\nOFF\n").expect("is written");
    let sample = sample::read(gzip.finish().expect("ends"), Some("t"), TIME).expect("is read");
    let tried = try_view(&view("{json_path: $}", "bool", "    - {name: d, expr: {lit: null}, type: int}"), &sample);
    assert_eq!(field(&tried.rows, "c"), json!([true, false]));
    assert_eq!(tried.warnings, ["column d is null in every row"]);
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_line_that_is_cut_anywhere_gives_one_dead_letter(cut: prop::sample::Index, is_pretty: bool) {
        let whole = json!({"a": [{"t": 7}, [8, {"t": 9}], "}\"\\"], "b": {"t": -1.5}, "t": 3});
        let whole = if is_pretty { format!("{whole:#}") } else { whole.to_string() };
        let (rows, errors) = read(format!("{{\"t\": 1}}\n{}\n{{\"t\": 2}}\n", &whole[..=cut.index(whole.len() - 1)]));
        prop_assert_eq!((rows, errors.as_array().map(Vec::len)), (json!([1, 2]), Some(1)));
    }
}
