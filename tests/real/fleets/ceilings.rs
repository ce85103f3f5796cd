//! A tenant tries to get past its ceilings.

use futures_util::future::join_all;
use rookery_broker::mqtt::codec::ReasonCode;

use super::*;
use crate::dev::until;
use crate::features::ingest::{key, post};
use crate::harness::{next_message, refusal, start, three};

async fn set_ceilings(cluster: &Cluster, ceilings: &str) {
    json_of(cluster, &format!("ceiling set {ceilings} --namespace demo")).await;
}

async fn session(cluster: &Cluster, node: u64, who: String) -> Result<Client, ClientError> {
    Client::connect(&keeping(options(cluster, node, &who))).await.map(|(client, _)| client)
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn sessions_filters_and_retained_messages_stop_at_their_ceilings() {
    let cluster = three().await;
    broker(&cluster, "anonymous", "--subscribe # --publish #").await;
    admin(&cluster, "user create ann --password pw").await;
    set_ceilings(&cluster, "sessions=8 session_filter_bytes=100 retained_messages=8").await;
    for n in 0..8 {
        let mut client = session(&cluster, n % 3 + 1, format!("early-{n}")).await.expect("has room");
        assert_eq!(may_subscribe(&mut client, "t").await, n < 3, "each filter counts 33 bytes");
    }
    for (node, who) in [(1, "a"), (2, "b"), (3, "c ann pw")] {
        assert_eq!(refusal(session(&cluster, node, who.into()).await), ReasonCode::QUOTA_EXCEEDED);
    }
    let mut guest = session(&cluster, 2, "early-0".into()).await.expect("resumes");
    for n in 0..8 {
        guest.publish(&format!("r/{n}"), "x", QoS::AtLeastOnce, true).await.expect("has room");
    }
    let mut ann = log_in(&cluster, 2, "c ann pw").await.expect("needs no session");
    assert!(ann.publish("r/ann", "x", QoS::AtLeastOnce, true).await.is_err());

    set_ceilings(&cluster, "sessions=13").await;
    broker(&cluster, "update", "--set sessions=13").await;
    let burst = join_all((0..60).map(|n| session(&cluster, n % 3 + 1, format!("burst-{n}")))).await;
    let admitted = burst.iter().flatten().count();
    assert!((5..=7).contains(&admitted), "{admitted}");
}

#[tokio::test]
#[ignore = "cluster: publishes several megabytes"]
async fn stalled_sessions_stay_near_the_ceiling_and_do_not_stop_a_reader() {
    let cluster = start(1).await;
    broker(&cluster, "anonymous", "--subscribe # --publish #").await;
    set_ceilings(&cluster, "queued_bytes=1MiB").await;
    let mut stalled = Vec::new();
    for n in 0..10 {
        let mut client = session(&cluster, 1, format!("stalled-{n}")).await.expect("connects");
        assert!(may_subscribe(&mut client, "t").await);
        stalled.push(client);
    }
    let mut publisher = log_in(&cluster, 1, "publisher").await.expect("connects");
    let payload = "x".repeat(16 << 10);
    for _ in 0..100 {
        publisher.publish("t", payload.clone(), QoS::AtLeastOnce, false).await.expect("is acknowledged");
    }
    let queued = admin(&cluster, "usage now").await[0]["queued_bytes"].as_u64().expect("is a number");
    assert!((1 << 20..5 << 20).contains(&queued), "{queued}");
    drop(stalled);
    until("they are offline", async || admin(&cluster, "usage now").await[0]["connections"] == 1)
        .await
        .expect("they are");
    let mut reader = session(&cluster, 1, "reader".into()).await.expect("connects");
    assert!(may_subscribe(&mut reader, "t").await);
    for _ in 0..100 {
        publisher.publish("t", payload.clone(), QoS::AtLeastOnce, false).await.expect("is acknowledged");
        next_message(&mut reader).await;
    }
}

#[tokio::test]
async fn ceilings_apply_to_replays_and_to_ingest_over_http() {
    let cluster = start(1).await;
    admin(&cluster, "queue create jobs --filter jobs/# --keep 7d").await;
    let key = key(&cluster, "create lake").await;
    let rest = &cluster.info().node(1).rest;
    broker(&cluster, "update", "--set bytes_per_s=1 --set packet_bytes=8KiB").await;
    for _ in 0..2 {
        assert_eq!(post(rest, &key, "x".repeat(9000)).await, 202, "the broker's own limits do not apply");
    }
    set_ceilings(&cluster, "queue_age_s=60 bytes_per_s=1 packet_bytes=8KiB").await;
    for (bytes, status) in [(9000, 413), (8000, 202), (1, 429)] {
        assert_eq!(post(rest, &key, "x".repeat(bytes)).await, status);
    }
    assert_eq!(admin(&cluster, "queue describe jobs").await["keep_s"], 60);
    for words in ["update jobs", "create more --filter more"] {
        let line = format!("queue {words} --keep 61s --broker hello --namespace demo");
        let error = cluster.cli(1, &Vec::from_iter(line.split(' '))).await.expect_err("is refused").to_string();
        assert!(error.contains("the ceiling queue_age_s=60"), "{error}");
    }
}
