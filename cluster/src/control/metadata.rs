//! The metadata, as the port that leases and claims use.

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use futures_util::FutureExt;
use parking_lot::Mutex;
use rookery_base::blocking::spawn_blocking;
use rookery_base::consensus::{BoxFuture, ProposeError};
use rookery_base::ids::{BrokerId, CellId, GroupId, Incarnation, IncarnationNumber, LogIndex, NodeId};
use rookery_base::level::Level;
use rookery_metadata::{CommandBody, HomeChange, Metadata, NodeCard, Outcome, State};
use rookery_shard::{SessionLimits, SessionUse, ShardLimits};

use super::MetaPort;

/// Implements [`MetaPort`] with the real metadata, for one node.
pub struct NodeMetadata {
    cell: CellId,
    metadata: Metadata,
    /// See [`Metadata::leases`].
    leases: Metadata,
    node: NodeId,
    card: NodeCard,
    begin: Begin,
    offers: Mutex<Offers>,
}

/// Records on disk, before it returns, that the node is about to register. Gets the last incarnation in the metadata
/// and the new one.
pub type Begin = Arc<dyn Fn(IncarnationNumber, IncarnationNumber) -> io::Result<()> + Send + Sync>;

/// The incarnations that this process has tried to register.
///
/// The metadata refuses an incarnation that is not newer than the node's last one, which the node may not know: the
/// answer may have been lost, or the leader cannot send it the metadata. So the node never offers a number again that
/// may have been committed, and skips more numbers after each refusal.
#[derive(Debug, Default)]
struct Offers {
    highest: u64,
    refusals: u32,
}

/// Most numbers that are skipped after a refusal, as a power of two.
const MAX_STEP: u32 = 16;

impl Offers {
    /// The next incarnation to offer. `known` is the last one in this node's metadata.
    fn next(&mut self, known: IncarnationNumber) -> IncarnationNumber {
        self.highest = self.highest.max(known.0) + (1 << self.refusals.min(MAX_STEP));
        IncarnationNumber(self.highest)
    }

    /// Counts refusals.
    fn answered(&mut self, accepted: bool) {
        self.refusals = if accepted { 0 } else { self.refusals + 1 };
    }

    /// `offered` was certainly not written, so it can be offered again.
    fn unwritten(&mut self, offered: IncarnationNumber) {
        self.highest = offered.0 - 1;
    }
}

impl NodeMetadata {
    /// The port of `node`, which registers with `card` after it has called `begin`.
    pub fn new(metadata: Metadata, node: NodeId, card: NodeCard, begin: Begin) -> Self {
        let leases = metadata.clone();
        Self { cell: CellId::CLUSTER, metadata, leases, node, card, begin, offers: Mutex::default() }
    }

    /// The port of `node` in its home.
    pub fn of_home(metadata: Metadata, node: NodeId, cell: CellId) -> Self {
        let leases = metadata.leases(cell);
        Self { cell, leases, ..Self::new(metadata, node, NodeCard::default(), Arc::new(|_, _| Ok(()))) }
    }

    fn applied_in(&self, view: &State) -> LogIndex {
        let of_home = if self.cell == CellId::CLUSTER { 0 } else { view.leases(self.cell).applied().0 };
        LogIndex(view.applied().0 + of_home)
    }

    async fn begin(&self, last: IncarnationNumber, next: IncarnationNumber) -> Result<(), ProposeError> {
        let begin = self.begin.clone();
        match spawn_blocking(move || begin(last, next)).await {
            Ok(Ok(())) => Ok(()),
            failed => {
                tracing::error!(
                    ?failed,
                    "this start cannot be saved to lives.json, so the node does not register with the cluster"
                );
                Err(ProposeError::Unavailable)
            }
        }
    }

    async fn propose(&self, body: CommandBody) -> Result<(), ProposeError> {
        match self.leases.propose(body).await? {
            (_, Outcome::Refused(refused)) => {
                tracing::info!(%refused, "the metadata group refused");
                Err(ProposeError::Unavailable)
            }
            _ => Ok(()),
        }
    }
}

impl MetaPort for NodeMetadata {
    fn cell(&self) -> CellId {
        self.cell
    }

    fn group_of(&self, broker: BrokerId, client: &str) -> GroupId {
        self.metadata.view().group_of_client(broker, client)
    }

    fn shard_limits(&self, broker: BrokerId) -> Option<ShardLimits> {
        let view = self.metadata.view();
        let limits = &view.broker(broker)?.settings.limits;
        Some(ShardLimits::share(limits.sessions, limits.session_filter_bytes, view.shards_of_broker(broker)))
    }

