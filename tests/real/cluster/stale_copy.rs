//! Data folders that were replaced by older copies lack data that the nodes had confirmed. The nodes notice it, and no
//! acknowledged metadata is lost.

use std::fs;
use std::time::Duration;

use crate::dev::until;
use tokio::process::Command;
use tokio::time::timeout;

use crate::harness::{Running, connect, credentials, get, output, three};

/// Replaces the data folders of these nodes by copies from before their last start and before a namespace was created.
async fn put_back(cluster: &mut Running, nodes: &[u64]) {
    let folder = |node: &u64| cluster.folder().join(format!("node-{node}"));
    let folders: Vec<_> = nodes.iter().map(|node| (folder(node), folder(node).with_extension("copy"))).collect();
    kill(cluster, nodes).await;
    for (data, copy) in &folders {
        output(Command::new("cp").arg("-r").args([data, copy])).await;
    }
    start(cluster, nodes).await;
    for node in nodes {
        cluster.serves(*node).await.expect("comes back");
    }
    cluster.cli(1, &["namespace", "create", "later"]).await.expect("creates");
    kill(cluster, nodes).await;
    for (data, copy) in &folders {
        fs::remove_dir_all(data).expect("removes");
        fs::rename(copy, data).expect("puts back");
    }
    if nodes.len() > 1 {
        // Without a restart, node 1 would lead again as soon as the others answer, and they would simply catch up.
        kill(cluster, &[1]).await;
        start(cluster, &[1]).await;
        let at = &cluster.info().node(1).http;
        let is_alone = async || get(at, "/readyz").await.is_some_and(|said| said.contains("not ready"));
        until("node 1 runs without a majority", is_alone).await.unwrap_or_else(|error| panic!("{error}"));
    }
    start(cluster, nodes).await;
}

/// Starts killed nodes. Does not wait until they serve, because that may need all of them.
async fn start(cluster: &mut Running, nodes: &[u64]) {
    for node in nodes {
        let _ = timeout(Duration::from_millis(100), cluster.restart(*node)).await;
    }
}

async fn kill(cluster: &mut Running, nodes: &[u64]) {
    for node in nodes {
        cluster.kill(*node).await.expect("dies");
    }
}

async fn knows_the_namespace(cluster: &Running, node: u64) -> bool {
    cluster.cli(node, &["namespace", "list"]).await.is_ok_and(|list| list.contains("later"))
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_node_with_an_older_copy_gets_what_it_lacks() {
    let mut cluster = three().await;
    let [client, _] = credentials(&cluster).try_into().expect("dev issues two credentials");
    put_back(&mut cluster, &[3]).await;
    connect(&cluster, 3, &client).await;
    assert!(knows_the_namespace(&cluster, 3).await);
    // Node 3 is a full voter again: without node 1, two nodes must agree.
    cluster.kill(1).await.expect("dies");
    cluster.cli(3, &["namespace", "create", "latest"]).await.expect("creates");
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn if_most_nodes_have_older_copies_the_newest_data_stays() {
    let mut cluster = three().await;
    put_back(&mut cluster, &[2, 3]).await;
    for node in [2, 3] {
        let at = &cluster.info().node(node).http;
        let says = async || get(at, "/readyz").await.is_some_and(|said| said.contains("lives.json"));
        until("it says what to do", says).await.unwrap_or_else(|error| panic!("{error}"));
    }
    cluster.kill(2).await.expect("dies");
    fs::remove_file(cluster.folder().join("node-2/lives.json")).expect("removes");
    start(&mut cluster, &[2]).await;
    for node in [1, 2, 3] {
        let knows = async || knows_the_namespace(&cluster, node).await;
        until("all nodes know what was created last", knows).await.unwrap_or_else(|error| panic!("{error}"));
    }
}
