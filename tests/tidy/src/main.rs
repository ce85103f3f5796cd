//! Checks the rules of the source tree that the compiler cannot check.

use std::fs;
use std::path::{Path, PathBuf};

mod crates;
mod imports;
mod links;
mod metrics;
mod purity;
mod source;
mod tiers;
mod worker_core;

/// A file of the tree: its path from the root, with `/`, and its text.
struct File {
    path: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in tests/tidy").to_owned()
}

/// Folders whose files do not belong to the project.
const SKIPPED: &[&str] = &["target", "node_modules", "rookery-data", "generated"];

fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display())) {
        let path = entry.expect("a folder's entry is readable").path();
        let name = path.file_name().expect("an entry has a name").to_string_lossy().into_owned();
        let hidden = name.starts_with('.') && name != ".ci";
        if path.is_dir() && !hidden && !SKIPPED.contains(&name.as_str()) {
            walk(&path, found);
        } else if path.is_file() {
            found.push(path);
        }
    }
}

/// Every file of the tree whose name ends with one of `endings`.
fn files(endings: &[&str]) -> Vec<File> {
    let mut found = Vec::new();
    walk(&root(), &mut found);
    found.sort();
    found
        .into_iter()
        .filter(|path| endings.iter().any(|e| path.to_string_lossy().ends_with(e)))
        .filter_map(|path| {
            let text = fs::read_to_string(&path).ok()?;
            let path = path.strip_prefix(root()).expect("walked from the root").to_string_lossy().replace('\\', "/");
            Some(File { path, text })
        })
        .collect()
}

/// Whether a file is only for tests or benchmarks.
fn is_test(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    path.split('/').any(|part| part == "tests" || part == "benches" || part == "examples" || part == "fuzz")
        || name.starts_with("tests")
        || name == "testing.rs"
        || name == "suite.rs"
}

/// Whether the file `path` is the module `module` or a part of it.
fn is_in(path: &str, module: &str) -> bool {
    Path::new(path.trim_end_matches(".rs")).starts_with(module)
}

fn report(rule: &str, broken: &[String]) {
    assert!(broken.is_empty(), "{rule}\n  {}\n", broken.join("\n  "));
}

#[test]
fn modules_say_what_they_are() {
    let silent = |file: &&File| !is_test(&file.path) && !file.text.starts_with("//!");
    let broken: Vec<String> =
        files(&[".rs"]).iter().filter(silent).map(|f| format!("{}:1: no `//!` header", f.path)).collect();
    report("every module begins with a line that says what it is", &broken);
}

#[test]
fn nothing_is_left_for_later_without_an_issue() {
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X:")];
    let mut broken = Vec::new();
    for file in files(&[".rs", ".md", ".toml", ".proto", ".sh", "scripts/test", ".ci/run"]) {
        for (number, line) in file.text.lines().enumerate() {
            if marks.iter().any(|mark| line.contains(mark)) && !line.contains("issue #") {
                broken.push(format!("{}:{}: {}", file.path, number + 1, line.trim()));
            }
        }
    }
    report("such a mark must name an issue", &broken);
}

#[test]
fn no_path_of_one_machine() {
    let endings = [
        ".rs",
        ".md",
        ".toml",
        ".proto",
        ".js",
        ".cjs",
        ".py",
        ".json",
        ".service",
        "scripts/test",
        ".ci/run",
        "justfile",
    ];
    let places = [concat!("/wo", "rk/"), concat!("/tmp/", "wt"), concat!("/ro", "ot/"), concat!("/ho", "me/")];
    let mut broken = Vec::new();
    for file in files(&endings) {
        for (number, line) in file.text.lines().enumerate() {
            if places.iter().any(|place| line.contains(place)) {
                broken.push(format!("{}:{}: {}", file.path, number + 1, line.trim()));
            }
        }
    }
    report("no file names a folder of the machine that it was written on", &broken);
}
