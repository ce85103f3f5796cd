//! What each broker uses, and the ceilings on it.

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_edge::client::{Client, Options, Scheme};
use serde_json::Value;

use crate::dev::{Cluster, until};
use crate::features::ingest::{key, post};
use crate::harness::{connect, credentials, get, json_of, refusal, start, three};

/// The figure of each row that a command prints. A test may run over midnight, and so get two days.
async fn figures(cluster: &Cluster, command: &str, name: &str) -> Vec<u64> {
    let rows = json_of(cluster, &format!("usage {command} --namespace demo --broker hello")).await;
    rows.as_array().expect("is a list").iter().map(|row| row[name].as_u64().expect("is a number")).collect()
}

async fn reaches(cluster: &Cluster, command: &str, name: &str, expected: u64) {
    let mut seen = Vec::new();
    let is_reached = async || {
        seen = figures(cluster, command, name).await;
        seen.iter().sum::<u64>() == expected
    };
    until(name, is_reached).await.unwrap_or_else(|error| panic!("{error}: {seen:?} instead of {expected}"));
}

async fn leave_session(cluster: &Cluster) {
    let (id, token) = &credentials(cluster)[0];
    let options = Options { session_expiry: Some(600), ..cluster.info().options(1, Scheme::Mqtt, id, token) };
    let mut client = Client::connect(&options).await.expect("connects").0;
    client.subscribe(&[("command", QoS::AtLeastOnce)]).await.expect("subscribes");
    client.disconnect().await.expect("disconnects");
}

async fn publish(cluster: &Cluster, node: u64, count: usize) -> Client {
    let mut client = connect(cluster, node, &credentials(cluster)[1]).await;
    for _ in 0..count {
        client.publish("command", "on", QoS::AtLeastOnce, true).await.expect("is acknowledged");
    }
    client
}

#[tokio::test]
#[ignore = "cluster: restarts three nodes"]
async fn each_message_counts_once_through_restarts_with_and_without_a_majority() {
    let mut cluster = three().await;
    leave_session(&cluster).await;
    publish(&cluster, 1, 3).await;
    let _connected = publish(&cluster, 2, 4).await;
    for (name, expected) in [
        ("received_messages", 7),
        ("queued_messages", 7),
        ("connections", 1),
        ("sessions", 1),
        ("retained_messages", 1),
    ] {
        reaches(&cluster, "now", name, expected).await;
    }
    let metrics = get(&cluster.info().node(2).http, "/metrics").await.expect("responds");
    let series = r#"rookery_broker_received_messages_total{namespace="demo",broker="hello"} 4"#;
    assert!(metrics.lines().any(|line| line == series), "{metrics}");

    publish(&cluster, 3, 5).await;
    cluster.stop().await.expect("stops");
    cluster.start_again().await.expect("starts");
    reaches(&cluster, "days", "received_messages", 12).await;

    // A leader would keep its last batch in its own log, and commit it after the restart.
    let metrics = get(&cluster.info().node(1).http, "/metrics").await.expect("responds");
    let (follower, other) = if metrics.contains(r#"rookery_raft_leads{group="0"} 1"#) { (2, 1) } else { (1, 2) };
    publish(&cluster, follower, 6).await;
    for node in [3, other] {
        cluster.kill(node).await.expect("dies");
    }
    cluster.stop().await.expect("stops");
    cluster.start_again().await.expect("starts");
    reaches(&cluster, "days", "received_messages", 18).await;
}

#[tokio::test]
#[ignore = "cluster: waits a minute for a sample"]
async fn totals_and_peaks_outlast_a_crash() {
    let mut cluster = start(1).await;
    leave_session(&cluster).await;
    let ingest_key = key(&cluster, "create lake").await;
    assert_eq!(post(&cluster.info().node(1).rest, &ingest_key, "{}").await, 202);
    publish(&cluster, 1, 5).await;
    let has_peak = async |cluster: &Cluster| figures(cluster, "days", "queued_messages").await.contains(&5);
    until("the peak is recorded", async || has_peak(&cluster).await).await.expect("in time");
    cluster.kill(1).await.expect("dies");
    cluster.restart(1).await.expect("starts");
    assert!(has_peak(&cluster).await);
    reaches(&cluster, "days", "received_messages", 6).await;
}

#[tokio::test]
async fn a_ceiling_applies_to_clients_when_the_command_returns() {
    let cluster = start(1).await;
    let set = json_of(&cluster, "ceiling set connections-per-node=1 retained_bytes=2MiB --namespace demo").await;
    assert_eq!(set[1]["value"], Value::from(2 << 20));
    let _first = connect(&cluster, 1, &credentials(&cluster)[0]).await;
    let (id, token) = &credentials(&cluster)[1];
    let second = Client::connect(&cluster.info().options(1, Scheme::Mqtt, id, token)).await;
    assert_eq!(refusal(second), ReasonCode::QUOTA_EXCEEDED);
    for (verb, name) in [("update", "hello"), ("create", "other")] {
        let words = ["broker", verb, name, "--namespace", "demo", "--set", "connections_per_node=0"];
        let error = cluster.cli(1, &words).await.expect_err("is refused").to_string();
        assert!(error.contains("the ceiling of 1"), "{error}");
    }

    let file = cluster.folder().join("mosquitto.conf");
    std::fs::write(&file, "listener 1883\nallow_anonymous true\n").expect("is written");
    json_of(&cluster, &format!("import mosquitto {} --broker hello --namespace demo", file.display())).await;
    let broker = json_of(&cluster, "broker describe hello --namespace demo").await;
    assert_eq!(broker["limits"]["retained_bytes"], "2097152");
}
