//! Administrators see the clients of all nodes from any node, and disconnect them.

use crate::dev::Cluster;
use rookery_broker::mqtt::codec::ReasonCode;
use serde_json::{Value, json};

use crate::credentials::revocation::jti;
use crate::harness::{connect, credentials, ended, three};

async fn client(cluster: &Cluster, node: u64, arguments: &[&str]) -> Value {
    let all = [&["client"], arguments, &["--output", "json"]].concat();
    let said = cluster.cli(node, &all).await.unwrap_or_else(|error| panic!("{error}"));
    serde_json::from_str(&said).expect("json")
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn clients_of_every_node_are_seen_and_disconnected_from_any() {
    let mut cluster = three().await;
    let [one, two] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let mut held = connect(&cluster, 1, one).await;
    let _other = connect(&cluster, 2, two).await;
    let listed = client(&cluster, 3, &["list"]).await;
    let place = |client: &Value| (client["client_id"].clone(), client["node"].clone(), client["state"].clone());
    let mut places: Vec<_> = listed["clients"].as_array().expect("a list").iter().map(place).collect();
    places.sort_by_key(|(client, ..)| client.to_string());
    let place = |client: &str, node: &str| (json!(client), json!(node), json!("connected"));
    assert_eq!(places, [place(&one.0, "node-1"), place(&two.0, "node-2")]);
    assert_eq!((&listed["next"], &listed["absent"]), (&json!(""), &json!([])));

    let broker = ["--broker", "hello", "--namespace", "demo"];
    client(&cluster, 2, &[&["kick", one.0.as_str()][..], &broker].concat()).await;
    assert_eq!(ended(&mut held).await, ReasonCode::ADMINISTRATIVE_ACTION);
    let _back = connect(&cluster, 3, one).await;
    let described = client(&cluster, 2, &[&["describe", one.0.as_str()][..], &broker].concat()).await;
    assert_eq!((&described["node"], &described["credential"]), (&json!("node-3"), &json!(jti(&one.1))));
    let connects = described["connects"].as_array().expect("a list");
    let past: Vec<_> = connects.iter().map(|connect| (&connect["node"], &connect["reason_code"])).collect();
    assert_eq!(past, [(&json!("node-3"), &Value::Null), (&json!("node-1"), &json!(0x98))]);

    // A dead node is named until its lease is over. The others answer.
    cluster.kill(2).await.expect("dies");
    let listed = client(&cluster, 3, &["list", "--prefix", &one.0]).await;
    assert_eq!(listed["clients"].as_array().map(Vec::len), Some(1));
    assert!([json!(["node-2"]), json!([])].contains(&listed["absent"]), "{listed}");
}
