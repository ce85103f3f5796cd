//! Keeps this node from running beside a node of 0.1.0 or earlier. That node would wait for workers that never start here.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::NodeId;
use rookery_base::level::Level;
use rookery_cluster::join::NodeFiles;
use rookery_metadata::{Metadata, State};
use rookery_net::{PeerChannels as _, Purpose, TlsPeerChannels};
use rookery_proto::join::ReportRequest;
use rookery_proto::join::reach_client::ReachClient;
use tonic::Code;

use crate::lifecycle::NodeError;

/// How long a peer may take to answer, and the pause between two rounds of requests.
const ROUND: Duration = Duration::from_secs(2);

/// Fails if a peer answers as a node of 0.1.0 or earlier. After the migration, the metadata refuses such nodes.
pub async fn refuse_old_peers(files: &NodeFiles, view: &State, peers: &TlsPeerChannels) -> Result<(), NodeError> {
    if view.level() >= Level::QUEUES_IN_USE {
        return Ok(());
    }
    let mut nodes: BTreeSet<NodeId> = view.nodes().map(|node| node.id).chain(files.peers.keys().copied()).collect();
    nodes.retain(|node| *node != files.node && !view.was_removed(*node));
    let answers = join_all(nodes.iter().map(|node| is_old(peers, *node))).await;
    match nodes.into_iter().zip(answers).find(|(_, is_old)| *is_old) {
        Some((node, _)) => Err(NodeError::OldPeer(view.node(node).map_or(node.to_string(), |it| it.name.clone()))),
        None => Ok(()),
    }
}

/// Resolves if a node of 0.1.0 or earlier starts before the migration has ended.
pub async fn watch_for_old_peers(files: &NodeFiles, metadata: &Metadata, peers: &TlsPeerChannels) -> NodeError {
    while metadata.view().level() < Level::QUEUES_IN_USE {
        tokio::time::sleep(ROUND).await;
        if let Err(error) = refuse_old_peers(files, &metadata.view(), peers).await {
            return error;
        }
    }
    std::future::pending().await
}

/// The service `Reach` came with 0.2.0.
async fn is_old(peers: &TlsPeerChannels, node: NodeId) -> bool {
    let Some(channel) = peers.channel(node, Purpose::Control) else { return false };
    let answer = tokio::time::timeout(ROUND, ReachClient::new(channel).report(ReportRequest {})).await;
    matches!(answer, Ok(Err(status)) if status.code() == Code::Unimplemented)
}
