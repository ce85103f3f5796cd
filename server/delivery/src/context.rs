//! What a feature gets from the node.

use std::sync::Arc;

use rookery_base::clock::SharedClock;
use rookery_base::consensus::SharedConsensus;
use rookery_base::headroom::Headroom;
use rookery_base::ids::NodeId;
use rookery_base::rng::SharedRng;
use rookery_broker::budgets::Budgets;
use rookery_cluster::feeds::Sources;
use rookery_cluster::leases::driver::Lease;
use rookery_config::Config;
use rookery_edge::auth::Sealer;
use rookery_edge::outbound::Outbound;
use rookery_metadata::Metadata;
use rookery_net::SharedPeers;
use rookery_query::Queries;

use super::hooks::Activity;

/// The parts of a node that run before it serves clients.
pub struct Context {
    pub node: NodeId,
    pub config: Config,
    pub clock: SharedClock,
    pub rng: SharedRng,
    pub metadata: Metadata,
    pub lease: Lease,
    /// Decrypts the secrets in the metadata.
    pub sealer: Sealer,
    /// Sends requests to URLs of tenants.
    pub outbound: Arc<Outbound>,
    pub budgets: Arc<Budgets>,
    /// The memory for work that exceeds its budget.
    pub headroom: Headroom,
    /// Channels to the other nodes.
    pub peers: SharedPeers,
    pub queries: Queries,
    /// Remembers how the last requests to hooks and event handlers ended.
    pub activity: Arc<Activity>,
    pub consensus: SharedConsensus,
    /// This node's replicas of shards.
    pub replicas: Sources,
}
