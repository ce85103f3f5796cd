//! Checks the boundaries inside crates. The compiler checks those between crates.

use super::source::{code_of, paths};
use super::{files, is_in, is_test, report};

/// A module, and the crates or modules that it must not name.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("broker/src/mqtt", &["core", "worker"]),
    ("broker/src/mqtt/codec", &["session"]),
    ("broker/src/core", &["worker", "mailbox", "services"]),
    ("broker/src/core/routes", &["clients", "tenants"]),
    ("broker/src/core/tenants", &["clients", "routes"]),
    ("broker/src/core/clients", &["routes"]),
    ("server/admin/src/api", &["resources"]),
    ("server/edge/src/listeners", &["rookery_metadata"]),
];

/// A library, and the only modules that may use it.
const CONFINED: &[(&str, &[&str])] = &[
    ("openraft", &["cluster/raft"]),
    ("sled", &["cluster/storage/src/log"]),
    // Every request of a node must pass the address checks in `outbound`.
    ("reqwest", &["server/edge/src/outbound", "src", "jepsen"]),
];

fn is_allowed(file: &str, name: &str) -> bool {
    let forbidden = FORBIDDEN.iter().any(|(module, names)| is_in(file, module) && names.contains(&name));
    let confined =
        CONFINED.iter().any(|(library, users)| *library == name && !users.iter().any(|module| is_in(file, module)));
    !forbidden && !confined && name != "testing"
}

#[test]
fn modules_keep_their_boundaries() {
    let mut broken = Vec::new();
    for file in files(&[".rs"]).iter().filter(|file| !is_test(&file.path)) {
        for named in paths(&code_of(&file.text)) {
            if !named.path.iter().all(|name| is_allowed(&file.path, name)) {
                broken.push(format!("{}:{}: {}", file.path, named.line, named.path.join("::")));
            }
        }
    }
    report("these imports cross a boundary that is listed in imports.rs", &broken);
}

#[test]
fn planted_faults_are_found() {
    assert!(is_allowed("cluster/storage/src/log/sled_log.rs", "sled"));
    assert!(!is_allowed("cluster/storage/src/retained/mod.rs", "sled"));
    assert!(!is_allowed("broker/src/mqtt/session/mod.rs", "core"));
}
