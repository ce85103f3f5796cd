//! `rookery ingest view rebuild`.

use std::time::Duration;

use clap::Args;
use rookery_admin::api::rfc3339;
use rookery_admin::api::view::View as _;
use rookery_base::clock::{Clock as _, SystemClock, UnixMillis};
use rookery_base::units::duration;
use rookery_ingest::log::rebuild::{FAILED, is_running};
use rookery_proto::ingest::{Rebuild, RebuildViewRequest};
use serde_json::Value;

use super::{IngestsClient, Which, warn};
use crate::cli::connect::{Api, call};
use crate::cli::output::{self, Output};
use crate::cli::{Failure, terminal};

const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long a node may be silent during its turn.
const PATIENCE: Duration = Duration::from_secs(30);
const AGAIN: &str = "what was rebuilt stays; run the command again for the rest";
/// What people see of each node's part.
const COLUMNS: &[&str] = &[
    "node",
    "view",
    "version",
    "state",
    "rebuilt_segments",
    "current_segments",
    "missing_segments",
    "rows",
    "dead_letters",
];

#[derive(Debug, Args)]
pub struct RebuildCommand {
    #[command(flatten)]
    which: Which,
    /// The name of the view.
    view: String,
    /// Only what arrived from this time on: 2026-12-18, 2026-12-18T06:00Z, or 7d for a week ago. Default: from the start.
    #[arg(long, visible_alias = "from", value_name = "TIME")]
    since: Option<String>,
    /// Only what arrived before this time. Default: up to now.
    #[arg(long, visible_alias = "to", value_name = "TIME")]
    until: Option<String>,
}

pub fn run(api: &Api, RebuildCommand { which, view, since, until }: &RebuildCommand) -> Result<(), Failure> {
    let [since, until] = [since, until].map(|time| absolute(time.as_deref().unwrap_or_default()));
    let request = RebuildViewRequest { ingest: Some(which.request(view)), since, until };
    let Rebuild { id, nodes, .. } = call!(api, IngestsClient.rebuild_view(request))?;
    let parts = nodes.iter().map(|node| follow(api, which, node, &id)).collect::<Result<Vec<_>, _>>()?;
    let rows: Vec<Value> =
        parts.iter().zip(&nodes).map(|(part, node)| of_node(part.value(), node.as_str().into())).collect();
    output::list(api.output, COLUMNS, &rows);

    let any = |count: fn(&Rebuild) -> u64| parts.iter().any(|part| count(part) > 0);
    if any(|it| it.foreign_segments) {
        warn(["the destination also has segments of another ingest; they were left out"]);
    }
    if any(|it| it.missing_segments) {
        let failure =
            Failure::refused("some segments are missing or damaged in the destination; all others were rebuilt");
        return Err(failure.hint("only an ingest with the output `segments` keeps them"));
    }
    let idle = parts.iter().zip(&nodes).filter(|(it, _)| it.rebuilt_segments + it.current_segments == 0);
    warn(idle.map(|(_, node)| format!("node {node} finds no segment from this span of time in the destination")));
    if !any(|it| it.rebuilt_segments) && any(|it| it.current_segments) {
        warn(["all segments have this version of the view; to convert them again, set it with a higher `version`"]);
    }
    Ok(())
}

/// Shows the last rebuild of each node in a status.
pub fn show_last(nodes: &[Value]) {
    let known = nodes.iter().filter(|node| node["rebuild"].is_object());
    let rows: Vec<Value> = known.map(|node| of_node(node["rebuild"].clone(), node["node"].clone())).collect();
    if !rows.is_empty() {
        output::print("\nLast rebuild:");
        output::list(Output::Table, &[COLUMNS, &["error"]].concat(), &rows);
    }
}

fn of_node(mut rebuild: Value, node: Value) -> Value {
    rebuild["node"] = node;
    rebuild
}

/// A time such as `7d` counts back from now. The server reads any other.
fn absolute(time: &str) -> String {
    let ago = duration(time).ok().filter(|_| time.ends_with(char::is_alphabetic));
    let then = |ago: Duration| UnixMillis(SystemClock.wall().0.saturating_sub(ago.as_millis() as u64));
    ago.map_or_else(|| time.to_owned(), |ago| rfc3339(then(ago)))
}

/// Waits until `node` has done its part of the rebuild `id`.
fn follow(api: &Api, which: &Which, node: &str, id: &str) -> Result<Rebuild, Failure> {
    let (bar, mut heard) = (terminal::progress(&format!("segments at {node}"), Some(0)), SystemClock.now());
    loop {
        let progress = which.describe(api)?.nodes.into_iter().find(|it| it.node == node).and_then(|it| it.progress);
        match progress.map(|it| it.rebuild.filter(|rebuild| rebuild.id == id)) {
            Some(Some(part)) if is_running(&part) => {
                heard = SystemClock.now();
                bar.set_length(part.listed_segments);
                bar.set_position(part.checked_segments);
            }
            Some(Some(part)) if part.state == FAILED => {
                return Err(Failure::refused(format!("the rebuild failed at node {node}: {}", part.error)).hint(AGAIN));
            }
            Some(Some(part)) => return Ok(part),
            Some(None) => {
                return Err(Failure::unknown(format!("node {node} has restarted during the rebuild")).hint(AGAIN));
            }
            None if SystemClock.now().since(heard) > PATIENCE => {
                return Err(Failure::unknown(format!("node {node} does not respond")).hint(AGAIN));
            }
            None => {}
        }
        std::thread::sleep(ASK_EVERY);
    }
}
