//! The commands of the guide to three regions, on a cluster of `rookery dev --regions`.

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_edge::client::{Client, ClientError, Options};
use serde_json::Value;

use crate::dev::{Cluster, until};
use crate::harness::{connect, credentials, ended, get, in_regions, next_message, refusal};

async fn dev(cluster: &Cluster, order: &str) -> Result<Value, String> {
    let words = format!("dev {order} --data-dir . --output json");
    let said = cluster.cli(1, &Vec::from_iter(words.split(' '))).await.map_err(|error| error.to_string())?;
    Ok(serde_json::from_str(&said).expect("JSON"))
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn regions_are_cut_and_healed_and_nodes_are_added_drained_killed_and_started() {
    let cluster = in_regions(3, "eu,us,ap").await;
    assert_eq!(Vec::from_iter(cluster.info().nodes.iter().map(|node| &node.region)), ["eu", "us", "ap"]);
    let [one, other] = credentials(&cluster).try_into().expect("dev issues two credentials");

    let mut cut_off = connect(&cluster, 3, &one).await;
    assert!(dev(&cluster, "cut mars").await.unwrap_err().contains("the regions are eu, us, ap"));
    dev(&cluster, "cut ap").await.unwrap();
    assert_eq!(ended(&mut cut_off).await, ReasonCode::USE_ANOTHER_SERVER);
    let mut subscriber = connect(&cluster, 1, &one).await;
    subscriber.subscribe(&[("t", QoS::AtLeastOnce)]).await.expect("the other regions serve");
    dev(&cluster, "heal").await.unwrap();
    let mut publisher = connect(&cluster, 3, &other).await;
    publisher.publish("t", "back", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut subscriber).await.1, "back");

    let added = dev(&cluster, "add --region eu").await.unwrap()["node"].take();
    assert_eq!((added["id"].as_u64(), added["region"].as_str()), (Some(4), Some("eu")));
    // As the package and the Helm chart do it.
    cluster.cli(1, &["cluster", "drain", "--until-restart", "--timeout", "1m", "--data-dir", "node-1"]).await.unwrap();
    let next_door = match subscriber.next().await {
        Err(ClientError::Disconnected { reason: ReasonCode::USE_ANOTHER_SERVER, elsewhere, .. }) => elsewhere,
        other => panic!("{other:?}"),
    };
    assert_eq!(next_door.as_deref(), added["mqtt"].as_str());
    assert!(get(&cluster.info().node(1).http, "/readyz").await.unwrap().contains("not ready: this node is drained"));
    assert_eq!(refusal(cluster.connect(1, &one.0, &one.1).await), ReasonCode::USE_ANOTHER_SERVER);
    assert!(cluster.status(1).await.unwrap().groups.iter().all(|group| group.leader != Some(1)));
    let mut options = Options::new(format!("mqtt://{}", next_door.unwrap()).parse().unwrap());
    (options.client_id, options.password) = (one.0.clone(), Some(one.1.clone()));
    Client::connect(&options).await.expect("the added node serves");

    assert!(dev(&cluster, "start 1").await.unwrap_err().contains("runs already"));
    for order in ["kill node-1", "kill 2", "kill 3", "kill 4"] {
        dev(&cluster, order).await.unwrap();
    }
    assert!(matches!(cluster.connect(1, &one.0, &one.1).await, Err(ClientError::Connect { .. })));
    for order in ["start 1", "start 2", "start 3"] {
        dev(&cluster, order).await.unwrap();
    }
    until("the restart has ended the drain", async || cluster.connect(1, &one.0, &one.1).await.is_ok()).await.unwrap();
}
