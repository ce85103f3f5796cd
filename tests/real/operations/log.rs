//! What nodes log: while another node is dead, and about strangers.

use std::fs;

use crate::dev::until;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::harness::{Running, start, three};

fn lines(cluster: &Running, node: u64) -> Vec<String> {
    let log = fs::read_to_string(cluster.folder().join(format!("node-{node}.log"))).expect("is read");
    log.lines().map(str::to_owned).collect()
}

async fn logged(cluster: &Running, nodes: &[u64], words: &str) {
    let says = async || nodes.iter().any(|node| lines(cluster, *node).iter().any(|line| line.contains(words)));
    until(&format!("one of {nodes:?} says {words:?}"), says).await.unwrap_or_else(|error| panic!("{error}"));
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_dead_node_is_logged_when_it_goes_and_when_it_is_back() {
    let mut cluster = three().await;
    let started = [lines(&cluster, 1).len(), lines(&cluster, 2).len()];
    cluster.kill_watchdog(3);
    cluster.kill(3).await.expect("dies");
    // Until then, the others have tried many times to reach the dead node.
    logged(&cluster, &[1, 2], "the lease of node node-3 expired").await;
    for (node, before) in [1, 2].into_iter().zip(started) {
        let new = &lines(&cluster, node)[before..];
        let about = |words: &str| new.iter().filter(|line| line.contains(words)).count();
        assert_eq!(about("node node-3 is not reachable at 127.0.0.1:"), 1, "{new:#?}");
        assert_eq!(about("openraft"), 0, "{new:#?}");
        assert!(new.len() < 60, "{new:#?}");
    }
    cluster.restart(3).await.expect("comes back");
    for node in [1, 2] {
        logged(&cluster, &[node], "node node-3 is reachable again").await;
    }
}

#[tokio::test]
#[ignore = "cluster: starts real nodes"]
async fn a_stranger_writes_no_line_of_the_log() {
    let cluster = start(1).await;
    let header = URL_SAFE_NO_PAD.encode(r#"{"alg": "x\nMADE-UP \u001b[31m"}"#);
    assert!(cluster.connect(1, "c", &format!("{header}.e30.AAAA")).await.is_err());
    logged(&cluster, &[1], "MADE-UP").await;
    let line = lines(&cluster, 1).into_iter().find(|line| line.contains("MADE-UP")).expect("is logged");
    assert!(line.contains("connect refused") && !line.contains('\u{1b}'), "{line}");
}
