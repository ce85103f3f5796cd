//! Forwards publishes and interest between nodes. This is the driver of [`interest::Exchange`](crate::interest::Hub),
//! and of an ordered stream of batches from each worker of a node to each live peer.
//!
//! **Publishes.** A worker's batches stay in an [`outbox::Outbox`] until the peer has accepted them (R8). One gRPC call
//! for each worker and peer carries them. After an interruption, the next call continues where the receiver says. The
//! receiver's [`inbox::Inbox`] drops repeated batches. The others go to the workers that have subscribers of the
//! batch's brokers. Batches are acknowledged in order, several in one reply if possible. A batch is one gRPC message,
//! and this module does not decode the publishes in it.
//!
//! **Other regions** get these calls through a `tunnel` to one of their nodes, in compressed `bundles`.
//!
//! **Interest.** Each node tells each live peer which filters have subscribers, see [`crate::interest`].
//!
//! **Retained publishes** go to every live peer and into its [`Store`], see `retained`. Peers also compare their
//! stores, and a starting node copies missing messages.
//!
//! **Locks** are taken in this order: `live`, `interest`, `links`, one stream. Events for workers are posted while
//! these locks are held, which keeps them in order. A [`WorkerPort`](rookery_shard::worker_api::WorkerPort) must therefore not call
//! [`Forward`] from `post`.

pub mod fuzz;
pub mod inbox;
pub mod outbox;

mod bundles;
mod clocks;
mod data_in;
mod data_out;
mod driver;
mod interest_driver;
mod interest_in;
mod interest_out;
mod retained;
mod service;
mod stats;
mod tunnel;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use driver::Inner;
use rookery_base::clock::SharedClock;
use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, NodeId, WorkerId};
use rookery_net::SharedPeers;
use rookery_shard::worker_api::{Need, Replicas, Run, SendError, SharedWorkerPort};
use rookery_storage::retained::Members;
use rookery_storage::retained::store::Store;
pub use service::{ForwardService, Service};
pub use stats::ForwardStats;

use crate::filter_table::FilterTable;
use crate::interest::{Input, Interest};

/// The parameters of [`Forward::start`].
pub struct ForwardConfig {
    /// This node and its incarnation.
    pub own: Incarnation,
    /// The mailboxes of workers 0, 1, 2, ...
    pub workers: Vec<SharedWorkerPort>,
    /// Channels to the peers. Those of `Purpose::Data` should be configured with
    /// [`tune_endpoint`](rookery_net::tune_endpoint).
    pub peers: SharedPeers,
    /// The clock.
    pub clock: SharedClock,
    /// The runtime for streams of publishes.
    pub data: tokio::runtime::Handle,
    /// The runtime for interest. It is separate, so that interest never waits for publishes (R18).
    pub control: tokio::runtime::Handle,
    /// The store of retained messages. Without it, they are only delivered.
    pub retained: Option<Store>,
    /// Secret seed for hashing filters.
    pub seed: u64,
}

/// Forwards publishes and interest. Cheap to clone. No call blocks.
#[derive(Clone)]
pub struct Forward {
    inner: Arc<Inner>,
}

impl Forward {
    /// Starts forwarding with an empty live set. Also returns the service, to be added to the peer server. That server
    /// should be configured with [`tune_server`](rookery_net::tune_server), and its requests must carry
    /// [`PeerIdentity`](rookery_net::PeerIdentity). Workers get no `InterestComplete` before the first
    /// [`Forward::set_live`].
    pub fn start(config: ForwardConfig) -> (Forward, Service) {
        let forwarding = ForwardService::default();
        (Self::start_behind(config, &forwarding), service::service(forwarding))
    }

    /// Like [`Forward::start`], but connects to the service of `forwarding`, which runs already: a node must answer its
    /// peers before its incarnation is registered.
    pub fn start_behind(config: ForwardConfig, forwarding: &ForwardService) -> Forward {
        let inner = Inner::start(config);
        forwarding.open(Arc::clone(&inner));
        Forward { inner }
    }

