use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;

use proptest::proptest;
use rookery_admin::api::view::Json;
use rookery_ingest::yaml::{self, Rules};
use serde_json::{Value, json};

use super::emit::document;
use super::file::parse;
use super::values::scalar;
use super::write::save;
use crate::cli::output::Output;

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
        ("push: [{name: p, filter: a, url: 'postgres://u:s3cret@h/d'}]", "remove the password from the URL"),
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

#[test]
fn a_referenced_url_may_have_a_password() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "postgres://u:s3cret@h/d").unwrap();
    let read = settings(&format!("push: [{{name: p, filter: a, url: {{file: '{}'}}}}]", file.path().display()));
    assert_eq!(read.unwrap()["url"], "postgres://u:s3cret@h/d");
}

#[test]
fn an_export_replaces_its_files_only_once_both_are_written() {
    let folder = tempfile::tempdir().unwrap();
    let [file, link, secrets, impossible] =
        ["file", "link", "secrets", "absent/file"].map(|name| folder.path().join(name));
    for path in [&file, &secrets] {
        fs::write(path, "old").unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o640)).unwrap();
    }
    symlink(&file, &link).unwrap();
    assert!(save(&[], Output::Table, Some(&impossible), Some(&secrets)).is_err());
    assert_eq!(fs::read_to_string(&secrets).unwrap(), "old");

    let reader = fs::File::open(&file).unwrap();
    assert!(save(&[], Output::Table, Some(&link), Some(&secrets)).is_ok());
    assert_eq!(std::io::read_to_string(reader).unwrap(), "old");
    for (path, mode) in [(&file, 0o640), (&secrets, 0o600)] {
        assert_ne!(fs::read_to_string(path).unwrap(), "old");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, mode);
    }
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 3);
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
