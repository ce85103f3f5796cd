//! What a feature gets from the node.

use std::sync::Arc;

use rookery_broker::budgets::Budgets;
use rookery_cluster::clock::SharedClock;
use rookery_cluster::consensus::SharedConsensus;
use rookery_cluster::control::Handover;
use rookery_cluster::feeds::Sources;
use rookery_cluster::ids::NodeId;
use rookery_cluster::leases::driver::Lease;
use rookery_cluster::metadata::Metadata;
use rookery_cluster::net::SharedPeers;
use rookery_cluster::rng::SharedRng;

use super::hooks::Activity;
use crate::auth::Sealer;
use crate::config::Config;
use crate::outbound::Outbound;

/// The parts of a node that run before it serves clients.
pub(crate) struct Context {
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
    /// Channels to the other nodes.
    pub peers: SharedPeers,
    /// Asks other nodes about their clients.
    pub handover: Handover,
    /// Remembers how the last requests to hooks and event handlers ended.
    pub activity: Arc<Activity>,
    pub consensus: SharedConsensus,
    /// This node's replicas of shards.
    pub replicas: Sources,
}
