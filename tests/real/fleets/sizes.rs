//! A message of almost 16 MiB on each of its ways.

use super::*;
use crate::harness::{next_message, start};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_largest_message_is_forwarded_queued_and_retained() {
    let (cluster, payload) = (start(2).await, "0123456789abcdef".repeat((1 << 20) - 1));
    broker(&cluster, "update", "--set packet_bytes=16777216").await;
    admin(&cluster, "user create u --password p").await;
    let kept = keeping(options(&cluster, 2, "away u p"));
    let (mut away, _) = Client::connect(&kept).await.expect("is a user");
    let mut live = log_in(&cluster, 2, "live u p").await.expect("is a user");
    assert!(may_subscribe(&mut away, "list").await && may_subscribe(&mut live, "list").await);
    away.disconnect().await.expect("leaves");

    let websocket = Options { user_name: Some("u".into()), ..cluster.info().options(1, Scheme::Ws, "gateway", "p") };
    let (mut gateway, _) = Client::connect(&websocket).await.expect("is a user");
    gateway.publish("list", payload.clone(), QoS::AtLeastOnce, true).await.expect("is acknowledged");
    let mut late = log_in(&cluster, 2, "late u p").await.expect("is a user");
    assert!(may_subscribe(&mut late, "list").await);
    for mut client in [live, late, Client::connect(&kept).await.expect("resumes").0] {
        assert!(next_message(&mut client).await.1 == payload, "{}", client.client_id());
    }
}
