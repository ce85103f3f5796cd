//! Calls between nodes about ingests: both ends.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::ids::{IngestId, NodeId};
use rookery_base::limits::MAX_GRPC_MESSAGE_BYTES;
use rookery_net::{PeerIdentity, Purpose, SharedPeers};
use rookery_proto::ingest::ingest_peers_client::IngestPeersClient as Client;
use rookery_proto::ingest::ingest_peers_server::{IngestPeers, IngestPeersServer};
use rookery_proto::ingest::{CopyRequest, Done, Progress, ProgressRequest, RebuildOrder, SegmentName};
use tonic::transport::Channel;
use tonic::{Request, Response, Status, async_trait};

use super::feature::IngestFeature;

/// How long a node may take to answer. Two nodes can fail in turn before a publisher's acknowledgement is overdue.
const ANSWER: Duration = Duration::from_secs(3);

pub(super) async fn copy(peers: SharedPeers, node: NodeId, request: CopyRequest) -> Result<(), String> {
    in_time(client(&peers, node)?.copy(request)).await.map(drop)
}

pub(super) async fn rebuild(peers: &SharedPeers, node: NodeId, order: RebuildOrder) -> Result<(), String> {
    in_time(client(peers, node)?.start_rebuild(order)).await.map(drop)
}

pub(super) async fn release(peers: SharedPeers, node: NodeId, through: SegmentName) {
    if let Ok(mut client) = client(&peers, node) {
        // If the call is lost, the next one includes it.
        let _ = in_time(client.release(through)).await;
    }
}

fn client(peers: &SharedPeers, node: NodeId) -> Result<Client<Channel>, String> {
    peers.channel(node, Purpose::Data).map(Client::new).ok_or_else(|| "its address is unknown".to_owned())
}

async fn in_time<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    let answer = tokio::time::timeout(ANSWER, call).await.map_err(|_| "it does not respond in time")?;
    answer.map(Response::into_inner).map_err(|status| status.message().to_owned())
}

/// Answers other nodes.
pub fn service(feature: Arc<IngestFeature>) -> IngestPeersServer<IngestFeature> {
    IngestPeersServer::from_arc(feature).max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
}

fn caller<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let identity = request.extensions().get::<PeerIdentity>();
    identity.map(|peer| peer.0).ok_or_else(|| Status::unauthenticated("the connection has no node certificate"))
}

fn starting() -> Status {
    Status::unavailable("it is starting")
}

#[async_trait]
impl IngestPeers for IngestFeature {
    async fn get_progress(&self, request: Request<ProgressRequest>) -> Result<Response<Progress>, Status> {
        caller(&request)?;
        self.own_progress(IngestId(request.get_ref().ingest)).await.map(Response::new).ok_or_else(starting)
    }

    async fn copy(&self, request: Request<CopyRequest>) -> Result<Response<Done>, Status> {
        let copied = self.logs().ok_or_else(starting)?.copy(caller(&request)?, request.into_inner()).await;
        copied.map(|()| Response::new(Done {})).map_err(|error| Status::unavailable(error.to_string()))
    }

    async fn start_rebuild(&self, request: Request<RebuildOrder>) -> Result<Response<Done>, Status> {
        caller(&request)?;
        self.start_rebuild(request.into_inner()).map(|()| Response::new(Done {})).map_err(Status::unavailable)
    }

    async fn release(&self, request: Request<SegmentName>) -> Result<Response<Done>, Status> {
        self.logs().ok_or_else(starting)?.release(caller(&request)?, request.into_inner());
        Ok(Response::new(Done {}))
    }
}
