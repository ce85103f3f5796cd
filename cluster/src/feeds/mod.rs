//! Connects a node's workers with the queues in shards ([why](../../../docs/internals/feeds.md)).
//!
//! **Publishes** go to shards as Raft commands, see `appends`. For everything that comes back, a node has one *link* to
//! the leader of each shard. The link brings the shard's **filters**, and the **messages** of the sessions that are
//! connected here. `following` is the node's end of a link, and `source` the leader's.

mod appender;
mod appends;
mod following;
mod link;
mod readers;
mod service;
mod source;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::task::JoinSet;

use self::appender::Appender;
use self::link::Link;
pub use self::service::add_service_to;
pub use self::source::{Source, Sources};
use crate::clock::SharedClock;
use crate::consensus::SharedConsensus;
use crate::control::SharedMeta;
use crate::handle::{ClusterEvent, FeedEvent, FeedOrder, Reader, Run, Sharding, SharedWorkerPort};
use crate::ids::{BrokerId, GroupId, Incarnation, Nonce, WorkerId};
use crate::limits::SUBACK_BARRIER;
use crate::net::SharedPeers;
use crate::sessions::QueueLimits;

/// What [`Feeds`] need.
pub struct FeedsConfig {
    /// This node and its incarnation.
    pub own: Incarnation,
    /// All shards.
    pub shards: Vec<GroupId>,
    /// The mailboxes of workers 0, 1, 2, ...
    pub workers: Vec<SharedWorkerPort>,
    /// Raft.
    pub consensus: SharedConsensus,
    /// The metadata.
    pub meta: SharedMeta,
    /// Connections to the leaders.
    pub peers: SharedPeers,
    /// The clock.
    pub clock: SharedClock,
    /// This node's replicas, for the shards that it leads itself.
    pub sources: Sources,
    /// What one queue of a broker may hold.
    pub limits: Box<dyn Fn(BrokerId) -> QueueLimits + Send + Sync>,
}

impl FeedsConfig {
    fn post(&self, worker: WorkerId, event: FeedEvent) {
        if let Some(port) = self.workers.get(usize::from(worker.0)) {
            port.post(ClusterEvent::Feed(event));
        }
    }
}

/// The shards' queues, as the workers of one incarnation use them. Cheap to clone. No call blocks.
#[derive(Clone)]
pub struct Feeds(Arc<Inner>);

struct Inner {
    config: Arc<FeedsConfig>,
    appender: Arc<Appender>,
    links: BTreeMap<GroupId, Arc<Link>>,
}

impl Feeds {
    /// Nothing is sent before [`Feeds::run`].
    pub fn new(config: FeedsConfig) -> Self {
        let config = Arc::new(config);
        let links = config.shards.iter().map(|shard| (*shard, Arc::new(Link::new(*shard, config.clone())))).collect();
        Self(Arc::new(Inner { appender: Arc::new(Appender::new(config.clone())), config, links }))
    }

    /// Runs for ever, on the threads of the shards.
    ///
    /// `known_to_all` resolves when every live node knows that this incarnation is live. Only then are filters fetched.
    /// So a SUBACK either waits for this node, or its filter was committed before this node's first read.
    pub async fn run(self, known_to_all: impl Future<Output = ()>) {
        let (Inner { config, appender, links }, mut tasks) = (&*self.0, JoinSet::new());
        tasks.spawn(appender.clone().run());
        known_to_all.await;
        links.values().for_each(|link| _ = tasks.spawn(link.clone().run()));
        loop {
            let seen = config.meta.applied();
            links.values().for_each(|link| link.update_barrier());
            config.meta.changed(seen).await;
        }
    }

    /// Sends batch `seq` of a worker to a shard. The bodies of `runs` are encoded `sessions::Publish`es.
    /// [`FeedEvent::Appended`] follows, however long that takes. The worker's credit bounds what waits.
    pub fn append(&self, worker: WorkerId, shard: GroupId, seq: u64, runs: Vec<Run>) {
        self.0.appender.push((worker, shard), seq, runs);
    }

    /// Passes on an order of the connection `nonce`. Its messages come as [`FeedEvent::Messages`].
    pub fn order(&self, shard: GroupId, to: (WorkerId, Nonce), reader: Reader, order: FeedOrder) {
        if let Some(link) = self.0.links.get(&shard) {
            link.order(to, reader, order);
        }
    }

    /// Waits until all workers of all live nodes have this version of a shard's filters. False at the timeout.
    pub async fn await_filters(&self, shard: GroupId, version: u64) -> bool {
        let Some(link) = self.0.links.get(&shard) else { return false };
        tokio::time::timeout(SUBACK_BARRIER, link.await_filters(version)).await.is_ok()
    }
}

impl Sharding for Feeds {
    fn shards(&self) -> Vec<GroupId> {
        self.0.config.shards.clone()
    }

    fn shard_of(&self, broker: BrokerId, client: &str) -> GroupId {
        self.0.config.meta.group_of(broker, client)
    }
}

impl std::fmt::Debug for Feeds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Feeds").field("own", &self.0.config.own).finish_non_exhaustive()
    }
}
