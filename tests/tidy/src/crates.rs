//! Checks the manifests of the workspace.

use std::fs;
use std::path::Path;

use super::{files, report, root};

/// A crate, and dependencies that it must not get although they would form no cycle.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("broker", &["rookery-cluster", "rookery-metadata", "rookery-net", "rookery-proto", "tonic", "mqttbytes"]),
    ("cluster", &["rookery-broker", "rookery-raft"]),
    ("cluster/storage", &["rookery-net", "tonic"]),
];

/// Crates that must stay independent of the server's code, and the crates of the workspace that each may use.
const INDEPENDENT: &[(&str, &[&str])] = &[
    ("jepsen", &["rookery-check", "rookery-proto"]),
    ("jepsen/check", &[]),
    ("jwt", &[]),
    ("proto", &[]),
    ("webpubsub", &["rookery-jwt"]),
];

fn manifest(folder: &str) -> String {
    fs::read_to_string(root().join(folder).join("Cargo.toml")).expect("a manifest is readable")
}

/// The keys of one table in a manifest.
fn keys<'a>(manifest: &'a str, table: &str) -> Vec<&'a str> {
    let lines = manifest.lines().skip_while(|line| *line != table).skip(1).take_while(|line| !line.starts_with('['));
    lines.filter_map(|line| line.split(['.', ' ', '#']).next()).filter(|key| !key.is_empty()).collect()
}

/// The folders of all crates of the workspace. That of the root crate is empty.
fn members() -> Vec<String> {
    let manifests = files(&["Cargo.toml"]).into_iter().filter(|file| file.text.contains("edition.workspace"));
    manifests.map(|file| file.path.trim_end_matches("Cargo.toml").trim_end_matches('/').to_owned()).collect()
}

#[test]
fn crates_keep_their_boundaries() {
    let mut broken = Vec::new();
    for folder in members() {
        for name in keys(&manifest(&folder), "[dependencies]") {
            let forbidden = FORBIDDEN.iter().any(|(of, names)| *of == folder && names.contains(&name));
            let unlisted = INDEPENDENT.iter().any(|(of, names)| *of == folder && !names.contains(&name));
            if forbidden || (unlisted && name.starts_with("rookery")) {
                broken.push(format!("{folder} depends on {name}"));
            }
        }
    }
    report("these dependencies cross a boundary that is listed in crates.rs", &broken);
}

#[test]
fn cargo_test_covers_every_crate() {
    let workspace = manifest("");
    let (_, rest) = workspace.split_once("default-members = [").expect("there are default members");
    let (listed, _) = rest.split_once(']').expect("the list ends");
    let mut missing = members();
    missing.retain(|folder| !folder.is_empty() && !listed.contains(&format!("{folder:?}")));
    report("each crate must be in default-members", &missing);
}

#[test]
fn all_commands_choose_the_same_features() {
    let mut broken = Vec::new();
    let unifier = manifest("tests/deps");
    for name in keys(&manifest(""), "[workspace.dependencies]") {
        if !name.starts_with("rookery") && !keys(&unifier, "[dependencies]").contains(&name) {
            broken.push(format!("tests/deps must depend on {name}"));
        }
    }
    for folder in members().iter().filter(|folder| *folder != "tests/deps") {
        let text = manifest(folder);
        let dev_dependencies = keys(&text, "[dev-dependencies]");
        let all = [keys(&text, "[dependencies]"), dev_dependencies.clone()].concat();
        if !all.is_empty() && !dev_dependencies.contains(&"rookery-deps") {
            broken.push(format!("./{folder} must have the dev-dependency rookery-deps"));
        }
        for name in all.iter().filter(|name| !text.contains(&format!("\n{name}.workspace = true"))) {
            broken.push(format!("./{folder} must take {name} and its features from the workspace"));
        }
    }
    report("dependencies would be compiled more than once; see tests/deps/lib.rs", &broken);
}

#[test]
fn the_container_image_is_built_from_every_crate() {
    let recipe = fs::read_to_string(root().join("Containerfile")).expect("it is readable");
    let copied: Vec<&str> = recipe.lines().filter_map(|line| line.strip_prefix("COPY ")?.split(' ').next()).collect();
    let mut missing = members();
    missing.retain(|folder| !copied.iter().any(|path| Path::new(folder).join("Cargo.toml").starts_with(path)));
    report("the Containerfile must copy each crate of the workspace", &missing);
}
