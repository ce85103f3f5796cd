//! Rotation of the cluster's CA.

use std::fs;

use rookery_cluster::join::NodeFiles;
use rookery_net::pki::testing::clock;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{cluster_ca, error_of, verified};
use crate::dev::{Cluster, until};
use crate::harness::{free_address, json_of, three};

async fn all_confirmed(cluster: &Cluster) {
    let is_done = async || json_of(cluster, "cluster ca describe").await["pending_nodes"] == json!([]);
    until("all nodes confirm", is_done).await.expect("in time");
}

fn files_of(cluster: &Cluster, node: u64) -> NodeFiles {
    NodeFiles::load(&cluster.folder().join(format!("node-{node}"))).expect("reads").expect("has joined")
}

/// Whether node 1 talks to a peer with these files.
async fn is_peer(files: &NodeFiles) -> bool {
    let tls = files.tls(clock()).expect("they belong together");
    let (first, address) = files.peers.first_key_value().expect("knows node 1");
    let socket = TcpStream::connect(address).await.expect("connects");
    let stream =
        TlsConnector::from(tls.client_config()).connect(tls.server_name(*first).expect("a name"), socket).await;
    let mut stream = stream.expect("trusts node 1");
    // In TLS 1.3, the client finishes before the server has checked its certificate.
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.is_ok() && stream.read_u8().await.is_ok()
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_node_that_misses_each_step_comes_back() {
    let mut cluster = three().await;
    let mqtts = cluster.info().node(1).mqtts.clone();
    let is_trusted_with = async |bundle: &str| verified(&mqtts, "localhost", bundle).await.is_some();
    let old = cluster_ca(&cluster);

    cluster.terminate(3).await.unwrap();
    assert_eq!(json_of(&cluster, "cluster ca start").await["pending_nodes"], json!(["node-3"]));
    let both = cluster.cli(1, &["cluster", "ca", "export"]).await.unwrap();
    let new = both.strip_prefix(&old).unwrap();
    assert_eq!(cluster_ca(&cluster), both);
    assert!(is_trusted_with(&old).await && is_trusted_with(&both).await);
    assert!(error_of(&cluster, "cluster ca switch").await.contains("node-3 does not trust the new CA"));
    cluster.restart(3).await.unwrap();
    all_confirmed(&cluster).await;

    cluster.terminate(3).await.unwrap();
    let signed_by_old = files_of(&cluster, 3);
    json_of(&cluster, "cluster ca switch").await;
    assert!(!is_trusted_with(&old).await && is_trusted_with(&both).await);
    assert!(is_peer(&signed_by_old).await);
    assert!(error_of(&cluster, "cluster ca finish").await.contains("node-3 has not replaced its certificate"));
    cluster.restart(3).await.unwrap();
    all_confirmed(&cluster).await;

    cluster.terminate(3).await.unwrap();
    json_of(&cluster, "cluster ca finish").await;
    assert!(is_trusted_with(new).await);
    assert!(!is_peer(&signed_by_old).await);
    cluster.restart(3).await.unwrap();
    all_confirmed(&cluster).await;

    let token = cluster.cli(1, &["cluster", "join-token"]).await.unwrap();
    let first = signed_by_old.peers.values().next().unwrap();
    let config = format!("[node]\nname = 'node-4'\ndata_dir = 'node-4'\n[cluster]\nlisten = '{}'", free_address());
    fs::write(cluster.folder().join("new.toml"), config).unwrap();
    json_of(&cluster, &format!("cluster join {first} --token {token} --config new.toml")).await;
    assert!(is_peer(&files_of(&cluster, 4)).await);
    for node in 1..=4 {
        assert_eq!(files_of(&cluster, node).ca_pem, new, "node {node}");
    }
}
