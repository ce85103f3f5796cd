//! The leader of the metadata group is killed, and clients of the other nodes stay connected.

use rookery_broker::mqtt::codec::QoS;

use crate::harness::{Running, connect, credentials, next_message, three};

async fn leader(cluster: &Running) -> u64 {
    let status = cluster.status(1).await.expect("has a status");
    let metadata = status.groups.iter().find(|group| group.group == 0).expect("group 0 is there");
    metadata.leader.expect("has a leader")
}

/// The death of this node takes longest to confirm. Requests that wait for the dead node must wait that long, and their
/// connections must stay open.
#[tokio::test]
async fn publishers_and_subscribers_elsewhere_outlast_the_leaders_death() {
    let mut cluster = three().await;
    let leader = leader(&cluster).await;
    let others: Vec<u64> = cluster.nodes().into_iter().filter(|id| *id != leader).collect();
    let [there, here] = credentials(&cluster).try_into().expect("dev issues two credentials");
    let third = cluster.issue(1).await.expect("issues").into_iter().next().expect("one");
    let mut lost = connect(&cluster, leader, &there).await;
    lost.subscribe(&[("t", QoS::AtLeastOnce)]).await.expect("subscribes");
    let mut publisher = connect(&cluster, others[0], &here).await;
    let mut subscriber = connect(&cluster, others[1], &third).await;
    cluster.kill(leader).await.expect("dies");
    // The dead node had a subscriber. While it may be alive, it must be told of every new filter.
    let (published, subscribed) = tokio::join!(
        publisher.publish("t", "while it is not certain", QoS::AtLeastOnce, false),
        subscriber.subscribe(&[("new", QoS::AtLeastOnce)]),
    );
    published.expect("is acknowledged");
    subscribed.expect("is granted");
    publisher.publish("new", "heard", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut subscriber).await, ("new".into(), "heard".into()));
}
