//! Checks a worker's core: the owners of its state have private fields, and its handlers do not call each other in
//! circles.

use std::collections::BTreeMap;

use super::source::code_of;
use super::{File, files, is_test, report};

const CORE: &str = "broker/src/core/";

/// The handlers of a worker's core: the modules that handle events. Each may call only those before it.
const HANDLERS: &[&str] = &[
    "refusals",
    "trace",
    "sample",
    "dropped",
    "watch",
    "consume",
    "feed",
    "slow_subscribers",
    "deliver",
    "credit",
    "retain",
    "handshake",
    "share",
    "sys_topics",
    "buffers",
    "subscribe",
    "end",
    "connack",
    "resume",
    "from_shard",
    "roster",
    "home",
    "parking",
    "connect",
    "ingest",
    "publish",
    "will",
    "events",
    "hook",
    "read",
    "turns",
    "pause",
    "tick",
    "mod",
];

/// The owners of the state, with their files. Only their own methods change their fields.
const OWNERS: &[(&str, &str)] = &[
    ("clients/mod.rs", "Clients"),
    ("clients/client.rs", "Client"),
    ("clients/connection.rs", "Resuming"),
    ("tenants/mod.rs", "Tenants"),
    ("tenants/tenant.rs", "Tenant"),
    ("routes/mod.rs", "Routes"),
    ("gates/mod.rs", "Gates"),
];

/// The lines of all blocks that begin with `start`, without their closing braces.
fn block<'a>(code: &'a str, start: &'a str) -> impl Iterator<Item = &'a str> {
    let mut inside = false;
    code.lines().filter(move |line| {
        inside = (inside || line.starts_with(start)) && !line.starts_with('}');
        inside
    })
}

/// The names of the methods that `line` calls on `self`.
fn calls(line: &str) -> impl Iterator<Item = &str> {
    line.split("self.").skip(1).filter_map(|rest| {
        let end = rest.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_'))?;
        rest[end..].starts_with('(').then_some(&rest[..end])
    })
}

/// The name of the method that begins on `line`.
fn method(line: &str) -> Option<&str> {
    let (before, rest) = line.split_once("fn ")?;
    let own = before.trim().is_empty() || before.trim_start().starts_with("pub");
    rest.split(['(', '<']).next().filter(|_| own)
}

/// Calls from a handler to one that comes later, or that is not in the list.
fn backward(all: &[(&str, String)]) -> Vec<String> {
    let rank = |handler: &str| HANDLERS.iter().position(|known| *known == handler).unwrap_or(usize::MAX);
    let mut defined = BTreeMap::new();
    for (handler, code) in all {
        defined.extend(block(code, "impl Core {").filter_map(method).map(|name| (name, *handler)));
    }
    let mut broken = Vec::new();
    for (handler, code) in all {
        for name in block(code, "impl Core {").flat_map(calls) {
            if let Some(other) = defined.get(name).filter(|other| *other != handler && rank(other) >= rank(handler)) {
                broken.push(format!("{handler} calls {name} of {other}"));
            }
        }
    }
    broken
}

#[test]
fn handlers_do_not_call_each_other_in_circles() {
    let all = files(&[".rs"]);
    let inside = |file: &'_ File| file.path.starts_with(CORE) && !is_test(&file.path);
    let handlers: Vec<(&str, String)> = all
        .iter()
        .filter(|file| inside(file))
        .map(|file| (file.path[CORE.len()..].split(['/', '.']).next().unwrap_or_default(), code_of(&file.text)))
        .collect();
    assert!(HANDLERS.iter().all(|name| handlers.iter().any(|(handler, _)| handler == name)), "a handler is gone");
    report("a handler calls only those before it in tests/tidy/src/worker_core.rs", &backward(&handlers));
}

#[test]
fn owners_have_private_fields() {
    let all = files(&[".rs"]);
    let mut broken = Vec::new();
    for (path, name) in OWNERS {
        let path = format!("{CORE}{path}");
        let file = all.iter().find(|file| file.path == path).unwrap_or_else(|| panic!("{path} is gone"));
        let start = format!("pub struct {name} {{");
        let mut fields = block(&file.text, &start).skip(1).peekable();
        assert!(fields.peek().is_some(), "{path} has no {name}");
        let open = fields.filter(|field| field.trim_start().starts_with("pub "));
        broken.extend(open.map(|field| format!("{path}: {name} {{ {} }}", field.trim())));
    }
    report("only an owner changes its state", &broken);
}

#[test]
fn a_call_back_is_found() {
    let code = |text: &str| format!("impl Core {{\n    {text}\n}}\n");
    let deliver = ("deliver", code("pub(super) fn deliver(&mut self) { self.clients.end(); }"));
    let end = ("end", code("fn end<T>(&mut self) { self.deliver(); }"));
    assert_eq!(backward(&[deliver, end.clone()]), [""; 0]);
    let deliver = ("deliver", code("fn deliver(&mut self) { self.end(1) }"));
    assert_eq!(backward(&[deliver, end]), ["deliver calls end of end"]);
}
