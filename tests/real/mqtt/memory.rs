//! A node stays within its memory budgets (P12).

use rookery_broker::mqtt::codec::{QoS, ReasonCode};
use rookery_edge::client::ClientError;

use super::sessions::session;
use crate::dev::Cluster;
use crate::harness::{credentials, get, reconfigure, start};

async fn session_bytes(cluster: &Cluster) -> Option<u64> {
    let page = get(&cluster.info().node(1).http, "/metrics").await?;
    page.lines().find_map(|line| line.strip_prefix("rookery_session_bytes ")?.parse().ok())
}

#[tokio::test]
#[ignore = "cluster: fills a budget of a real node"]
async fn an_offline_session_counts_after_a_restart_and_until_it_ends() {
    let mut cluster = start(1).await;
    // A restart connects with the first credential, and would end its session.
    let who = &credentials(&cluster)[1];
    let (mut client, _) = session(&cluster, 1, who, |_| {}).await;
    for n in 0..200 {
        let filter = format!("{n}/{}", "x".repeat(40_000));
        let reasons = client.subscribe(&[(&filter, QoS::AtMostOnce)]).await.expect("is answered");
        assert_eq!(reasons, [ReasonCode::SUCCESS]);
    }
    client.disconnect().await.expect("leaves");
    let held = session_bytes(&cluster).await;
    assert!(held > Some(200 * 40_000));

    reconfigure(&mut cluster, |text| format!("{text}\n[limits]\nsession_mib = 16\n")).await;
    let (mut client, connack) = session(&cluster, 1, who, |_| {}).await;
    assert!(connack.session_present);
    assert_eq!(session_bytes(&cluster).await, held);
    let wanted = [("news", QoS::AtMostOnce)];
    let refused = client.subscribe(&wanted).await;
    assert!(matches!(refused, Err(ClientError::Failed { reason: ReasonCode::QUOTA_EXCEEDED, .. })), "{refused:?}");
    let (mut client, _) = session(&cluster, 1, who, |options| options.clean_start = true).await;
    assert_eq!(client.subscribe(&wanted).await.expect("is answered"), [ReasonCode::SUCCESS]);
}
