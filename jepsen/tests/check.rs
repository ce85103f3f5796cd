//! `chaos check` judges a stored history, and its exit code is the outcome.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

/// A run in which a session gets five of its messages, and perhaps loses a sixth one under `fault`.
fn history(fault: &str, loses: bool) -> String {
    let mut events = vec![
        json!({"event": "begin", "command": "run", "program": "", "promises": ["P5"], "skipped": [], "memory_mib": 1}),
        json!({"event": "connect", "conn": 1, "client": "c", "node": 1, "clean": false, "persistent": true, "keep_alive": 1}),
        json!({"event": "connack", "conn": 1, "code": 0, "session_present": false}),
        json!({"event": "suback", "conn": 1, "filter": "t", "code": 1}),
        json!({"event": "fault", "fault": 1, "kind": fault, "nodes": [], "effect": "none", "detail": ""}),
    ];
    for message in 1..=5 + u64::from(loses) {
        let message = |event| {
            json!({"event": event, "conn": 1, "message": message, "topic": "t", "qos": 1, "code": 0,
                   "retain": false, "dup": false, "retained": false, "hooked": false})
        };
        events.extend(["publish", "puback", "receive"].map(message));
    }
    events.truncate(events.len() - usize::from(loses));
    events.push(json!({"event": "drained"}));
    let line = |(at, mut event): (usize, Value)| {
        event["at"] = at.into();
        format!("{event}\n")
    };
    events.into_iter().enumerate().map(line).collect()
}

/// The exit code, and the outcome in the verdict.
fn check(history: &str, options: &[&str]) -> (Option<i32>, Value) {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("history.jsonl"), history).expect("writes");
    let ended = Command::new(env!("CARGO_BIN_EXE_chaos")).arg("check").arg(folder.path()).args(options).output();
    let verdict = fs::read(folder.path().join("verdict.json")).ok();
    assert_eq!(verdict.is_some(), folder.path().join("report.html").exists());
    let verdict: Value = verdict.map_or(Value::Null, |verdict| serde_json::from_slice(&verdict).expect("JSON"));
    (ended.expect("runs").status.code(), verdict["outcome"].clone())
}

#[test]
fn each_outcome_has_its_exit_code() {
    let good = history("clock", false);
    assert_eq!(check(&good, &[]), (Some(0), json!("ok")));
    assert_eq!(check(&history("clock", true), &[]), (Some(1), json!("failed")));
    assert_eq!(check("{}\n", &[]), (Some(2), Value::Null));
    assert_eq!(check(&good[..good.len() - 5], &[]), (Some(3), json!("unknown")));
    let broken = good + r#"{"at": 99, "event": "harness_failed", "error": "no room"}"#;
    assert_eq!(check(&broken, &[]), (Some(4), json!("harness_failure")));
}

#[test]
fn an_upgrade_excuses_no_violation() {
    assert_eq!(check(&history("upgrade", true), &[]).0, Some(1));
    assert_eq!(check(&history("upgrade", true), &["--strict"]).0, Some(1));
}
