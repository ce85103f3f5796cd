//! Sessions that outlive their connections, on whichever node the client returns. And wills, whichever node dies.

use rookery_broker::mqtt::codec::{Connack, MessageProperties, QoS, Will};
use rookery_edge::client::{Client, Options, Scheme};

use crate::dev::{Cluster, until};
use crate::harness::{connect, credentials, ended, next_message, three};

/// Connects to node `id` with a lasting session. Tries again if the node refuses.
pub async fn session(
    cluster: &Cluster,
    id: u64,
    who: &(String, String),
    change: impl Fn(&mut Options),
) -> (Client, Connack) {
    let mut options = cluster.info().options(id, Scheme::Mqtt, &who.0, &who.1);
    options.clean_start = false;
    options.session_expiry = Some(600);
    change(&mut options);
    let mut connected = None;
    let admitted = async || {
        connected = Client::connect(&options).await.ok();
        connected.is_some()
    };
    until(&format!("node {id} admits {}", who.0), admitted).await.unwrap_or_else(|error| panic!("{error}"));
    connected.expect("it is connected")
}

/// Waits until the server has all acknowledgements of `client`. Those of QoS 2 need two round trips.
pub async fn settled(client: &mut Client) {
    for _ in 0..2 {
        client.ping().await.expect("the connection holds");
    }
}

#[tokio::test]
async fn a_session_goes_on_at_another_node_with_what_it_missed() {
    let cluster = three().await;
    let [who, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let (mut held, connack) = session(&cluster, 1, who, |_| {}).await;
    assert!(!connack.session_present);
    held.subscribe(&[("news/+", QoS::ExactlyOnce)]).await.expect("subscribes");
    let mut publisher = connect(&cluster, 2, other).await;
    let mut count = 0;
    // The client leaves each node in turn and returns to the next node, the one after it, or the same.
    for node in [2, 3, 3, 1, 2] {
        settled(&mut held).await;
        drop(held);
        for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
            count += 1;
            publisher.publish("news/a", format!("{count}"), qos, false).await.expect("is acknowledged");
        }
        let (next, connack) = session(&cluster, node, who, |_| {}).await;
        assert!(connack.session_present, "at node {node}");
        held = next;
        for missed in [count - 1, count] {
            assert_eq!(next_message(&mut held).await, ("news/a".into(), missed.to_string()), "at node {node}");
        }
    }
    // A takeover moves the session too. A clean start ends it.
    settled(&mut held).await;
    let (mut taken, connack) = session(&cluster, 1, who, |_| {}).await;
    assert!(connack.session_present);
    publisher.publish("news/b", "live", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut taken).await, ("news/b".into(), "live".into()));
    let (_clean, connack) = session(&cluster, 3, who, |options| options.clean_start = true).await;
    assert!(!connack.session_present);
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn the_subscriptions_of_a_session_outlive_its_node() {
    let mut cluster = three().await;
    let [who, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let (mut held, _) = session(&cluster, 3, who, |_| {}).await;
    held.subscribe(&[("kept", QoS::AtLeastOnce), ("dropped", QoS::AtLeastOnce)]).await.expect("subscribes");
    held.unsubscribe(&["dropped"]).await.expect("unsubscribes");
    cluster.kill(3).await.expect("is killed");
    let (mut held, connack) = session(&cluster, 1, who, |_| {}).await;
    assert!(connack.session_present);
    let mut publisher = connect(&cluster, 2, other).await;
    for topic in ["dropped", "kept"] {
        publisher.publish(topic, "still", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    }
    assert_eq!(next_message(&mut held).await, ("kept".into(), "still".into()));
}

/// A node that hangs still has its connections and their sessions. It must not continue either after other nodes have
/// taken over.
#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_session_whose_node_hangs_goes_on_elsewhere_and_only_there() {
    let cluster = three().await;
    let [who, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let (mut held, _) = session(&cluster, 3, who, |_| {}).await;
    held.subscribe(&[("kept", QoS::AtLeastOnce)]).await.expect("subscribes");
    cluster.pause(3);
    let (mut moved, connack) = session(&cluster, 1, who, |_| {}).await;
    assert!(connack.session_present);
    let mut publisher = connect(&cluster, 2, other).await;
    publisher.publish("kept", "meanwhile", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    assert_eq!(next_message(&mut moved).await, ("kept".into(), "meanwhile".into()));
    cluster.resume(3);
    ended(&mut held).await;
    settled(&mut moved).await;
    drop(moved);
    publisher.publish("kept", "later", QoS::AtLeastOnce, false).await.expect("is acknowledged");
    let (mut back, connack) = session(&cluster, 3, who, |_| {}).await;
    assert!(connack.session_present);
    assert_eq!(next_message(&mut back).await, ("kept".into(), "later".into()));
}

/// A will with the text `gone`.
pub fn will(topic: &str) -> Option<Will> {
    Some(Will {
        qos: QoS::AtLeastOnce,
        retain: topic.starts_with("status/"),
        topic: topic.into(),
        payload: "gone".into(),
        delay: None,
        properties: MessageProperties::default(),
    })
}

/// A device publishes "here" as soon as it is connected. The will of its earlier connection must not arrive after that
/// and stay retained.
#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_will_comes_before_all_that_the_clients_next_connection_publishes() {
    let mut cluster = three().await;
    let [who, other] = &credentials(&cluster)[..] else { panic!("dev issues two credentials") };
    let device = |options: &mut Options| {
        options.session_expiry = None;
        options.clean_start = true;
        options.will = will("status/device");
    };
    let mut watcher = connect(&cluster, 1, other).await;
    watcher.subscribe(&[("status/#", QoS::AtLeastOnce)]).await.expect("subscribes");
    let (mut held, _) = session(&cluster, 1, who, device).await;
    // The device's connection hangs, and the device reconnects to the same node or to another. In the last round its
    // node dies.
    for (round, node) in [1, 2, 3, 2, 3, 3, 2].into_iter().enumerate() {
        if round == 6 {
            cluster.kill(3).await.expect("is killed");
        }
        let (mut next, _) = session(&cluster, node, who, device).await;
        let here = format!("here {round}");
        next.publish("status/device", here.clone(), QoS::AtMostOnce, true).await.expect("is sent");
        for expected in ["gone", &here] {
            assert_eq!(next_message(&mut watcher).await.1, expected, "round {round}, at node {node}");
        }
        held = next;
    }
    held.ping().await.expect("the last connection holds");
    watcher.subscribe(&[("status/#", QoS::AtLeastOnce)]).await.expect("subscribes again");
    assert_eq!(next_message(&mut watcher).await.1, "here 6", "stays retained");
}
