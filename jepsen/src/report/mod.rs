//! What a run leaves for people and programs: a verdict, and a page.

mod chart;
pub mod overload;
mod page;
mod plots;
mod summary;

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use rookery_check::Verdict;
use rookery_check::history::{Entry, Node};

pub use self::summary::{Summary, plain};

/// The name of the verdict in a run's folder.
pub const VERDICT: &str = "verdict.json";
const PAGE: &str = "report.html";

/// Writes the verdict and the page, and returns the verdict as text.
pub fn write(entries: &[Entry], verdict: &Verdict, folder: &Path) -> Result<String> {
    let summary = Summary::of(entries, verdict);
    for (name, text) in
        [(VERDICT, serde_json::to_string_pretty(&summary)? + "\n"), (PAGE, page::page(entries, &summary))]
    {
        fs::write(folder.join(name), text).with_context(|| format!("cannot write {name} in {}", folder.display()))?;
    }
    Ok(format!("{summary}report: {}\n", folder.join(PAGE).display()))
}

/// `node 1`, `nodes 1, 3`, or nothing.
pub fn nodes(nodes: &[Node]) -> String {
    let mut sorted = nodes.to_vec();
    sorted.sort_unstable();
    let list = sorted.iter().map(Node::to_string).collect::<Vec<_>>().join(", ");
    match nodes.len() {
        0 => list,
        1 => format!("node {list}"),
        _ => format!("nodes {list}"),
    }
}

/// Text as HTML or SVG shows it.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}
