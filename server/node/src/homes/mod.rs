//! Reaches the nodes of a broker's home from any node ([why](../../../../docs/internals/homes.md)).
//!
//! A node's `proxy` takes the connections and publishes that none of its own workers can serve. It sends them through a
//! `tunnel` to a node of the home, where `accept` gives them to a worker. `pump` moves the bytes at both ends. `calls` are
//! questions about a home.

mod accept;
mod proxy;
mod pump;
mod tunnel;
mod wire;

use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::SharedClock;
use rookery_base::ids::{BrokerId, ClientId, NodeId};
use rookery_base::threads::LazyHandle;
use rookery_broker::Mailbox;
use rookery_broker::budgets::{Budgets, Hold, Payer};
use rookery_broker::core::Transport;
use rookery_cluster::leases::driver::Lease;
use rookery_edge::refusals::Refusal;
use rookery_metadata::Metadata;
use rookery_net::SharedPeers;

pub use self::accept::add_service_to;
pub use self::proxy::Proxy;

/// The workers of this node.
pub trait Workers: Send + Sync + 'static {
    /// The worker for a client, if this node serves its broker now.
    fn worker(&self, broker: BrokerId, client: &ClientId) -> Option<Arc<Mailbox>>;
    /// See [`rookery_broker::core::View::elsewhere`].
    fn elsewhere(&self, transport: Transport) -> Option<String>;
    /// Takes note of a client that the proxy turns away.
    fn refused(&self, refusal: Refusal);
}

/// What both ends of a tunnel need of their node.
pub struct Parts {
    pub node: NodeId,
    pub clock: SharedClock,
    pub metadata: Metadata,
    /// The node's lease of the cluster.
    pub lease: Lease,
    pub peers: SharedPeers,
    pub budgets: Arc<Budgets>,
    pub workers: Arc<dyn Workers>,
    /// For the connections. They must not delay Raft, leases or publishes (R18).
    pub threads: LazyHandle,
}

impl Parts {
    /// Resolves when a tunnel to or from `peer` must end. A node that is cut off hears nothing of its peer's lease.
    async fn tunnel_ends(&self, peer: NodeId) {
        let mut own = self.lease.status();
        tokio::select! {
            _ = own.wait_for(|status| !status.held) => {}
            () = self.lease_ends(peer) => {}
        }
    }

    /// Counts the packets of a program towards its broker's memory. `None` if there is no room.
    fn hold<'a>(&self, broker: BrokerId, packets: impl Iterator<Item = &'a Bytes>) -> Option<Hold> {
        let mut hold = self.budgets.of(Payer::Broker(broker)).hold();
        hold.resize(packets.map(Bytes::len).sum()).ok().map(|()| hold)
    }

    /// Resolves when the cluster ends the lease that `node` has now, or gets next.
    async fn lease_ends(&self, node: NodeId) {
        let mut views = self.metadata.watch();
        // An error means that this node stops.
        let _ = views.wait_for(|view| view.live_set().contains_key(&node)).await;
        let held = views.borrow().live_set().get(&node).copied();
        let _ = views.wait_for(|view| view.live_set().get(&node) != held.as_ref()).await;
    }
}
