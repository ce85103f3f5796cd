//! Checks that the manual explains every metric, and that the manual, the alerts and the dashboard name only existing
//! metrics.

use std::collections::BTreeSet;

use super::{files, is_test, report};

const PAGE: &str = "docs/operations/metrics.md";
/// The source files that name metrics.
const SOURCES: &[&str] =
    &["server/admin/", "server/delivery/", "server/hubs/", "server/node/", "server/telemetry/", "ingest/src/status.rs"];

/// The words of `text` that begin with `rookery_`, except incomplete ones such as `rookery_listener_*`.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    words.filter(|word| word.starts_with("rookery_") && !word.ends_with('_')).collect()
}

/// The names in quotation marks. In source code, these are metrics and not crates.
fn quoted(text: &str) -> BTreeSet<&str> {
    text.split('"').filter(|part| names(part).contains(part)).collect()
}

#[test]
fn each_metric_is_explained_and_no_other_is_named() {
    let all = files(&[".rs", ".md", ".yml", ".json"]);
    let source = |path: &str| path.ends_with(".rs") && !is_test(path) && SOURCES.iter().any(|at| path.starts_with(at));
    let metrics: BTreeSet<&str> = all.iter().filter(|f| source(&f.path)).flat_map(|f| quoted(&f.text)).collect();
    assert!(metrics.len() > 40, "the metrics are made elsewhere now: {metrics:?}");

    let names_metrics = |path: &str| path.starts_with("deploy/monitoring/") || path.starts_with("docs/operations/");
    let mut broken = Vec::new();
    for file in all.iter().filter(|f| names_metrics(&f.path)) {
        let unknown = names(&file.text).into_iter().filter(|name| {
            // Modules, in examples of log.level and of log lines.
            !metrics.contains(name) && !["rookery_cluster", "rookery_net", "rookery_raft"].contains(name)
        });
        broken.extend(unknown.map(|name| format!("{}: no metric is called {name}", file.path)));
    }
    let page = all.iter().find(|file| file.path == PAGE).map(|file| names(&file.text)).unwrap_or_default();
    broken.extend(metrics.difference(&page).map(|name| format!("{PAGE}: {name} is missing")));
    report("the manual, the alerts and the board name the metrics that there are", &broken);
}
