//! Push subscriptions to PostgreSQL and Kafka. The tests themselves are in tests/clients/sinks.

use std::process::Stdio;

use tokio::process::Command;

use crate::dev::{Cluster, DEADLINE};
use crate::harness::{PROGRAM, free_address, reconfigure, script, start, tool};

async fn run_tests(cluster: &Cluster, module: &str) {
    let node = cluster.info().node(1);
    let mut python = Command::new(tool("venv/bin/python"));
    python.args(["-B", "-m", "unittest", "--verbose", module]).current_dir(script("sinks"));
    python.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/scripts"));
    python.env("ROOKERY_ENDPOINT", format!("http://{}", node.grpc));
    python.env("ROOKERY_API_TOKEN_FILE", cluster.folder().join(&cluster.info().api_token_file));
    python.env("ROOKERY", PROGRAM).env("MQTT", &node.mqtt).env("FREE_PORT", free_address().port().to_string());
    let ended = tokio::time::timeout(3 * DEADLINE, python.stdin(Stdio::null()).kill_on_drop(true).status()).await;
    assert!(ended.expect("ends by the deadline").expect("Python starts").success());
}

#[tokio::test]
#[ignore = "interop: needs PostgreSQL and PgBouncer"]
async fn messages_reach_postgresql() {
    let cluster = start(1).await;
    run_tests(&cluster, "to_postgres").await;
}

#[tokio::test]
#[ignore = "interop: needs confluent-kafka"]
async fn messages_reach_kafka() {
    let mut cluster = start(1).await;
    // Another loopback address can then stand for a forbidden one.
    reconfigure(&mut cluster, |settings| settings.replace("127.0.0.0/8", "127.0.0.1/32")).await;
    run_tests(&cluster, "to_kafka").await;
}
