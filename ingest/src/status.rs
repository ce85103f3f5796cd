//! The figures of an ingest: one table for its status and for the metrics. PURE.

pub use rookery_proto::ingest::{Progress, RebuildOrder};
use serde_json::{Map, Value, json};

use crate::file_sizes;
use crate::users::Users;

/// A number in [`Progress`].
pub struct Figure {
    /// Its name in the status.
    pub name: &'static str,
    /// The name of its metric. That of a counter ends with `_total`.
    pub metric: &'static str,
    /// What it counts.
    pub help: &'static str,
    /// Reads it.
    pub of: fn(&Progress) -> u64,
}

macro_rules! figures {
    ($($name:ident, $metric:literal, $help:literal;)*) => {
        &[$(Figure { name: stringify!($name), metric: $metric, help: $help, of: |progress| progress.$name }),*]
    };
}

/// The figures that add up over nodes.
pub const FIGURES: &[Figure] = figures! {
    accepted_frames, "rookery_ingest_accepted_frames_total", "Frames that were written to the log.";
    accepted_bytes, "rookery_ingest_accepted_bytes_total", "Bytes of the frames that were written to the log.";
    refused_requests, "rookery_ingest_refused_requests_total", "HTTP requests refused because the log was full.";
    sealed_bytes, "rookery_ingest_sealed_bytes_total", "Bytes of the segments that were sealed.";
    delivered_segments, "rookery_ingest_delivered_segments_total", "Segments that got their commit marker.";
    delivered_bytes, "rookery_ingest_delivered_bytes_total", "Bytes of the objects that commit markers list.";
    view_rows, "rookery_ingest_view_rows_total", "Rows that views made.";
    view_files, "rookery_ingest_view_files_total", "Files that views made.";
    dead_letters, "rookery_ingest_dead_letters_total", "Records that a view could not convert.";
    delivery_errors, "rookery_ingest_delivery_errors_total", "Deliveries that failed and were retried.";
    log_errors, "rookery_ingest_log_errors_total", "Writes to the log or its copy that failed, and damaged segments.";
    backlog_bytes, "rookery_ingest_backlog_bytes", "Bytes of accepted frames that have no commit marker yet.";
    copied_bytes, "rookery_ingest_copied_bytes", "Bytes of other nodes' segments that this node stores.";
};

/// The status of an ingest: the sums, and each node by its name. `None`: the node did not answer.
pub fn status(name: &str, nodes: &[(String, Option<Progress>)]) -> Value {
    let all: Vec<_> = nodes.iter().map(|(_, progress)| progress.as_ref()).collect();
    let of_node = |(node, progress): &(String, Option<Progress>)| {
        let mut figures = sums(&[progress.as_ref()]);
        figures.insert("node".into(), json!(node));
        Value::Object(figures)
    };
    let mut status = sums(&all);
    status.insert("name".into(), json!(name));
    status.insert("users".into(), users(&all));
    status.insert("nodes".into(), nodes.iter().map(of_node).collect());
    status.into()
}

fn users(nodes: &[Option<&Progress>]) -> Value {
    let mut users = Users::default();
    for it in nodes.iter().flatten().flat_map(|progress| &progress.users) {
        users.add(&it.user, it.frames, it.bytes);
    }
    let all = users.list().into_iter();
    all.map(|it| json!({"user": it.user, "accepted_frames": it.frames, "accepted_bytes": it.bytes})).collect()
}

fn sums(nodes: &[Option<&Progress>]) -> Map<String, Value> {
    let known = || nodes.iter().flatten().copied();
    let sum = |of: fn(&Progress) -> u64| known().map(of).sum::<u64>();
    let (rows, dead) = (sum(|it| it.view_rows), sum(|it| it.dead_letters));
    let error = known().map(|it| &it.error).find(|error| !error.is_empty());
    let state = match error {
        _ if known().any(|it| it.full) => "full",
        Some(_) => "retrying",
        None if nodes.contains(&None) => "unknown",
        None => "running",
    };
    let files = || known().flat_map(|it| &it.files);
    let others = [
        ("state", json!(state)),
        ("lag_ms", json!(known().map(|it| it.lag_ms).max().unwrap_or(0))),
        ("dlq_rate", json!(dead as f64 / (rows + dead).max(1) as f64)),
        ("median_file_bytes", json!(file_sizes::count_and_median(files()).1)),
        ("warnings", json!(file_sizes::warnings(files()))),
        ("error", json!(error)),
    ];
    let figures = FIGURES.iter().map(|figure| (figure.name, json!(sum(figure.of))));
    figures.chain(others).map(|(name, value)| (name.to_owned(), value)).collect()
}
