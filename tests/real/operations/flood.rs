//! The status and the metrics name a broker whose QoS 0 messages take all of a worker's time.

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::dev::until;
use crate::harness::{credentials, get, json_of, start};
use crate::mqtt::bad_packets::connect;

/// An empty message on the topic `t`, in MQTT 3.1.1.
const PUBLISH: [u8; 5] = [0x30, 3, 0, 1, b't'];

#[tokio::test]
#[ignore = "cluster: keeps a core busy for seconds"]
async fn a_flood_of_qos_0_is_named_until_it_ends() {
    let cluster = start(1).await;
    let (node, (client, token)) = (cluster.info().node(1), &credentials(&cluster)[0]);
    let mut socket = TcpStream::connect(&node.mqtt).await.expect("connects");
    socket.write_all(&connect(4, client, token)).await.expect("is taken");
    let flood = async move {
        let messages = PUBLISH.repeat(10_000);
        while socket.write_all(&messages).await.is_ok() {}
    };

    let warning = "broker hello in demo sends more messages than the cluster can serve; the bottleneck is the CPU of";
    let metric = r#"rookery_overloaded{bottleneck="cpu",namespace="demo",broker="hello"} 1"#;
    let is_in_status = async || json_of(&cluster, "cluster status").await["warnings"].to_string().contains(warning);
    let is_in_metrics = async || get(&node.http, "/metrics").await.expect("responds").contains(metric);
    tokio::select! {
        () = flood => panic!("the node has closed the connection"),
        named = until("the flood is named", async || is_in_status().await && is_in_metrics().await) => named.expect("it is"),
    }
    until("the warning ends", async || !is_in_status().await && !is_in_metrics().await).await.expect("it does");
}
