//! The traits between drivers.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::consensus::{BoxFuture, ProposeError};
use rookery_base::distance::Distance;
use rookery_base::ids::{BrokerId, CellId, Epoch, GroupId, Incarnation, LogIndex, NodeId, SessionId};
use rookery_base::level::Level;
use rookery_proto::control::{ClientsRequest, ClientsResponse};
use rookery_shard::worker_api::SessionGrant;
use rookery_shard::{ClaimKey, Claimant, Refusal, SessionLimits, ShardLimits};
use tonic::Status;

use crate::leases::{Renewal, Verdict};

/// What leases, claims and placement need of the metadata. Except for `deleted`, reads use the state that this node has
/// applied. In the cell of a home, "group 0" stands for its lease group.
pub trait MetaPort: Send + Sync + 'static {
    /// The cell whose leases this is about.
    fn cell(&self) -> CellId {
        CellId::CLUSTER
    }
    /// The shard that a client belongs to (R6).
    fn group_of(&self, broker: BrokerId, client: &str) -> GroupId;
    /// What a broker may have in one shard. `None` if this node does not know the broker.
    fn shard_limits(&self, broker: BrokerId) -> Option<ShardLimits>;
    /// What a broker may have in all shards. It replaces `shard_limits` once all nodes can count sessions.
    fn session_limits(&self, _broker: BrokerId) -> Option<SessionLimits> {
        None
    }
    /// Those of `brokers` that do not exist. This may include a broker that was created after the call began.
    fn deleted(&self, brokers: Vec<BrokerId>) -> BoxFuture<'_, Result<Vec<BrokerId>, ProposeError>>;
    /// The committed level (R17).
    fn level(&self) -> Level;
    /// The live set: every incarnation whose lease has not expired in group 0.
    fn live(&self) -> Vec<Incarnation>;
    /// Whether group 0 has committed the end of `incarnation`: its lease expired, or its node registered a later one.
    fn has_ended(&self, incarnation: Incarnation) -> bool;
    /// Whether the cluster has one node, counting those that are joining or down.
    fn has_one_node(&self) -> bool {
        false
    }
    /// The nodes that should hold a group.
    fn replicas(&self, group: GroupId) -> Vec<NodeId>;
    /// The latest incarnation of a node, as far as this node knows.
    fn newest(&self, node: NodeId) -> Option<Incarnation>;
    /// Whether this node is being removed and no group needs it any more. Then its lease is not renewed.
    fn has_left_groups(&self, node: NodeId) -> bool;
    /// The last log index of the metadata that this node has applied. A home adds that of its lease group.
    fn applied(&self) -> LogIndex;
    /// Waits until this node has applied an index after `seen`.
    fn changed(&self, seen: LogIndex) -> BoxFuture<'_, ()>;
    /// Registers a new incarnation of this node, which ends all earlier ones (R3).
    fn register(&self) -> BoxFuture<'_, Result<Incarnation, ProposeError>>;
    /// Called by the leader of group 0 in `term`. From now on, leaders of earlier terms cannot end incarnations. Their
    /// proposals may arrive late, and would end a lease that the new leader has renewed.
    fn lead_leases(&self, term: u64) -> BoxFuture<'_, Result<(), ProposeError>>;
    /// Ends `incarnation`. `term` is that of the leader of group 0. It is `None` if the node itself stops serving.
    fn expire(&self, incarnation: Incarnation, term: Option<u64>) -> BoxFuture<'_, Result<(), ProposeError>>;
}

/// The metadata, shared.
pub type SharedMeta = Arc<dyn MetaPort>;

/// Waits until `holds` is true of the metadata that this node has applied.
pub(super) async fn until(meta: &SharedMeta, holds: impl Fn(&dyn MetaPort) -> bool) {
    loop {
        let seen = meta.applied();
        if holds(&**meta) {
            return;
        }
        meta.changed(seen).await;
    }
}

/// News from a shard's leader about the claim of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The connection.
    pub to: Claimant,
    /// The client.
    pub key: ClaimKey,
    /// What happened.
    pub kind: NoticeKind,
}