    fn session_limits(&self, broker: BrokerId) -> Option<SessionLimits> {
        let view = self.metadata.view();
        let limits = &view.broker(broker)?.settings.limits;
        let most = |name| view.broker_ceiling(broker, name).unwrap_or(u64::MAX);
        let ceiling = SessionUse { sessions: most("sessions"), filter_bytes: most("session_filter_bytes") };
        let shards = view.shards_of_broker(broker);
        (view.level() >= Level::USAGE)
            .then(|| SessionLimits::new(limits.sessions, limits.session_filter_bytes, ceiling, shards))
    }

    fn deleted(&self, brokers: Vec<BrokerId>) -> BoxFuture<'_, Result<Vec<BrokerId>, ProposeError>> {
        async move {
            let state = self.metadata.read().await?;
            Ok(brokers.into_iter().filter(|broker| state.broker(*broker).is_none()).collect())
        }
        .boxed()
    }

    fn level(&self) -> Level {
        self.metadata.view().level()
    }

    fn live(&self) -> Vec<Incarnation> {
        let view = self.metadata.view();
        view.leases(self.cell)
            .live_set()
            .iter()
            .map(|(node, incarnation)| Incarnation { node: *node, number: *incarnation })
            .collect()
    }

    fn has_one_node(&self) -> bool {
        self.metadata.view().nodes().count() == 1
    }

    fn replicas(&self, group: GroupId) -> Vec<NodeId> {
        self.metadata.view().replicas(group).to_vec()
    }

    fn has_ended(&self, incarnation: Incarnation) -> bool {
        let view = self.metadata.view();
        let leases = view.leases(self.cell);
        // A recovered lease group may not know the last incarnation of a lost node.
        leases.is_expired(incarnation)
            || view.was_removed(incarnation.node) && !leases.live_set().contains_key(&incarnation.node)
    }

    fn newest(&self, node: NodeId) -> Option<Incarnation> {
        self.metadata.view().leases(self.cell).node(node).map(|record| record.incarnation())
    }

    fn has_left_groups(&self, node: NodeId) -> bool {
        self.metadata.view().has_left_groups(node)
    }

    fn applied(&self) -> LogIndex {
        self.applied_in(&self.metadata.view())
    }

    fn changed(&self, seen: LogIndex) -> BoxFuture<'_, ()> {
        let mut watch = self.metadata.watch();
        async move {
            if watch.wait_for(|state| self.applied_in(state) > seen).await.is_err() {
                // The state machine is gone, so nothing will change any more.
                std::future::pending().await
            }
        }
        .boxed()
    }

    fn register(&self) -> BoxFuture<'_, Result<Incarnation, ProposeError>> {
        async move {
            // The read succeeds only if the leader can replicate to this node. That check comes first, because
            // revocations wait for every registered node.
            let view = self.leases.read().await?;
            let known = view.leases(self.cell).node(self.node);
            if known.is_none() && self.cell != CellId::CLUSTER {
                self.propose(CommandBody::Home(HomeChange::Enrol(self.node))).await?;
            }
            let last = known.map_or(IncarnationNumber(0), |record| record.incarnation);
            let incarnation = self.offers.lock().next(last);
            self.begin(last, incarnation).await?;
            let card = self.card.clone();
            let body = CommandBody::RegisterIncarnation { node: self.node, incarnation, card };
            match self.leases.propose(body).await {
                Ok((_, Outcome::Refused(refused))) => {
                    self.offers.lock().answered(false);
                    tracing::info!(%refused, "the cluster refused this node's incarnation number; the node tries a higher one");
                    return Err(ProposeError::Unavailable);
                }
                Ok(_) => self.offers.lock().answered(true),
                Err(ProposeError::Unavailable) => {
                    self.offers.lock().unwritten(incarnation);
                    return Err(ProposeError::Unavailable);
                }
                Err(error) => return Err(error),
            }
            Ok(Incarnation { node: self.node, number: incarnation })
        }
        .boxed()
    }

    fn lead_leases(&self, term: u64) -> BoxFuture<'_, Result<(), ProposeError>> {
        self.propose(CommandBody::LeadLeases { term }).boxed()
    }

    fn expire(&self, incarnation: Incarnation, term: Option<u64>) -> BoxFuture<'_, Result<(), ProposeError>> {
        let body = match term {
            Some(term) => CommandBody::ExpireLeaseInTerm { incarnation, term },
            None => CommandBody::ExpireLease { incarnation },
        };
        self.propose(body).boxed()
    }
}
