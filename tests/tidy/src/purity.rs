//! Checks that pure modules use no socket, file, thread, lock, channel or clock.

use super::source::{code_of, paths};
use super::{files, is_in, is_test, report};

/// The pure modules: folders, or files without `.rs`.
const PURE: &[&str] = &[
    "base/src/backoff",
    "base/src/conditions",
    "base/src/distance",
    "base/src/ids",
    "base/src/level",
    "base/src/limits",
    "base/src/plain",
    "base/src/quota/fair",
    "base/src/quota/holdings",
    "base/src/quota/impatience",
    "base/src/quota/ledger",
    "base/src/quota/round_robin",
    "base/src/quota/window",
    "base/src/rate",
    "base/src/slots",
    "base/src/shrink",
    "base/src/small_map",
    "base/src/text",
    "base/src/topics",
    "base/src/units",
    "broker/src/core",
    "broker/src/migrate",
    "broker/src/mqtt",
    "broker/src/rare",
    "cluster/metadata/src",
    "server/node/src/node/load/flood",
    "server/node/src/node/usage/meter",
    "cluster/net/src/book",
    "cluster/net/src/membership",
    "cluster/net/src/ways",
    "cluster/raft/src/log_sizes",
    "cluster/raft/src/net/window",
    "cluster/raft/src/pulse",
    "cluster/shard/src",
    "cluster/src/claims/protocol",
    "cluster/src/commit_limits",
    "cluster/src/feeds/appends",
    "cluster/src/feeds/expected",
    "cluster/src/feeds/following",
    "cluster/src/feeds/journal",
    "cluster/src/feeds/pressure",
    "cluster/src/feeds/disks",
    "cluster/src/feeds/readers",
    "cluster/src/feeds/usage",
    "cluster/src/feeds/wire",
    "cluster/src/forward/inbox",
    "cluster/src/forward/outbox",
    "cluster/src/interest",
    "cluster/src/leases/holder",
    "cluster/src/leases/quarantine",
    "cluster/src/leases/table",
    "cluster/src/placement/plan",
    "cluster/storage/src/messages/changes",
    "cluster/storage/src/messages/file",
    "cluster/storage/src/messages/keys",
    "cluster/storage/src/messages/recent",
    "cluster/storage/src/messages/rewrite",
    "cluster/storage/src/retained",
    "ingest/src",
    "jepsen/check/src",
    "jwt/src",
    "server/admin/src/fuzz",
    "server/admin/src/resources/traffic/history",
    "server/delivery/src/dead_letter",
    "server/delivery/src/hooks/batch",
    "server/delivery/src/hooks/queue",
    "server/delivery/src/links/addresses",
    "server/delivery/src/links/conflicts",
    "server/delivery/src/links/cover",
    "server/delivery/src/links/lag",
    "server/delivery/src/links/lookups",
    "server/delivery/src/links/own_values",
    "server/delivery/src/links/repeats",
    "server/delivery/src/links/restarts",
    "server/delivery/src/links/retained",
    "server/delivery/src/links/splice",
    "server/delivery/src/links/subscriptions",
    "server/delivery/src/links/topics",
    "server/delivery/src/links/trial",
    "server/delivery/src/push/backlog",
    "server/delivery/src/push/encode",
    "server/delivery/src/push/lanes",
    "server/delivery/src/push/message",
    "server/edge/src/listeners/hello_queue",
    "server/edge/src/local/placement",
    "server/hubs/src/fields",
    "server/hubs/src/properties",
    "server/hubs/src/session",
    "server/node/src/backups/schedule",
    "server/sinks/src/kafka/pending",
    "server/sinks/src/kafka/records",
    "server/sinks/src/kafka/responses",
    "server/sinks/src/kafka/scram",
    "server/sinks/src/kafka/settings",
    "server/sinks/src/postgres/failure",
    "server/sinks/src/postgres/rows",
    "server/sinks/src/postgres/table",
    "server/sinks/src/postgres/url",
    "webpubsub/src",
];

/// The parts of those folders that do I/O.
const DRIVERS: &[&str] =
    &["cluster/metadata/src/handle", "cluster/storage/src/retained/store", "ingest/src/log", "ingest/src/store"];

