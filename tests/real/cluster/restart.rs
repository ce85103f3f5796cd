//! All nodes are stopped and restarted: first properly, then killed at the same moment. Everything is as before.

use std::fs;

use crate::dev::until;
use rookery_broker::mqtt::codec::QoS;

use crate::harness::{connect, credentials, free_address, next_message, refusal, three};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn after_a_restart_of_everything_all_is_as_it_was() {
    let mut cluster = three().await;
    let [client, (other, token)] = credentials(&cluster).try_into().expect("dev issues two credentials");
    cluster.cli(2, &["namespace", "create", "kept"]).await.expect("creates");
    cluster.cli(3, &["broker", "create", "mine", "--namespace", "kept"]).await.expect("creates");
    let before = state(&cluster).await;
    let mut held = connect(&cluster, 1, &client).await;

    let status = cluster.stop().await.expect("stops");
    assert!(status.success(), "{status}");
    assert!(held.next().await.is_err(), "a graceful stop ends connections");
    cluster.start_again().await.expect("starts again");
    assert_eq!(state(&cluster).await, before);
    // Its token is still valid.
    connect(&cluster, 2, &client).await;

    cluster.cli(1, &["broker", "delete", "mine", "--namespace", "kept"]).await.expect("deletes");
    let before = state(&cluster).await;
    for node in cluster.nodes() {
        cluster.kill(node).await.expect("dies");
    }
    cluster.stop().await.expect("stops");
    cluster.start_again().await.expect("starts again");
    assert_eq!(state(&cluster).await, before);
    connect(&cluster, 3, &client).await;
    let forged = token.replace('.', "x.");
    refusal(cluster.connect(3, &other, &forged).await);
}

/// A node returns at another address and is known by a host name from then on. The node itself tells the others.
#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_node_may_come_back_at_another_address() {
    let mut cluster = three().await;
    let [client, other] = credentials(&cluster).try_into().expect("dev issues two credentials");
    let free = free_address();
    cluster.kill(3).await.expect("dies");
    set_cluster_section(&cluster, 3, &format!("listen = \"0.0.0.0:{0}\"\nadvertise = \"localhost:{0}\"", free.port()));
    cluster.restart(3).await.expect("comes back");
    for node in [1, 3] {
        let found = async || {
            let list = cluster.cli(node, &["cluster", "members", "--output", "json"]).await.expect("lists");
            let members: Vec<serde_json::Value> = serde_json::from_str(&list).expect("json");
            members.iter().all(|member| member["state"] == "alive")
        };
        until(&format!("node {node} sees the others alive"), found).await.expect("the failure detector works");
    }
    // Without node 2, every decision and acknowledgement needs node 3.
    cluster.kill(2).await.expect("dies");
    let mut subscriber = connect(&cluster, 3, &client).await;
    subscriber.subscribe(&[("moved", QoS::AtLeastOnce)]).await.expect("subscribes");
    let mut publisher = connect(&cluster, 1, &other).await;
    publisher.publish("moved", "here", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut subscriber).await, ("moved".into(), "here".into()));
    until("a write", async || cluster.cli(1, &["namespace", "create", "after"]).await.is_ok()).await.expect("is done");
}

/// After an outage several machines may have new addresses. Without a majority they cannot tell the metadata.
#[tokio::test]
#[ignore = "long: slow"]
async fn nodes_find_each_other_though_several_have_moved() {
    let mut cluster = three().await;
    let [client, _] = credentials(&cluster).try_into().expect("dev issues two credentials");
    // The second time, the first node knows the third one's new address only since it served last.
    for moved in [&[2, 3][..], &[1, 2], &[1, 2, 3]] {
        let free: Vec<_> = moved.iter().map(|_| free_address()).collect();
        for node in cluster.nodes() {
            cluster.kill(node).await.expect("dies");
        }
        cluster.stop().await.expect("stops");
        for (node, at) in moved.iter().zip(&free) {
            // If one node has its old address, no seed is needed.
            let seeds = if moved.len() == 3 { format!("\nseeds = [\"{}\"]", free[0]) } else { String::new() };
            set_cluster_section(&cluster, *node, &format!("listen = \"{at}\"{seeds}"));
        }
        cluster.start_again().await.expect("the nodes find each other");
        connect(&cluster, 3, &client).await;
    }
}

/// Replaces the section `cluster` in the settings of node `id`.
fn set_cluster_section(cluster: &crate::dev::Cluster, id: u64, section: &str) {
    let settings = cluster.folder().join(format!("node-{id}.toml"));
    let text = fs::read_to_string(&settings).expect("is there");
    let (before, rest) = text.split_once("[cluster]\n").expect("a section");
    let (_, after) = rest.split_once("\n\n").expect("another one");
    fs::write(&settings, format!("{before}[cluster]\n{section}\n\n{after}")).expect("writes");
}

/// The things that an administrator sees and that must not change.
async fn state(cluster: &crate::dev::Cluster) -> [String; 3] {
    let list = async |arguments: &[&str]| cluster.cli(1, arguments).await.expect("lists");
    [
        list(&["namespace", "list", "--output", "json"]).await,
        list(&["broker", "list", "--namespace", "kept", "--output", "json"]).await,
        list(&["broker", "public-keys", "hello", "--namespace", "demo", "--output", "json"]).await,
    ]
}
