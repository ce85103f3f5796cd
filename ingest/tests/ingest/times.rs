//! Times in the units and spellings of devices.

use rookery_base::clock::UnixMillis;
use rookery_ingest::sample::{self, try_view};
use rookery_ingest::view::{View, parse_time};
use serde_json::{Value, json};

use crate::formats::TIME;
use crate::views::{definition, value};

/// `keys` are further keys of the column.
fn time(json: &str, keys: &str) -> Result<Value, Value> {
    value("{json_path: $.t}", &format!("timestamp\n      {keys}"), &format!("{{\"t\": {json}}}"))
}

#[test]
fn a_number_is_read_in_its_only_plausible_unit() {
    for (number, expected) in [
        ("1797566307", "03:58:27"),
        ("1797566307.25", "03:58:27.25"),
        ("1797566307.123456", "03:58:27.123456"),
        ("1.797566307e9", "03:58:27"),
        ("1797566307123", "03:58:27.123"),
        ("1797566307123456", "03:58:27.123456"),
        ("1797566307123456789", "03:58:27.123456"),
        ("20261218", "00:00:00"),
        ("202612180358", "03:58:00"),
        ("20261218035827", "03:58:27"),
    ] {
        for json in [number.to_owned(), format!("\"{number}\"")] {
            assert_eq!(time(&json, ""), Ok(json!(format!("2026-12-18 {expected}"))), "{json}");
        }
    }
    // No clock, an uptime, a spreadsheet's day, seconds since 2000, all bits set, no such day, a day with an hour.
    for number in ["0", "-1", "86400000", "46374.5", "850881507", "4294967295", "20261318", "2023111422"] {
        let error = time(number, "").expect_err(number).to_string();
        assert!(error.contains("give the column a `unit`"), "{error}");
    }
}

#[test]
fn a_column_names_its_unit() {
    for (unit, expected) in
        [("s", "00:25:00"), ("ms", "00:00:01.5"), ("us", "00:00:00.0015"), ("ns", "00:00:00.000001")]
    {
        assert_eq!(time("1500", &format!("unit: {unit}")), Ok(json!(format!("1970-01-01 {expected}"))));
    }
    assert_eq!(time("-0.5", "unit: s"), Ok(json!("1969-12-31 23:59:59.5")));
    assert!(time("1797566307123", "unit: s").is_err());
    let or_arrival = "{fn: date, args: [{fn: coalesce, args: [{json_path: $.t}, {meta: timestamp_ms}]}]}";
    for (record, day) in [(r#"{"t": 86400}"#, "1970-01-02"), ("{}", "2023-11-14")] {
        assert_eq!(value(or_arrival, "string\n      unit: s", record), Ok(json!(day)));
    }
}

#[test]
fn texts_have_many_spellings() {
    for text in [
        "2026-12-18t03:58:27z",
        " 2026/12/18   3:58:27. ",
        "2026-12-18 03:58:27.0000009 UTC",
        "2026-12-18 04:58:27 +01:00",
        "2026-12-18 05:28:27+0130",
        "2026-12-17 22:58:27 GMT-5",
        "2026-12-18 04:58:27 Europe/Berlin",
        "20261218T035827",
        "2026-W51-5T04:58:27+01",
        "Fri, 18 Dec 2026 03:58:27 GMT",
    ] {
        assert_eq!(parse_time(text, TIME), Ok(UnixMillis(1_797_566_307_000)), "{text}");
    }
    for text in
        ["", "01/02/2026", "18-12-26", "2026-02-30", "2026-12-18 03:58:27 PM", "2026-12-18 03:58 IST", "infinity"]
    {
        assert!(parse_time(text, TIME).is_err(), "{text}");
    }
}

#[test]
fn a_column_names_the_time_zone_of_local_times() {
    let berlin = "timezone: Europe/Berlin";
    assert_eq!(time("\"2026-07-01T00:30:00\"", berlin), Ok(json!("2026-06-30 22:30:00")));
    assert_eq!(time("\"2026-07-01T00:30:00Z\"", berlin), Ok(json!("2026-07-01 00:30:00")));
    for text in ["2026-07-01", "2026-07-01T00:30:00", "2026-06-30T22:30:00Z"] {
        assert_eq!(value("{json_path: $}", &format!("date\n      {berlin}"), text), Ok(json!("2026-07-01")));
    }

    // When summer time ends, only the arrival tells the two hours apart.
    let view = View::parse(&definition("{json_path: $}", "timestamp", &format!("      {berlin}"))).expect("is valid");
    for (arrival, expected) in [("00:31", Some("00:30:00")), ("01:31", Some("01:30:00")), ("09:00", None)] {
        let arrival = parse_time(&format!("2026-10-25 {arrival}"), TIME).expect("a time");
        let mut trial = try_view(&view, &sample::read(b"2026-10-25T02:30:00".into(), None, arrival).expect("is read"));
        assert_eq!(trial.rows.pop(), expected.map(|time| json!({"c": format!("2026-10-25 {time}")})));
    }
}
