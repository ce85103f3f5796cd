//! The status and the metrics name the broker whose uploads use up a node's memory for transfers.

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::{key, post};
use crate::dev::until;
use crate::harness::{get, json_of, reconfigure, start};

#[tokio::test]
#[ignore = "cluster: fills a budget of a real node"]
async fn uploads_that_are_refused_for_lack_of_memory_show_in_the_status() {
    let mut cluster = start(1).await;
    // A lone ingest then gets 4 MiB for its bodies.
    reconfigure(&mut cluster, |text| format!("{text}\n[limits]\ntransfer_mib = 64\n")).await;
    let (at, key) = (&cluster.info().node(1).rest, key(&cluster, "create readings").await);
    let head =
        format!("POST /ingest HTTP/1.1\r\nhost: {at}\r\nx-api-key: {key}\r\ncontent-length: {}\r\n\r\n", 4 << 20);
    let unfinished_upload = async || {
        let mut socket = TcpStream::connect(at).await.expect("connects");
        // The node closes the connection of an upload that it refuses.
        _ = socket.write_all(&[head.as_bytes(), &vec![b' '; 3 << 20]].concat()).await;
        socket
    };

    let warning = "limits.transfer_mib is running out, and broker hello in demo holds the most";
    let is_named = async || json_of(&cluster, "cluster status").await["warnings"].to_string().contains(warning);
    let metric = r#"rookery_overloaded{bottleneck="memory",namespace="demo",broker="hello"} 1"#;
    let is_in_metrics =
        async || get(&cluster.info().node(1).http, "/metrics").await.expect("responds").contains(metric);
    let is_named_under_load = async || {
        let _uploads = [unfinished_upload().await, unfinished_upload().await];
        is_named().await && is_in_metrics().await
    };
    until("the broker is named", is_named_under_load).await.expect("it is");
    until("the warning ends", async || post(at, &key, "1").await == 202 && !is_named().await).await.expect("it does");
}
