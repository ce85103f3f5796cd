//! Runs push subscriptions: sends the messages that match a filter to a web server, an ingest, PostgreSQL or Kafka.
//!
//! A push subscription is the session of an MQTT client inside a node. Messages wait in that session's queue. Only one
//! node runs the subscription, because only one can claim the client ID.
//!
//! Four modules are pure. [`message`] gives each message its ID, [`lanes`] and [`backlog`] decide what is sent when, and
//! [`encode`] writes bodies and dead letters. [`subscription`] connects, and [`delivery`] serves one connection. [`send`],
//! [`ingest`] and [`sink`] send one batch to the [`destination`], and [`dead_letter_queue`] keeps what that rejects.

mod backlog;
pub mod dead_letter_queue;
mod delivery;
pub mod destination;
mod encode;
pub mod feature;
pub mod ingest;
mod lanes;
pub(crate) mod message;
mod send;
mod sink;
mod stats;
mod subscription;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_base::clock::SharedClock;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{IngestId, NodeId};
use rookery_base::rng::SharedRng;
use rookery_base::threads::LazyHandle;
use rookery_broker::core::Settings;
use rookery_cluster::feeds::BacklogHead;
use rookery_edge::auth::Sealer;
use rookery_edge::client::Trust;
use rookery_edge::local::Local;
use rookery_edge::outbound::{BodyBudget, Notifier, Outbound};
use rookery_ingest::log::Log;
use rookery_metadata::{Broker, State};
use rookery_shard::ClaimKey;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::lanes::REJECTED;
pub use self::stats::PushStats;

/// Asks the leader of a session's shard about its queue. `None`: no leader responds.
type FindSession = Box<dyn Fn(ClaimKey) -> BoxFuture<'static, Option<Option<BacklogHead>>> + Send + Sync>;

/// What push subscriptions need from the rest of the node.
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// The metadata, which has the subscriptions and the live nodes.
    pub state: watch::Receiver<Arc<State>>,
    /// The limits of a broker's clients.
    pub settings: fn(&State, &Broker) -> Settings,
    /// Connects to the workers, and publishes dead letters.
    pub local: Local,
    /// Decrypts the keys that sign requests, and the secrets of destinations.
    pub sealer: Sealer,
    /// The clock.
    pub clock: SharedClock,
    /// `node.domain`, with which the brokers' host names end.
    pub domain: String,
    /// Sends the requests.
    pub notifier: Notifier,
    /// Connects to PostgreSQL and Kafka.
    pub outbound: Arc<Outbound>,
    /// The CAs for destinations that name none.
    pub trust: Trust,
    /// This node's log of an ingest.
    pub ingest_log: Box<dyn Fn(IngestId) -> Option<Arc<Log>> + Send + Sync>,
    pub find_backlog: FindSession,
    pub rng: SharedRng,
    /// Bounds the bodies of the requests.
    pub bodies: BodyBudget,
    /// Shows how the subscriptions go.
    pub stats: Arc<PushStats>,
}

/// Keeps a task on `threads` for each push subscription, until this is dropped. Without any, it wakes up only when the
/// metadata changes.
pub async fn run(parts: Arc<Parts>, threads: LazyHandle) {
    let mut views = parts.state.clone();
    let (mut known, mut tasks) = (BTreeSet::new(), JoinSet::new());
    loop {
        let state = views.borrow_and_update().clone();
        for push in state.pushes().filter(|push| known.insert((push.broker, push.id))) {
            tasks.spawn_on(subscription::run(parts.clone(), push.clone()), &threads);
        }
        known.retain(|(broker, id)| state.push(*broker, *id).is_some());
        tokio::select! {
            changed = views.changed() => if changed.is_err() {
                return;
            },
            Some(ended) = tasks.join_next() => if let Err(error) = ended {
                tracing::error!(%error, "a push subscription was aborted; restart this node, and please report this");
            },
        }
    }
}
