//! Administration by command line, gRPC and REST.

mod definitions;
mod grpc;
mod long_lists;
mod messages;
pub mod rest;
mod schema;
mod search;
mod usage;
mod watch;
mod who_is_connected;
mod wrangler;

use tokio::process::Command;

use crate::dev::Cluster;
use crate::harness::{Talker, output, run};

/// A command that finds the cluster only by a context in the cluster's folder.
fn in_context(cluster: &Cluster, line: &str) -> Command {
    let mut command = cluster.command(1, &Vec::from_iter(line.split_whitespace()));
    command
        .env_remove("ROOKERY_ENDPOINT")
        .env_remove("ROOKERY_API_TOKEN_FILE")
        .env("XDG_CONFIG_HOME", cluster.folder());
    command.into()
}

/// Adds that context, with all nodes and without a namespace.
async fn add_context(cluster: &Cluster) {
    let endpoints = Vec::from_iter(cluster.info().nodes.iter().map(|it| format!("--endpoint http://{}", it.grpc)));
    said(cluster, &format!("context add prod --api-token-file api-token {}", endpoints.join(" "))).await;
}

async fn said(cluster: &Cluster, line: &str) -> String {
    output(&mut in_context(cluster, line)).await
}

async fn fails(cluster: &Cluster, line: &str, code: i32, cause: &str) {
    let ended = run(&mut in_context(cluster, line)).await;
    let error = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.code() == Some(code) && error.contains(cause), "{line}: {}: {error}", ended.status);
}

/// Starts a command, and waits until its standard error has `ready`.
async fn started(cluster: &Cluster, line: &str, ready: &str) -> Talker {
    let mut talker = Talker::start_reading_errors(&mut in_context(cluster, line));
    talker.line(ready).await;
    talker
}
