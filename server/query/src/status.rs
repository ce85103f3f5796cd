//! Queries about the state of a node and of what it delivers.

mod links;
mod pushes;

use std::time::Duration;

use rookery_base::ids::IngestId;
use rookery_cluster::join::reach::Report;
use rookery_net::Purpose;
use rookery_proto::ingest::ingest_peers_client::IngestPeersClient;
use rookery_proto::ingest::{Progress, ProgressRequest};
use rookery_proto::join::ReportRequest;
use rookery_proto::join::reach_client::ReachClient;
use tonic::Status;

pub use self::links::{LinkCounts, LinkProgress, LinkStatus, SeenLink};
pub use self::pushes::{PushProgress, PushStatus, SeenPush};
use crate::{Peer, Query};

/// Which peers and shards the node does not reach, and how far its drain is.
#[derive(Clone)]
pub struct NodeStatus;

impl Query for NodeStatus {
    type Reply = Report;

    fn deadline(&self) -> Duration {
        Duration::from_secs(2)
    }

    async fn send(self, to: Peer<'_>) -> Result<Report, Status> {
        Ok(ReachClient::new(to.channel(Purpose::Control)?).report(ReportRequest {}).await?.into_inner().into())
    }
}

/// The progress of an ingest on the node.
#[derive(Clone)]
pub struct IngestStatus(pub IngestId);

impl Query for IngestStatus {
    type Reply = Progress;

    async fn send(self, to: Peer<'_>) -> Result<Progress, Status> {
        let request = ProgressRequest { ingest: self.0.0 };
        Ok(IngestPeersClient::new(to.channel(Purpose::Data)?).get_progress(request).await?.into_inner())
    }
}
