//! The memory of a node.

use std::fs;

use rookery_broker::mqtt::codec::QoS;
use rustix::process::{Resource, getrlimit};

use crate::dev::until;
use crate::harness::{connect, credentials, start};

const MESSAGES: usize = 256;
const MESSAGE_KIB: usize = 512;

/// The private resident memory of a process, in KiB.
fn resident_kib(pid: i32) -> usize {
    status_field(pid, "RssAnon:")
}

fn status_field(pid: i32, name: &str) -> usize {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("the node runs");
    let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("Linux reports it");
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

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_kernel_has_room_for_a_fleets_sockets_before_it_connects() {
    let cluster = start(1).await;
    // Even the smallest node allows so many connections by default.
    let fleet = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX).min(10_000);
    let table = status_field(cluster.info().node(1).pid, "FDSize:");
    assert!(table as u64 >= fleet, "its table has {table} descriptors");
}
