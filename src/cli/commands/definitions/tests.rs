use std::path::Path;

use proptest::proptest;
use rookery_admin::api::view::Json;
use rookery_ingest::yaml::{self, Rules};
use serde_json::{Value, json};

use super::emit::document;
use super::file::parse;
use super::values::scalar;

/// The settings of the last resource, in a file whose line 5 belongs to a broker.
fn settings(line: &str) -> Result<Value, String> {
    let text = format!("namespaces:\n- name: n\n  brokers:\n  - name: b\n    {line}\n");
    let entries = parse(&text, Path::new("")).map_err(|errors| errors[0].to_string())?;
    Ok(entries.last().unwrap().definition.settings.parse().unwrap())
}

#[test]
fn the_setting_decides_the_type_of_a_value() {
    for (line, read) in [
        ("description: 007", json!({"description": "007"})),
        ("description: no", json!({"description": "no"})),
        ("expiration: 1d", json!({"expiration": 86_400})),
        ("limits: {retain: false, packet_bytes: 64KiB}", json!({"limits": {"retain": "off", "packet_bytes": "64KiB"}})),
        ("links: [{name: l, mqtt_version: 5.0, paused: Yes}]", json!({"mqtt_version": "5.0", "paused": true})),
        ("ingests: [{name: i, seal_age_ms: 500}]", json!({"seal_age_ms": 500})),
        (
            "ingests: [{name: i, seal_age_ms: 2m, seal_bytes: 1MB}]",
            json!({"seal_age_ms": 120_000, "seal_bytes": 1 << 20}),
        ),
        ("access: {user_topics: {}}", json!({"user_topics": {}})),
    ] {
        assert_eq!(settings(line), Ok(read), "{line}");
    }
}

#[test]
fn an_error_has_its_line_and_no_secret() {
    for (line, cause) in [
        ("descripton: x", "unknown key"),
        ("description: #1", "needs quotes"),
        ("limits: {max_qos: 3}", "from 0 to 2"),
        ("queues: [{name: q}]", "`filter` is missing"),
        ("queues: [{name: q, filter: a, partitions: 1.000}]", "a whole number"),
        ("access: {user_topics: }", "expected keys"),
        ("users: [{name: u, password: s3cret}]", "must be a reference"),
        ("users: [{name: u, password: {env: ROOKERY_TEST_UNSET}}]", "is not set"),
        ("users: [{name: u, password: {file: /dev/null}}]", "is empty"),
    ] {
        let error = settings(line).unwrap_err();
        assert!(error.starts_with("line 5: ") && error.contains(cause) && !error.contains("s3cret"), "{line}: {error}");
    }
}

#[test]
fn the_schema_has_the_fields_of_the_routes() {
    let schema = super::schema::of_file();
    let item =
        |path: &[&str]| path.iter().fold(&schema, |parent, section| &parent["properties"][*section]["items"]).clone();
    let queue = item(&["namespaces", "brokers", "queues"]);
    assert_eq!(queue["required"], json!(["filter", "name"]));
    assert_eq!(queue["additionalProperties"], false);
    assert_eq!(queue["properties"]["when_full"]["default"], "broker");
    for form in item(&["namespaces", "brokers", "users"])["properties"]["password"]["anyOf"].as_array().unwrap() {
        assert!(schema.pointer(&form["$ref"].as_str().unwrap()[1..]).is_some(), "{form}");
    }
}

proptest! {
    #[test]
    fn any_text_is_read_as_it_was_written(text in "[a :#\n-]{0,8}|[ -~\n\r\t]{0,12}|(?s:.{0,8})|null|~") {
        let value = Json::Value(text.clone().into());
        let members = vec![(text.clone(), value.clone()), ("a longer key than any".into(), Json::List(vec![value]))];
        let written = document(&[("all".into(), Json::List(vec![Json::Object(members)]))]);
        let root = yaml::read(&written, Rules { subject: "text", max_key_bytes: 512 }).unwrap();
        let read = &root.need("all").unwrap().items().unwrap()[0];
        assert_eq!(scalar(read.need(&text).unwrap()), Ok(&*text), "{written}");
        assert_eq!(scalar(&read.need("a longer key than any").unwrap().items().unwrap()[0]), Ok(&*text), "{written}");
    }
}
