//! Hubs, with the public packages of Azure Web PubSub. The tests themselves are in tests/clients/azure.

use std::process::Stdio;

use crate::dev::{Cluster, DEADLINE};
use tokio::process::Command;

use crate::harness::{PROGRAM, script, three, tool};

#[tokio::test]
#[ignore = "interop: needs Azure's SDKs"]
async fn programs_for_azure_work_with_three_nodes() {
    run_script(&*three().await, "azure/all.js").await;
}

/// Runs the tests in a script that uses `azure/support.js`.
pub(super) async fn run_script(cluster: &Cluster, name: &str) {
    let token_file = cluster.folder().join(&cluster.info().api_token_file);
    let mut node = Command::new("node");
    node.arg("--test-reporter=spec").arg(script(name)).env("NODE_PATH", tool("node/node_modules"));
    node.env("ROOKERY", PROGRAM).env("ROOKERY_PYTHON", tool("venv/bin/python"));
    node.env("ROOKERY_DEV", token_file.parent().expect("the folder of the cluster")).current_dir(cluster.folder());
    // Node.js writes straight to the test's output. If a test hangs, the last line shows how far the run got.
    let ended = tokio::time::timeout(3 * DEADLINE, node.stdin(Stdio::null()).kill_on_drop(true).status()).await;
    assert!(ended.expect("ends by the deadline").expect("node starts").success());
}
