//! The leader of the metadata group is killed, and clients of the other nodes stay connected.

use rookery_broker::mqtt::codec::QoS;
use tokio::process::Command;

use crate::dev::until;
use crate::harness::{PROGRAM, Running, Talker, connect, credentials, next_message, three};

async fn leader(cluster: &Running) -> u64 {
    let status = cluster.status(1).await.expect("has a status");
    let metadata = status.groups.iter().find(|group| group.group == 0).expect("group 0 is there");
    metadata.leader.expect("has a leader")
}

/// Without its watchdog, the death of this node takes longest to confirm. Requests that wait for the dead node must wait
/// that long, and their connections must stay open.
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
    cluster.kill_watchdog(leader);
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

/// Kills a node, and waits until another one has got the report of a watchdog.
async fn kill_and_await_report(cluster: &mut Running, id: u64, other: u64) {
    cluster.kill(id).await.expect("dies");
    let report = format!("node node-{id} has crashed");
    until("its crash is reported", async || (1..=3).any(|node| cluster.log(node).contains(&report)))
        .await
        .expect("in time");
    let [credential, _] = credentials(cluster).try_into().expect("dev issues two credentials");
    connect(cluster, other, &credential).await.subscribe(&[("t", QoS::AtLeastOnce)]).await.expect("is granted");
}

#[tokio::test]
async fn a_crash_is_reported_by_the_nodes_own_watchdog_or_by_a_separate_one() {
    let mut cluster = three().await;
    kill_and_await_report(&mut cluster, 3, 1).await;
    cluster.restart(3).await.expect("comes up again");

    cluster.kill_watchdog(2);
    let data = cluster.folder().join("node-2");
    let mut sidecar = Talker::start_reading_errors(Command::new(PROGRAM).args(["watchdog", "--data-dir"]).arg(data));
    sidecar.line("a node runs").await;
    kill_and_await_report(&mut cluster, 2, 1).await;
    sidecar.line("has ended").await;
    assert!(sidecar.interrupt().await);
}