/// What happened to a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoticeKind {
    /// The waiting connection now serves.
    Granted {
        /// The epoch of the grant.
        epoch: Epoch,
        /// Its session, if that outlives the connection, or did so before.
        session: Option<SessionGrant>,
    },
    /// The connection must stop serving, and release.
    Revoked {
        /// The epoch of its grant.
        epoch: Epoch,
    },
    /// The waiting connection does not get the claim.
    Refused(Refusal),
}

/// Takes calls of other nodes for this node's connections and replicas. Nothing here blocks.
pub trait ClaimsPort: Send + Sync + 'static {
    /// Takes notices for this node's connections.
    fn notices(&self, notices: Vec<Notice>);
    /// Those of `sessions` that have ended, as far as this node's replica of `group` knows. `None` if it has no
    /// replica.
    fn ended(&self, group: GroupId, sessions: &[SessionId]) -> Option<Vec<SessionId>>;
}

/// Calls to other nodes.
pub trait ControlClient: Send + Sync + 'static {
    /// The measured distance to `node`; zero if it is not known.
    fn distance(&self, _node: NodeId) -> Distance {
        Distance::default()
    }
    /// Asks `leader` to renew the lease of an incarnation of this node.
    fn renew(&self, leader: NodeId, renewal: Renewal) -> BoxFuture<'_, Result<Verdict, ControlError>>;
    /// Sends notices to a node.
    fn notify(&self, to: NodeId, notices: Vec<Notice>) -> BoxFuture<'_, Result<(), ControlError>>;
    /// Asks a replica of `group` which of `sessions` have ended.
    fn ended(
        &self,
        node: NodeId,
        group: GroupId,
        sessions: Vec<SessionId>,
    ) -> BoxFuture<'_, Result<Vec<SessionId>, ControlError>>;
    /// Asks `node` for its number of subscribers to each of `filters`. `own` is the incarnation that asks.
    fn subscribers(
        &self,
        node: NodeId,
        own: Incarnation,
        broker: BrokerId,
        filters: Arc<[Arc<str>]>,
    ) -> BoxFuture<'_, Result<Vec<u32>, ControlError>>;
    /// Tells the metadata leader that an incarnation does not carry out a revocation.
    fn report_stuck(&self, leader: NodeId, incarnation: Incarnation) -> BoxFuture<'_, Result<(), ControlError>>;
    /// Waits until `node` applies the metadata up to `index`, and gives its incarnation.
    fn wait_applied(
        &self,
        node: NodeId,
        index: LogIndex,
        within: Duration,
    ) -> BoxFuture<'_, Result<Incarnation, ControlError>>;
}

/// What this node tells other nodes about itself.
pub trait StatusPort: Send + Sync + 'static {
    /// Passes a query on to its handler.
    fn clients(&self, request: ClientsRequest) -> BoxFuture<'_, Result<ClientsResponse, Status>>;
    /// The highest level to which the cluster may rise for `incarnation`. `None` if that is not this node's.
    fn ready_for(&self, incarnation: Incarnation) -> Option<Level>;
}

/// The subscribers of this node's workers.
pub trait SubscribersPort: Send + Sync + 'static {
    /// Number of subscribers to each of `filters`. Filters without a limit are not counted. Does not block.
    fn subscribers(&self, broker: BrokerId, filters: &[Arc<str>]) -> Vec<u32>;
}

/// Calls to other nodes, shared.
pub type SharedControl = Arc<dyn ControlClient>;

/// A call to another node failed. It may have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// There is no address or no connection.
    #[error("the node cannot be reached")]
    Unreachable,
    /// The other node refused, or its answer was malformed.
    #[error("the node responded: {0}")]
    Status(String),
}

/// The part of P2 that concerns workers, see [`ControlService`].
///
/// [`ControlService`]: super::ControlService
pub trait AppliedPort: Send + Sync + 'static {
    /// Waits until every worker applies the metadata of `index`. The node itself has applied it already.
    fn workers_applied(&self, index: LogIndex) -> BoxFuture<'_, ()>;
}
