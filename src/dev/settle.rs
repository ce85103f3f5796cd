//! Waits until the cluster is complete: every node has its lease, and every Raft group its replicas and a leader.

use std::time::Duration;

use rookery_admin::api::health::DRAINED;
use rookery_proto::admin::cluster_client::ClusterClient;
use rookery_proto::admin::{StatusReply, StatusRequest};
use tonic::transport::Endpoint;

use super::demo::{authorized, cause};

/// Time limit. An idle machine needs a few seconds, a busy one more.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two checks.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time limit for one answer.
const CALL: Duration = Duration::from_secs(5);

/// Waits until every node is ready or drained, sees as many live leases as there are nodes, and misses nothing.
/// `nodes` has their numbers and the addresses of their administration APIs.
///
/// # Errors
/// What was missing at the end of the time limit. It may still come.
pub async fn settled(nodes: &[(u64, String)], token: &str) -> Result<(), String> {
    let mut missing = String::new();
    let all = async {
        for (id, grpc) in nodes {
            while let Err(why) = look(grpc, token, nodes.len()).await {
                missing = format!("node {id}: {why}");
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
    };
    let done = tokio::time::timeout(PATIENCE, all).await.is_ok();
    if done { Ok(()) } else { Err(missing) }
}

/// Whether a node is ready; if not, why. With `waits`, a node that is not drained gets some time.
pub async fn ready(grpc: &str, token: &str, waits: bool) -> Result<(), String> {
    let starting = async {
        // A node that has just joined refuses the token until it has the metadata.
        while waits && !status(grpc, token).await.is_ok_and(|status| status.ready || is_drained(&status)) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let _in_time_or_not = tokio::time::timeout(PATIENCE, starting).await;
    let status = status(grpc, token).await?;
    if status.ready { Ok(()) } else { Err(status.not_ready_because) }
}

fn is_drained(status: &StatusReply) -> bool {
    status.not_ready_because == DRAINED
}

async fn status(grpc: &str, token: &str) -> Result<StatusReply, String> {
    let endpoint = Endpoint::from_shared(format!("http://{grpc}")).map_err(|error| error.to_string())?;
    let no_answer = |error| format!("its administration API at {grpc} does not respond: {}", cause(&error));
    let channel = endpoint.timeout(CALL).connect().await.map_err(no_answer)?;
    let request = authorized(token, StatusRequest::default()).map_err(|status| status.message().to_owned())?;
    let status = ClusterClient::new(channel).status(request).await.map_err(|status| status.message().to_owned())?;
    Ok(status.into_inner())
}

async fn look(grpc: &str, token: &str, nodes: usize) -> Result<(), String> {
    let status = status(grpc, token).await?;
    if !status.ready && !is_drained(&status) {
        return Err(status.not_ready_because);
    }
    let live = status.leases.iter().filter(|lease| lease.state == "live").count();
    if live < nodes {
        return Err(format!("sees {live} live leases, not {nodes}"));
    }
    if status.settled { Ok(()) } else { Err(status.not_settled_because) }
}
