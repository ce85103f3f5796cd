//! The cluster spreads its groups over regions, and goes on when all nodes of one region die.

use std::fs;

use crate::dev::until;
use rookery_broker::mqtt::codec::QoS;

use crate::harness::{connect, credentials, next_message, with_all_shards};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_cluster_outlives_the_region_that_it_began_in() {
    // Nodes 1 and 2 stay in the region without a name. At first they are a majority of the metadata group.
    let mut cluster = with_all_shards(4).await;
    for (node, region) in [(3, "east"), (4, "west")] {
        let file = cluster.folder().join(format!("node-{node}.toml"));
        let settings = fs::read_to_string(&file).expect("reads");
        fs::write(file, settings.replace("[node]\n", &format!("[node]\nregion = \"{region}\"\n"))).expect("writes");
        cluster.terminate(node).await.expect("stops");
        cluster.restart(node).await.expect("comes back");
    }
    for node in [3, 4] {
        let spread = async || {
            let Ok(status) = cluster.status(node).await else { return false };
            let apart = |voters: &[u64]| voters.len() == 3 && voters.contains(&3) && voters.contains(&4);
            status.groups.iter().filter(|group| apart(&group.voters)).count() == 17
        };
        until("each group has a voter in each region", spread).await.expect("the groups move");
    }

    cluster.kill(1).await.expect("dies");
    cluster.kill(2).await.expect("dies");
    until("a write", async || cluster.cli(3, &["namespace", "create", "after"]).await.is_ok()).await.expect("is done");
    let [east, west] = credentials(&cluster).try_into().expect("dev issues two credentials");
    let mut subscriber = connect(&cluster, 3, &east).await;
    subscriber.subscribe(&[("t", QoS::AtLeastOnce)]).await.expect("subscribes");
    let mut publisher = connect(&cluster, 4, &west).await;
    publisher.publish("t", "still here", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut subscriber).await, ("t".into(), "still here".into()));
}
