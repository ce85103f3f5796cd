//! Sessions, bursts and the log of the shards stay within a small disk.

use bytes::Bytes;
use futures_util::future::join_all;
use rookery_broker::mqtt::codec::ReasonCode;

use super::*;
use crate::dev::until;
use crate::harness::{next_message, refusal, turn, with_all_shards};

const DISK_MIB: usize = 64;
const WILL_BYTES: usize = 39_000;
/// Is set for a test that has its small disk.
const ON_SMALL_DISK: &str = "ROOKERY_TEST_ON_SMALL_DISK";

/// Runs this test again in a mount namespace, in which the folder for clusters is a small disk.
async fn run_on_small_disk(test: &str) {
    let _turn = turn(1).await;
    let script = format!(r#"mount --types tmpfs --options size={DISK_MIB}m none "$0" && exec "$@""#);
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", &script, env!("CARGO_TARGET_TMPDIR")]);
    command.arg(std::env::current_exe().expect("has a path")).args(["--ignored", test]).env(ON_SMALL_DISK, "1");
    assert!(output(&mut command).await.contains("1 passed"));
}

#[tokio::test]
#[ignore = "interop: needs `unshare`"]
async fn wills_and_sessions_do_not_fill_the_disk() {
    if std::env::var_os(ON_SMALL_DISK).is_none() {
        return run_on_small_disk("small_disk::wills_and_sessions_do_not_fill_the_disk").await;
    }
    let cluster = with_all_shards(1).await;
    admin(&cluster, "user create ann --password pw").await;
    broker(&cluster, "anonymous", "--subscribe # --publish #").await;
    join_all((0..16).map(|visitor| come_and_go(&cluster, visitor, (DISK_MIB << 20) / WILL_BYTES / 12))).await;

    let mut hoarders = 0;
    while hoards(&cluster, hoarders).await {
        hoarders += 1;
    }
    assert!(hoarders > 20, "{hoarders}");
    assert!(refusals_of(&cluster, &format!("hoarder-{hoarders}")).await.contains("the disk of this node has no room"));

    let (mut device, _) = Client::connect(&keeping(options(&cluster, 1, "device ann pw"))).await.expect("has room");
    assert!(may_subscribe(&mut device, "commands").await);
    for hoarder in 0..hoarders / 2 {
        admin(&cluster, &format!("client kick hoarder-{hoarder} --session")).await;
    }
    until("there is room again", async || hoards(&cluster, 0).await).await.expect("there is");
    device.publish("commands", "x", QoS::AtLeastOnce, false).await.expect("is queued");
    assert_eq!(next_message(&mut device).await.0, "commands");
}

#[tokio::test]
#[ignore = "interop: needs `unshare`"]
async fn a_burst_of_large_messages_does_not_fill_the_disk() {
    if std::env::var_os(ON_SMALL_DISK).is_none() {
        return run_on_small_disk("small_disk::a_burst_of_large_messages_does_not_fill_the_disk").await;
    }
    let cluster = with_all_shards(1).await;
    broker(&cluster, "anonymous", "--subscribe # --publish #").await;
    broker(&cluster, "update", "--set queued_bytes=1GiB").await;
    // Anonymous queues would be full before the disk refuses anything.
    admin(&cluster, "user create ann --password pw").await;
    let publishers = join_all((0..100).map(async |n| {
        let (mut away, _) =
            Client::connect(&keeping(options(&cluster, 1, &format!("away-{n} ann pw")))).await.expect("connects");
        assert!(may_subscribe(&mut away, &n.to_string()).await);
        away.disconnect().await.expect("leaves");
        (n.to_string(), log_in(&cluster, 1, &format!("publisher-{n}")).await.expect("connects"))
    }));
    let payload = Bytes::from(vec![0; 200_000]);
    let bursts = publishers.await.into_iter().map(async |(topic, mut publisher)| {
        loop {
            match publisher.publish(&topic, payload.clone(), QoS::AtLeastOnce, false).await {
                Ok(_) => {}
                Err(ClientError::Failed { reason, .. }) => return assert_eq!(reason, ReasonCode::QUOTA_EXCEEDED),
                Err(error) => panic!("{error}"),
            }
        }
    });
    join_all(bursts).await;
    let (mut away, _) = Client::connect(&keeping(options(&cluster, 1, "away-0 ann pw"))).await.expect("resumes");
    assert_eq!(next_message(&mut away).await.0, "0");
}

/// Each visit writes a will to the log, and leaves nothing behind.
async fn come_and_go(cluster: &Cluster, visitor: usize, visits: usize) {
    let will = Some(Will { payload: vec![0; WILL_BYTES].into(), ..will("gone") });
    for visit in 0..visits {
        let options = Options { will: will.clone(), ..options(cluster, 1, &format!("visitor-{visitor}-{visit}")) };
        Client::connect(&options).await.expect("connects").0.disconnect().await.expect("leaves");
    }
}

/// Leaves a session with 200 kB of filters. Returns whether all were accepted.
async fn hoards(cluster: &Cluster, hoarder: usize) -> bool {
    let options = keeping(options(cluster, 1, &format!("hoarder-{hoarder}")));
    let mut client = match Client::connect(&options).await {
        Ok((client, _)) => client,
        refused => {
            assert_eq!(refusal(refused), ReasonCode::QUOTA_EXCEEDED);
            return false;
        }
    };
    let filters = Vec::from_iter((0..200).map(|filter| format!("{hoarder}/{filter:01000}")));
    let wanted = Vec::from_iter(filters.iter().map(|filter| (filter.as_str(), QoS::AtLeastOnce)));
    let is_granted = client.subscribe(&wanted).await.is_ok();
    client.disconnect().await.expect("leaves");
    is_granted
}
