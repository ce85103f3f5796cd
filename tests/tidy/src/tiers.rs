//! Finds tests that Cargo would not build. `scripts/test` checks that each one that is built has a tier.

use super::{files, report, root};

/// The sources of the targets with `test = false`.
const UNTESTED: &[&str] = &["src/main.rs", "fuzz/src/main.rs", "proto/src/", "tests/deps/"];

#[test]
fn targets_that_are_not_tested_have_no_tests() {
    let mut broken = Vec::new();
    for file in files(&[".rs"]) {
        if UNTESTED.iter().any(|path| file.path.starts_with(path)) && file.text.contains("test]") {
            broken.push(file.path);
        }
    }
    report("these tests would not run: remove `test = false` from their target", &broken);
}

#[test]
fn comments_have_no_doctests() {
    let mut broken = Vec::new();
    for file in files(&[".rs"]) {
        let comments = file.text.lines().filter_map(|line| line.trim().strip_prefix("//")?.strip_prefix(['/', '!']));
        let mut languages = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
        if languages.any(|language| !["text", "sh", "toml", "json"].contains(&language)) {
            broken.push(file.path);
        }
    }
    report("doctests are off: write a unit test, or mark the block as `text`", &broken);
}

#[test]
fn the_root_manifest_lists_its_integration_tests() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).expect("the manifest is readable");
    let mut broken = Vec::new();
    for file in files(&[".rs"]) {
        let is_target = matches!(Vec::from_iter(file.path.split('/'))[..], ["tests", _] | ["tests", _, "main.rs"]);
        let is_crate = root().join(&file.path).with_file_name("Cargo.toml").exists();
        if is_target && !is_crate && !manifest.contains(&file.path) {
            broken.push(file.path);
        }
    }
    report("these need a [[test]] in Cargo.toml", &broken);
}
