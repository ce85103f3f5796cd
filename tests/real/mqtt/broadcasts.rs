//! Messages with many subscribers are delivered over several turns of a worker (R21).

use rookery_broker::mqtt::codec::QoS;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::bad_packets::connect;
use crate::harness::{connect as admitted, next_message, start};

/// In MQTT 3.1.1: a subscription of the topic `t`, and an empty message on it. Both have QoS 0.
const SUBSCRIBE: [u8; 8] = [0x82, 6, 0, 1, 0, 1, b't', 0];
const PUBLISH: [u8; 5] = [0x30, 3, 0, 1, b't'];
/// Enough for three turns.
const BURST: usize = 2500;

#[tokio::test]
async fn a_burst_is_delivered_although_its_publisher_has_reset_the_connection() {
    let cluster = start(1).await;
    let credentials = Vec::from_iter(cluster.issue(3).await.expect("issues"));
    let [watcher, crowd, (client, token)] = &credentials[..] else { panic!("three credentials") };
    let (mut watcher, mut crowd) = (admitted(&cluster, 1, watcher).await, admitted(&cluster, 1, crowd).await);
    watcher.subscribe(&[("t", QoS::AtMostOnce)]).await.expect("subscribes");
    // Shared subscriptions count on the publisher's worker, however many workers there are.
    for group in 0..64 {
        crowd.subscribe(&[(&format!("$share/{group}/t"), QoS::AtMostOnce)]).await.expect("subscribes");
    }

    let mut socket = TcpStream::connect(&cluster.info().node(1).mqtt).await.expect("connects");
    socket.set_nodelay(true).expect("is set");
    socket.write_all(&[&connect(4, client, token)[..], &SUBSCRIBE].concat()).await.expect("is taken");
    socket.readable().await.expect("gets its CONNACK");
    socket.write_all(&PUBLISH.repeat(BURST)).await.expect("is taken");
    // The unread CONNACK makes this a reset, so the node fails to write the publisher's own copies.
    drop(socket);
    for _ in 0..BURST {
        assert_eq!(next_message(&mut watcher).await.0, "t");
    }
}
