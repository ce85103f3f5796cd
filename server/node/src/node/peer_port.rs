//! The port for other nodes and for nodes that join.

use std::io;
use std::sync::Arc;

use rookery_base::consensus::BoxFuture;
use rookery_base::ids::NodeId;
use rookery_cluster::feeds;
use rookery_cluster::join::crashes::CrashService;
use rookery_cluster::join::reach::ReachService;
use rookery_cluster::join::{AddressExchange, JoinAuthority, address_service, join_service};
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::message_stores::MessageStores;
use rookery_config::ClusterConfig;
use rookery_delivery::ingest;
use rookery_metadata::Metadata;
use rookery_net::pki::NodeTls;
use rookery_net::{Gate, PeerGate, PeerServer, PeerThreads, Relay, SharedNet, TlsPeerChannels, serve_peers};
use rookery_raft::Groups;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::service::Routes;

use super::cells::Cells;
use crate::homes;
use crate::peers::links::Links;

/// The parts that answer calls to the peer port.
pub struct PeerPort {
    pub config: ClusterConfig,
    pub net: SharedNet,
    pub tls: Arc<NodeTls>,
    pub groups: Groups,
    pub metadata: Metadata,
    pub lease: Lease,
    pub links: Arc<Links>,
    /// This node's name.
    pub name: String,
    pub cells: Arc<Cells>,
    pub authority: Arc<dyn JoinAuthority>,
    /// The parts of the tunnel service, and its limit on proxied connections.
    pub tunnels: (Arc<homes::Parts>, usize),
    pub messages: Arc<MessageStores>,
    pub threads: PeerThreads,
    pub channels: Arc<TlsPeerChannels>,
    /// The other nodes' last known addresses. After a crash, the metadata on this node's disk may have older ones.
    pub last_known: Vec<String>,
}

/// The open port. Dropping this value does not close it.
pub struct Serving {
    stop: oneshot::Sender<()>,
    task: JoinHandle<io::Result<()>>,
}

impl PeerPort {
    /// Opens the port.
    ///
    /// # Errors
    /// The port cannot be opened.
    pub async fn open(self) -> io::Result<Serving> {
        let listener = self.net.listen(self.config.listen).await?;
        let gate: PeerGate = Arc::new(Members(self.metadata));
        let exchange = Arc::new(AddressExchange {
            own_address: self.config.advertised(self.config.listen),
            net: self.net.clone(),
            tls: self.tls.clone(),
            peers: self.channels.clone(),
            gate: gate.clone(),
        });
        let more = self.config.seeds.into_iter().chain(self.last_known).collect();
        let (links, lease, introduced) = (self.links.clone(), self.lease.clone(), exchange.clone());
        let introducing = async move { links.introduce(introduced, lease, more).await };
        let report = Box::new(move || self.links.report());
        let reach = ReachService { name: self.name, net: self.net.clone(), tls: self.tls.clone(), report };
        let cluster = self.cells.cluster();
        let mut peers = Routes::builder();
        self.groups.add_service_to(&mut peers);
        cluster.queries.clone().add_service_to(&mut peers);
        homes::add_service_to(&mut peers, self.tunnels.0, self.tunnels.1);
        self.messages.add_service_to(&mut peers);
        feeds::add_service_to(&mut peers, cluster.shards.sources(), Arc::new(self.groups.clone()));
        peers.add_service(address_service(exchange));
        peers.add_service(reach.server());
        peers.add_service(crashes(self.cells.clone(), self.groups.clone()).server());
        peers.add_service(ingest::peer_service(cluster.features.ingest.clone()));
        let mut joins = Routes::builder();
        joins.add_service(join_service(self.authority));
        let server = PeerServer {
            listener,
            tls: self.tls,
            gate: gate.clone(),
            peers: self.cells.routes.clone().behind(peers.routes()),
            threads: self.threads,
            joins: Some(joins.routes()),
            relay: Some(Relay::new(self.channels, gate)),
        };
        let (stop, stopped) = oneshot::channel::<()>();
        #[expect(clippy::disallowed_methods, reason = "ended and awaited by `Serving::close`")]
        let task = tokio::spawn(async move {
            let stopped = Box::pin(async { drop(stopped.await) });
            tokio::select! {
                served = serve_peers(server, stopped) => served,
                () = introducing => Ok(()),
            }
        });
        Ok(Serving { stop, task })
    }
}

fn crashes(cells: Arc<Cells>, groups: Groups) -> CrashService {
    CrashService {
        leases: Box::new(move |cell| Some(cells.get(cell)?.meta.clone())),
        elect_without: Box::new(move |node| groups.note_lost(node)),
    }
}

/// Refuses nodes that were removed. An unknown node with a valid certificate is admitted. It may have joined while this
/// node was down, and may even lead the metadata group now.
struct Members(Metadata);

impl Gate for Members {
    fn admits(&self, node: NodeId) -> bool {
        !self.0.view().was_removed(node)
    }

    fn removed(&self, node: NodeId) -> BoxFuture<'static, ()> {
        let mut views = self.0.watch();
        Box::pin(async move {
            if views.wait_for(|view| view.was_removed(node)).await.is_err() {
                std::future::pending().await
            }
        })
    }
}

impl Serving {
    /// Closes the port and every connection.
    pub async fn close(self) {
        let _ = self.stop.send(());
        match self.task.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "the peer port failed while it closed"),
            Err(error) => tracing::error!(%error, "the task of the peer port failed"),
        }
    }
}
