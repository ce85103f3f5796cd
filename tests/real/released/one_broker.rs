//! A running cluster takes single brokers out of each release's backup.

use super::*;
use crate::harness::{Running, start};

async fn restores(release: &str, brokers: &[&str]) -> (Running, Value) {
    let base = folder();
    archive::unpack(&released(&format!("{release}/data.tar.gz")), &base);
    let cluster = start(1).await;
    json_of(&cluster, "namespace create acme").await;
    for broker in brokers {
        json_of(&cluster, &format!("broker restore {}/backup --broker {broker} --no-home", base.display())).await;
    }
    fs::remove_dir_all(&base).expect("goes");

    let expected = read_json(&format!("{release}/expect.json"));
    for (command, was) in expected["commands"].as_object().expect("answers by command") {
        if ["broker show-", "broker public-keys", "ingest view"].iter().any(|start| command.starts_with(start)) {
            says(&cluster, 1, &Vec::from_iter(command.split(' ')), was).await;
        }
    }
    devices_of_prod_go_on(&cluster, &expected).await;
    (cluster, expected)
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn brokers_of_0_1_0_restore_into_a_running_cluster() {
    let (cluster, _) = restores("0.1.0", &["prod", "certs", "chat"]).await;
    // Both decrypt a secret that is bound to the broker's ID.
    json_of(&cluster, "broker issue certs --namespace acme --type MTLS").await;
    json_of(&cluster, "hub describe chat --namespace acme").await;
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn brokers_of_0_2_0_restore_into_a_running_cluster_with_the_bridge_between_them() {
    let (cluster, expected) = restores("0.2.0", &["prod", "plant"]).await;
    has_the_queue_and_the_link(&cluster, &expected).await;
}
