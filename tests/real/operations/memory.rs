//! The resident memory of a node.

use std::fs;

use rookery_broker::mqtt::codec::QoS;

use crate::dev::until;
use crate::harness::{connect, credentials, start};

const MESSAGES: usize = 256;
const MESSAGE_KIB: usize = 512;

/// The private resident memory of a process, in KiB.
fn resident_kib(pid: i32) -> usize {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).expect("Linux reports it");
    line.trim_end_matches("kB").trim().parse().expect("is a number")
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn an_idle_node_returns_the_memory_of_a_burst() {
    let cluster = start(1).await;
    let (info, credentials) = (cluster.info(), credentials(&cluster));
    let limit = ["broker", "update", &info.broker, "--namespace", &info.namespace, "--set", "queue_bytes=268435456"];
    cluster.cli(1, &limit).await.expect("is changed");
    // It reads nothing, so the node holds its messages.
    let mut subscriber = connect(&cluster, 1, &credentials[0]).await;
    subscriber.subscribe(&[("burst", QoS::AtLeastOnce)]).await.expect("subscribes");
    let mut publisher = connect(&cluster, 1, &credentials[1]).await;
    let pid = info.node(1).pid;
    let half_of_the_burst = resident_kib(pid) + MESSAGES * MESSAGE_KIB / 2;

    for number in 0..MESSAGES {
        // The node would hold equal payloads once.
        let payload = vec![number as u8; MESSAGE_KIB << 10];
        publisher.publish("burst", payload, QoS::AtLeastOnce, false).await.expect("is acknowledged");
    }
    let peak = resident_kib(pid);
    assert!(peak > half_of_the_burst, "the node holds only {peak} KiB");
    drop(subscriber);
    until("the memory is returned", async || resident_kib(pid) < half_of_the_burst).await.expect("it is");
}
