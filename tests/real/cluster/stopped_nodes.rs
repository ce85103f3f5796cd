//! Nodes that are stopped properly lose nothing of their sessions, whether or not other nodes run.

use rookery_broker::mqtt::codec::{QoS, ReasonCode};

use crate::harness::{connect, credentials, next_message, three, with_all_shards};
use crate::mqtt::sessions::{session, settled};

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_node_that_stops_hands_its_sessions_over() {
    let mut cluster = three().await;
    let [who, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let (mut held, _) = session(&cluster, 1, who, |_| {}).await;
    held.subscribe(&[("news/+", QoS::ExactlyOnce)]).await.expect("subscribes");
    settled(&mut held).await;
    drop(held);
    let mut publisher = connect(&cluster, 2, other).await;
    publisher.publish("news/a", "before", QoS::ExactlyOnce, false).await.expect("is acknowledged");
    cluster.terminate(1).await.expect("ends");
    publisher.publish("news/a", "after", QoS::ExactlyOnce, false).await.expect("is acknowledged");
    let (mut held, connack) = session(&cluster, 3, who, |_| {}).await;
    assert!(connack.session_present);
    for message in ["before", "after"] {
        assert_eq!(next_message(&mut held).await, ("news/a".into(), message.into()));
    }
}

/// A session also gets messages that are published after a restart and before its client returns.
#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_session_whose_node_died_goes_on_queueing() {
    let mut cluster = three().await;
    // `restart` connects with the first credential to see whether the node serves. So the session must belong to the
    // second one.
    let [other, who] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let (mut held, _) = session(&cluster, 1, who, |_| {}).await;
    held.subscribe(&[("news/+", QoS::AtLeastOnce)]).await.expect("subscribes");
    settled(&mut held).await;
    drop(held);
    cluster.kill(1).await.expect("is killed");
    cluster.restart(1).await.expect("starts again");
    let mut publisher = connect(&cluster, 1, other).await;
    assert_eq!(publisher.publish("news/a", "meanwhile", QoS::AtLeastOnce, false).await.ok(), Some(ReasonCode::SUCCESS));
    let (mut held, connack) = session(&cluster, 2, who, |_| {}).await;
    assert!(connack.session_present);
    assert_eq!(next_message(&mut held).await, ("news/a".into(), "meanwhile".into()));
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn what_is_queued_outlives_a_stop_of_everything() {
    let mut cluster = three().await;
    let [who, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let (mut held, _) = session(&cluster, 1, who, |_| {}).await;
    held.subscribe(&[("news/+", QoS::ExactlyOnce)]).await.expect("subscribes");
    settled(&mut held).await;
    drop(held);
    let mut publisher = connect(&cluster, 2, other).await;
    for (at, qos) in [QoS::AtLeastOnce, QoS::ExactlyOnce].into_iter().enumerate() {
        publisher.publish("news/a", at.to_string(), qos, false).await.expect("is acknowledged");
    }
    cluster.stop().await.expect("stops");
    cluster.start_again().await.expect("starts again");
    let (mut held, connack) = session(&cluster, 3, who, |_| {}).await;
    assert!(connack.session_present);
    for message in ["0", "1"] {
        assert_eq!(next_message(&mut held).await, ("news/a".into(), message.into()));
    }
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_node_that_stops_leaves_no_group_without_a_leader() {
    let mut cluster = with_all_shards(3).await;
    let stopped = cluster.status(1).await.expect("answers").groups[0].leader.expect("the metadata has a leader");
    cluster.terminate(stopped).await.expect("stops");
    // Without an election, which would begin only after seconds.
    let mut led = Vec::new();
    for node in cluster.nodes().into_iter().filter(|node| *node != stopped) {
        let groups = cluster.status(node).await.expect("answers").groups;
        led.extend(groups.iter().filter(|group| group.leader.is_some_and(|it| it != stopped)).map(|group| group.group));
    }
    assert!((0..=16).all(|group| led.contains(&group)), "{led:?}");
}
