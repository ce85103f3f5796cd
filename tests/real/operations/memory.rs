//! The memory of a node.

use std::fs;

use futures_util::future::join_all;
use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_edge::client::{Client, ClientError, Options, Scheme};
use rustix::process::{Resource, getrlimit};

use crate::dev::{Cluster, until};
use crate::harness::{connect, credentials, next_message, reconfigure, start};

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

fn lacks_room<T>(answer: &Result<T, ClientError>) -> bool {
    matches!(
        answer,
        Err(ClientError::Failed { reason: ReasonCode::QUOTA_EXCEEDED, .. }
            | ClientError::Refused { reason: ReasonCode::QUOTA_EXCEEDED, .. })
    )
}

fn with_session(cluster: &Cluster, (id, token): &(String, String)) -> Options {
    Options { clean_start: false, session_expiry: Some(3600), ..cluster.info().options(1, Scheme::Mqtt, id, token) }
}

/// Leaves offline sessions until the node refuses more. Returns the bytes of their filters.
async fn fill_sessions(cluster: &Cluster, devices: &[(String, String)]) -> usize {
    let mut bytes = 0;
    for device in devices {
        let connected = Client::connect(&with_session(cluster, device)).await;
        if lacks_room(&connected) {
            return bytes;
        }
        let (mut client, _) = connected.expect("connects");
        let filters = Vec::from_iter((0..100).map(|n| format!("{}/{n}/{}", device.0, "x".repeat(1000))));
        let answer = client.subscribe(&Vec::from_iter(filters.iter().map(|it| (it.as_str(), QoS::AtLeastOnce)))).await;
        if lacks_room(&answer) {
            return bytes;
        }
        answer.expect("subscribes");
        bytes += filters.iter().map(String::len).sum::<usize>();
        client.disconnect().await.expect("leaves");
    }
    panic!("the node has taken {bytes} bytes of filters, and refuses none");
}

fn retained_topic(device: &str, number: usize) -> String {
    format!("state/{device}/{number}/{}", "x".repeat(4000))
}

/// Publishes retained messages until the node refuses one. Returns how many it has taken.
async fn fill_retained(cluster: &Cluster, device: &(String, String)) -> usize {
    let (mut client, mut taken) = (connect(cluster, 1, device).await, 0);
    loop {
        let answer = client.publish(&retained_topic(&device.0, taken), "kept", QoS::AtLeastOnce, true).await;
        if lacks_room(&answer) {
            return taken;
        }
        answer.expect("is acknowledged");
        taken += 1;
    }
}

#[tokio::test]
#[ignore = "cluster: fills the budgets of a real node"]
async fn p12_a_node_with_full_budgets_restarts_within_its_memory() {
    const MEMORY_MIB: usize = 256;
    let mut cluster = start(1).await;
    reconfigure(&mut cluster, |text| format!("{text}\n[limits]\nmemory_mib = {MEMORY_MIB}\n")).await;
    let devices = Vec::from_iter(cluster.issue(500).await.expect("are issued"));
    let (publishers, sleepers) = devices.split_at(16);
    let retained = join_all(publishers.iter().map(|device| fill_retained(&cluster, device))).await;
    let filter_bytes = fill_sessions(&cluster, sleepers).await;
    assert!(retained.iter().sum::<usize>() > 1000 && filter_bytes > 4 << 20, "{retained:?}, {filter_bytes}");

    reconfigure(&mut cluster, str::to_owned).await;
    let (_, connack) = Client::connect(&with_session(&cluster, &sleepers[0])).await.expect("connects");
    assert!(connack.session_present);
    let (mut reader, last) =
        (connect(&cluster, 1, &publishers[0]).await, retained_topic(&publishers[0].0, retained[0] - 1));
    reader.subscribe(&[(&last, QoS::AtMostOnce)]).await.expect("subscribes");
    assert_eq!(next_message(&mut reader).await, (last, "kept".to_owned()));
    let peak = status_field(cluster.info().node(1).pid, "VmHWM:");
    assert!(peak < MEMORY_MIB << 10, "the restart has taken {peak} KiB");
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