    /// Sets the live peers, without this node. For peers that have left or have a new incarnation, workers get
    /// `ClusterEvent::PeerExpired`. Streams to new peers are opened. The first call must contain every node whose lease
    /// was granted before this node's own, so it needs a linearizable read (R11).
    pub fn set_live(&self, live: BTreeMap<NodeId, IncarnationNumber>) {
        self.inner.set_live(live);
    }

    /// Sets, for each live peer in another region, the node of that region by way of which it gets publishes.
    pub fn set_gateways(&self, gateways: BTreeMap<NodeId, NodeId>) {
        *self.inner.gateways.write() = gateways;
    }

    /// Sets the members of the cluster, including this node. P9 needs a majority of them.
    pub fn set_members(&self, members: Members) {
        self.inner.set_members(members);
    }

    /// The incarnations that are known to have all acknowledged retained messages on disk.
    pub fn with_all_retained(&self) -> BTreeSet<Incarnation> {
        self.inner.with_all_retained()
    }

    /// The live nodes whose wall clocks are more than `limits::CLOCKS_APART` from the majority's, and by how many
    /// milliseconds each is ahead.
    pub fn wrong_clocks(&self) -> Vec<(NodeId, i64)> {
        self.inner.wrong_clocks()
    }

    /// The nodes that must accept a retained publish that begins now.
    pub fn replicas(&self) -> Arc<Replicas> {
        self.inner.retained.as_ref().map_or_else(Arc::default, |retained| retained.replicas())
    }

    /// Queues a batch of at most `limits::FORWARD_BATCH_BYTES` from `worker` to `peer`. Gives its number, which counts
    /// from 1 for each worker and incarnation of the peer. `ClusterEvent::Accepted` or `PeerExpired` follows.
    ///
    /// # Errors
    /// The batch was not queued, and is returned. `NotLive` also means that `worker` has not yet applied the interest
    /// list that ends the peer's earlier incarnation. So numbers of two incarnations cannot be confused.
    pub fn send(&self, worker: WorkerId, peer: NodeId, runs: Vec<Run>) -> Result<u64, (SendError, Vec<Run>)> {
        self.inner.send(worker, peer, runs)
    }

    /// `worker` has a new subscription to `filter`, which is valid and may have a `$share` prefix.
    /// `ClusterEvent::Barrier` with the same `token` follows. The worker adds the filter to its own index before this
    /// call.
    pub fn subscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, need: Need, token: u64) {
        self.inner.input(Input::Subscribe { worker, interest: Interest { broker, filter }, need, token });
    }

    /// `worker` has no more subscribers to `filter` with this need. Call this also after a barrier that timed out.
    pub fn unsubscribe(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>, need: Need) {
        self.inner.input(Input::Unsubscribe { worker, interest: Interest { broker, filter }, need });
    }

    /// See [`Input::UnsubscribeSoon`].
    pub fn unsubscribe_soon(&self, worker: WorkerId, broker: BrokerId, filter: Arc<str>) {
        self.inner.input(Input::UnsubscribeSoon { worker, interest: Interest { broker, filter } });
    }

    /// `worker` has applied all `ClusterEvent::Interest` lists up to `token`.
    pub fn interest_seen(&self, worker: WorkerId, token: u64) {
        self.inner.input(self.inner.note_seen(worker, token));
    }

    /// Waits until every live peer has sent its interest. A peer sends it only to incarnations that it knows to be live.
    /// Then waits for the peers' time, because this node's own clock may be behind.
    pub async fn heard_from_all(self) {
        // The sender lives as long as `self`.
        let _ = self.inner.complete.subscribe().wait_for(|complete| *complete).await;
        if let Some(retained) = &self.inner.retained {
            retained.until_time_is_known().await;
        }
    }

    /// The table through which the workers get filters.
    pub fn filters(&self) -> FilterTable {
        self.inner.filters.clone()
    }

    /// Counters since the start.
    pub fn stats(&self) -> ForwardStats {
        self.inner.stats()
    }

    /// Ends all streams and tasks. Workers get no events. Nothing can be sent afterwards. Dropping all handles does not
    /// stop forwarding, because the tasks share the state.
    pub fn stop(&self) {
        self.inner.stop();
    }
}

#[cfg(test)]
mod tests;
