//! Reports a crashed node to its peers, so that they can take over before its lease expires (R2).

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_base::ids::{CellId, Incarnation, IncarnationNumber, NodeId};
use rookery_base::limits::LEASE;
use rookery_base::names::named;
use rookery_net::pki::NodeTls;
use rookery_net::{Net, PeerIdentity};
use rookery_proto::join::crashes_client::CrashesClient;
use rookery_proto::join::crashes_server::{Crashes, CrashesServer};
use rookery_proto::join::{CrashReply, CrashReport};
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use super::client::member_at;
use crate::control::SharedMeta;

/// Pause before the end of an incarnation is proposed again.
const RETRY: Duration = Duration::from_millis(20);
/// Largest report, bytes. A node is in two cells at a time.
const MAX_REPORT_BYTES: usize = 4 << 10;

/// The last incarnation that a process has registered in each cell.
pub type Registered = BTreeMap<CellId, IncarnationNumber>;

/// Reports to the nodes at `addresses` that the process which has `registered` has ended. The caller must have proof of
/// that. Returns when each node has answered, or when the leases have expired anyway.
pub async fn report(net: &dyn Net, tls: &NodeTls, addresses: impl Iterator<Item = &String>, registered: &Registered) {
    let report = CrashReport { incarnations: registered.iter().map(|(cell, number)| (cell.0, number.0)).collect() };
    let tell = async |at: &String| {
        let (_, channel) = member_at(net, tls, at).await.ok()?;
        CrashesClient::new(channel).report(report.clone()).await.ok()
    };
    // Whatever fails here, the leases still expire.
    let _ = timeout(LEASE, join_all(addresses.map(tell))).await;
}

/// Takes the reports of other nodes' watchdogs.
pub struct CrashService {
    /// The leases of a cell, if this node is in it.
    pub leases: Box<dyn Fn(CellId) -> Option<SharedMeta> + Send + Sync>,
    /// Starts elections in the groups that a node has led.
    pub elect_without: Box<dyn Fn(NodeId) + Send + Sync>,
}

impl CrashService {
    /// The service for members (`net::PeerServer::peers`).
    pub fn server(self) -> CrashesServer<Self> {
        CrashesServer::new(self).max_decoding_message_size(MAX_REPORT_BYTES)
    }

    async fn end(&self, cell: CellId, incarnation: Incarnation) {
        let Some(leases) = (self.leases)(cell).filter(|leases| !leases.has_ended(incarnation)) else { return };
        let (name, group) = (named(incarnation.node), cell.lease_group());
        tracing::warn!(%incarnation, %group, "node {name} has crashed; its clients are free to connect elsewhere");
        (self.elect_without)(incarnation.node);
        while !leases.has_ended(incarnation) && leases.expire(incarnation, None).await.is_err() {
            sleep(RETRY).await;
        }
    }
}

#[tonic::async_trait]
impl Crashes for CrashService {
    async fn report(&self, request: Request<CrashReport>) -> Result<Response<CrashReply>, Status> {
        let Some(&PeerIdentity(node)) = request.extensions().get() else {
            return Err(Status::unauthenticated("the connection has no node certificate"));
        };
        let end = |(cell, number)| self.end(CellId(cell), Incarnation { node, number: IncarnationNumber(number) });
        match timeout(LEASE, join_all(request.into_inner().incarnations.into_iter().map(end))).await {
            Ok(_) => Ok(Response::new(CrashReply {})),
            Err(_) => Err(Status::unavailable("no majority has committed the end of the lease")),
        }
    }
}