/// Paths that no pure module may use.
const IMPURE_PATHS: &[&str] = &[
    "crossbeam",
    "parking_lot",
    "rustix",
    "socket2",
    "std::collections::hash_map::RandomState",
    "std::env",
    "std::fs",
    "std::hash::RandomState",
    "std::net",
    "std::process",
    "std::sync::Condvar",
    "std::sync::Mutex",
    "std::sync::RwLock",
    "std::sync::mpsc",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
    "tokio",
];

/// Exceptions that contain only data.
const PLAIN_DATA: &[&str] = &["std::net::IpAddr", "std::net::Ipv", "std::net::SocketAddr"];

/// Words that no pure module may contain.
const IMPURE_WORDS: &[&str] =
    &[".await", "Instant::now", "SharedClock", "SharedConsensus", "SharedRng", "SystemTime::now", "async"];

#[test]
fn pure_modules_touch_nothing() {
    let sources = files(&[".rs"]);
    let mut broken = Vec::new();
    for module in PURE.iter().chain(DRIVERS) {
        if !sources.iter().any(|file| is_in(&file.path, module)) {
            broken.push(format!("{module} is listed in purity.rs, but does not exist"));
        }
    }
    for file in sources.iter().filter(|file| !is_test(&file.path)) {
        let is_among = |modules: &[&str]| modules.iter().any(|module| is_in(&file.path, module));
        if is_among(PURE) && !is_among(DRIVERS) {
            impurities(&file.path, &file.text, &mut broken);
        }
    }
    report("a pure module takes inputs and returns outputs", &broken);
}

fn impurities(path: &str, text: &str, broken: &mut Vec<String>) {
    let code = code_of(text);
    for named in paths(&code) {
        let full = named.path.join("::");
        let impure = IMPURE_PATHS.iter().any(|p| full == *p || full.starts_with(&format!("{p}::")));
        if impure && !PLAIN_DATA.iter().any(|p| full.starts_with(p)) {
            broken.push(format!("{path}:{}: {full} in a pure module", named.line));
        }
    }
    for (number, line) in code.lines().enumerate() {
        for word in IMPURE_WORDS.iter().filter(|word| says(line, word)) {
            broken.push(format!("{path}:{}: `{word}` in a pure module", number + 1));
        }
        if random_hasher(line) {
            broken.push(format!("{path}:{}: a hash map with a random order in a pure module", number + 1));
        }
    }
}

/// Whether `line` contains `word` as a whole word.
fn says(line: &str, word: &str) -> bool {
    let letter = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let before = word.starts_with(letter) && line[..at].ends_with(letter);
        !before && !line[at + word.len()..].starts_with(letter)
    })
}

/// Whether the line has a hash map or set with the default hasher, whose order is random.
fn random_hasher(line: &str) -> bool {
    [("HashMap", 3), ("HashSet", 2)].iter().any(|(name, wanted)| {
        line.match_indices(name).any(|(at, _)| {
            let rest = &line[at + name.len()..];
            rest.starts_with("::new(")
                || rest.starts_with("::with_capacity(")
                || arguments(rest).is_some_and(|n| n < *wanted)
        })
    })
}

/// The number of generic arguments at the start of `rest`.
fn arguments(rest: &str) -> Option<usize> {
    let rest = rest.strip_prefix('<')?;
    let (mut depth, mut count) = (0, 1);
    for c in rest.chars() {
        match c {
            '<' | '(' | '[' => depth += 1,
            '>' if depth == 0 => return Some(count),
            '>' | ')' | ']' => depth -= 1,
            ',' if depth == 0 => count += 1,
            _ => {}
        }
    }
    None
}

#[test]
fn planted_faults_are_found() {
    let mut broken = Vec::new();
    let text = "use std::time::{Duration, Instant};\nuse std::net::SocketAddr;\nasync fn f() {}\nlet m: HashMap<u8, (u8, u8)>;\n";
    impurities("x.rs", text, &mut broken);
    let lines: Vec<&str> = broken.iter().map(|b| b.split(": ").next().unwrap()).collect();
    assert_eq!(lines, ["x.rs:1", "x.rs:3", "x.rs:4"]);
}
