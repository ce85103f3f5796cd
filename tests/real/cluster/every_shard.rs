//! Every node reaches every session shard, even after shards have changed their leaders while clients connected.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rookery_edge::client::{Client, Options, Scheme};
use tokio::task::JoinSet;

use crate::harness::with_all_shards;

/// Clients that connect and disconnect all the time.
const COMERS: u32 = 12;
/// Clients that connect to each node at the end. With 16 shards, one is missed in one of 500 runs.
const TRIED: u32 = 150;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "cluster: starts real nodes"]
async fn after_restarts_among_clients_every_node_admits_everybody() {
    let mut cluster = with_all_shards(3).await;
    let all: Vec<(String, String)> = cluster.issue(100).await.expect("issues").into_iter().collect();
    let over = Arc::new(AtomicBool::new(false));
    let mut comers = JoinSet::new();
    for comer in 0..COMERS {
        let mine = all.iter().skip(comer as usize).step_by(COMERS as usize);
        let node = u64::from(comer % 3) + 1;
        let ways: Vec<Options> =
            mine.map(|(client, token)| cluster.info().options(node, Scheme::Mqtt, client, token)).collect();
        comers.spawn(come_and_go(ways, over.clone()));
    }
    for node in cluster.nodes() {
        cluster.kill(node).await.expect("dies");
        cluster.restart(node).await.expect("serves again");
    }
    over.store(true, Ordering::Relaxed);
    let connected: u64 = comers.join_all().await.into_iter().sum();
    assert!(connected > 0, "nobody came");

    let tried = [cluster.issue(100).await, cluster.issue(TRIED - 100).await].map(|issued| issued.expect("issues"));
    // A refusal takes ten seconds, so all clients connect at the same time.
    let mut trials = JoinSet::new();
    for (client, token) in tried.into_iter().flatten() {
        let ways: Vec<Options> =
            cluster.nodes().into_iter().map(|id| cluster.info().options(id, Scheme::Mqtt, &client, &token)).collect();
        trials.spawn(async move {
            for (way, node) in ways.iter().zip(1..) {
                Client::connect(way).await.map_err(|error| format!("{client} at node {node}: {error}"))?;
            }
            Ok(())
        });
    }
    let refused: Vec<String> = trials.join_all().await.into_iter().filter_map(Result::err).collect();
    assert!(refused.is_empty(), "{} of {TRIED}:\n{}", refused.len(), refused.join("\n"));
}

/// How often the client was admitted.
async fn come_and_go(ways: Vec<Options>, over: Arc<AtomicBool>) -> u64 {
    let mut connected = 0;
    for way in ways.iter().cycle() {
        if over.load(Ordering::Relaxed) {
            break;
        }
        match Client::connect(way).await {
            Ok((client, _)) => {
                connected += 1;
                let _ = client.disconnect().await;
            }
            // The node may be dead at the moment.
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
    connected
}
