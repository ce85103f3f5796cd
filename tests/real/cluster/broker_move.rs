//! A broker moves into a home and out of it, with all that its clients have.

use rookery_broker::mqtt::codec::{Publish, QoS};
use rookery_edge::client::message;
use tokio::process::Command;

use crate::dev::Cluster;
use crate::harness::{Talker, connect, ended, get, json_of, next_message, three_in};
use crate::mqtt::sessions::{session, settled};

const MOVE: &str = "broker move hello --namespace demo";

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_broker_moves_into_a_home_and_back_with_its_sessions_and_messages() {
    let cluster = three_in("eu").await;
    let [device, sender, viewer] = &Vec::from_iter(cluster.issue(3).await.unwrap()).try_into().unwrap();
    let (mut offline, _) = session(&cluster, 1, device, |_| {}).await;
    offline.subscribe(&[("orders", QoS::ExactlyOnce)]).await.expect("subscribes");
    offline.disconnect().await.expect("leaves");
    interrupt_and_cancel(&cluster).await;

    for (goal, home) in [("--home eu", Some("eu")), ("--no-home", None)] {
        let mut online = connect(&cluster, 3, viewer).await;
        online.publish("state", goal, QoS::AtLeastOnce, true).await.expect("is acknowledged");
        online.publish("orders", "queued", QoS::AtLeastOnce, false).await.expect("is acknowledged");
        online.subscribe(&[("orders", QoS::AtMostOnce)]).await.expect("subscribes");
        // This client does not read its PUBREC, so the handshake stays open.
        let (mut publisher, _) = session(&cluster, 2, sender, |_| {}).await;
        let open = message("orders", "in flight", QoS::ExactlyOnce);
        publisher.start_publish(open.clone()).expect("is encoded");
        publisher.flush().await.expect("is sent");
        assert_eq!(next_message(&mut online).await.1, "in flight");

        let broker = json_of(&cluster, &format!("{MOVE} {goal} --timeout 2m")).await;
        assert_eq!((broker["home"].as_str(), broker["last_move"]["pauses"].as_u64()), (home, Some(1)), "{broker}");
        assert_eq!(json_of(&cluster, &format!("{MOVE} {goal}")).await["last_move"]["id"], broker["last_move"]["id"]);
        ended(&mut online).await;

        let mut online = connect(&cluster, 1, viewer).await;
        online.subscribe(&[("state", QoS::AtMostOnce)]).await.expect("subscribes");
        assert_eq!(next_message(&mut online).await.1, goal);
        // Each connection begins with the same packet identifier.
        let (mut publisher, _) = session(&cluster, 3, sender, |_| {}).await;
        publisher.publish_message(Publish { dup: true, ..open }).await.expect("is acknowledged");
        publisher.publish("orders", "after", QoS::ExactlyOnce, false).await.expect("is acknowledged");
        settled(&mut publisher).await;
        let (mut returned, connack) = session(&cluster, 2, device, |_| {}).await;
        assert!(connack.session_present, "{goal}");
        for expected in ["queued", "in flight", "after"] {
            assert_eq!(next_message(&mut returned).await.1, expected, "{goal}");
        }
        settled(&mut returned).await;
        returned.disconnect().await.expect("leaves");
    }
}

async fn interrupt_and_cancel(cluster: &Cluster) {
    // A move cannot switch while a node that has a lease is frozen.
    let frozen = if json_of(cluster, "cluster status").await["groups"][0]["leader"] == 3 { 2 } else { 3 };
    cluster.pause(frozen);
    let words = Vec::from_iter(MOVE.split(' ').chain(["--home", "eu"]));
    let start = || Talker::start_reading_errors(&mut Command::from(cluster.command(1, &words)));
    let mut interrupted = start();
    let mut waiting = start();
    interrupted.line("ing: ").await;
    waiting.line("ing: ").await;
    interrupted.press_ctrl_c();
    interrupted.line("the move continues").await;
    let metrics = get(&cluster.info().node(1).http, "/metrics").await.expect("answers");
    json_of(cluster, &format!("{MOVE} --cancel --no-wait")).await;
    cluster.resume(frozen);

    assert!(metrics.contains(r#"rookery_move_delayed{namespace="demo",broker="hello"}"#), "{metrics}");
    waiting.line("an administrator cancelled it; broker hello has no home").await;
    let is_over = async || json_of(cluster, "cluster status").await["moves"][0].is_null();
    crate::dev::until("the copy is deleted", is_over).await.expect("in time");
    cluster.serves(frozen).await.expect("serves");
}
