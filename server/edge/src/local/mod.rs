//! Clients inside the node. HTTP requests, push subscriptions and the clients of hubs reach a worker through an MQTT
//! [`Client`] in memory, so sessions, limits, hooks and routing hold for them as for any client.
//!
//! - `client` is that connection, and `subscriber` one that only receives. `publish` needs no connection.
//! - `http` connects for an HTTP request: for a `stream` of messages, or to `ask` a device. `durable` connects for a push
//!   subscription or a link, at the node that `placement` chooses.
//! - `body`, `pace` and `sessions` bound what HTTP requests use.

mod ask;
mod body;
mod client;
mod durable;
mod error;
mod http;
mod pace;
mod placement;
mod publish;
mod sessions;
mod stream;
mod subscriber;
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use ask::{Asked, Expected, MOST_PATIENCE};
pub use body::{BodyError, BodyMemory, MAX_DRAINED_BYTES, read_body};
pub use client::Client;
pub use durable::{Durable, SESSION_EXPIRY};
pub use error::Refused;
use pace::Pace;
pub use placement::runner;
pub use publish::{Checked, Published};
use rookery_base::clock::SharedClock;
use rookery_base::consensus::BoxFuture;
use rookery_base::ids::{BrokerId, ClientId, GroupId};
use rookery_base::quota::{Holder, Quota};
use rookery_base::rng::SharedRng;
use rookery_broker::Mailbox;
use rookery_broker::budgets::Charge;
use rookery_broker::core::{Admitted, AuthRequest};
use rookery_metadata::ApiToken;
use rookery_shard::worker_api::{ClientKey, ClientsFound};
use sessions::Sessions;
pub use stream::{Arrived, Kept, Subscription, Wanted};
use tokio::sync::watch;

use self::http::CONNECTIONS;
use crate::auth::Denied;

/// The node, as far as local clients need it.
pub trait Node: Send + Sync + 'static {
    /// Checks a client's credential.
    fn admit(&self, request: AuthRequest) -> BoxFuture<'_, Result<Admitted, Denied>>;
    /// The rights of an API token that covers the broker: every topic. `None`: the broker does not exist.
    fn admit_program(&self, broker: BrokerId, token: &ApiToken) -> Option<Admitted>;
    /// A broker, as quotas count it.
    fn holder(&self, broker: BrokerId) -> Holder;
    /// A new charge in the broker's share of the memory for clients.
    fn charge(&self, broker: BrokerId) -> Charge;
    /// Whether the credential of `by` is still valid (P2).
    fn still_admits(&self, by: &Admitted) -> bool;
    /// The worker for all that this client does. `None` if the node serves no clients now.
    fn worker(&self, broker: BrokerId, client: &ClientId) -> Option<Arc<Mailbox>>;
    /// See [`crate::pauses::after_pause`].
    fn after_pause(&self, broker: BrokerId) -> BoxFuture<'_, Result<(), Refused>>;

    /// What this node and the client's shard know of a client. `None` if the answer is incomplete.
    fn describe(&self, client: ClientKey) -> BoxFuture<'_, Option<ClientsFound>>;
    /// See `Feeds::await_filters`. The shard belongs to the cluster, not to a home.
    fn await_filters(&self, shard: GroupId, version: u64) -> BoxFuture<'_, bool>;
}

/// Connects and publishes for clients inside the node. Cheap to clone.
#[derive(Clone)]
pub struct Local(Arc<Inner>);

struct Inner {
    node: Arc<dyn Node>,
    clock: SharedClock,
    rng: SharedRng,
    pace: Pace,
    sessions: Sessions,
    connections: Quota,
    bodies: Quota,
    batches: Quota,
    over: watch::Sender<bool>,
}

impl Local {
    /// With the node's part.
    pub fn new(node: Arc<dyn Node>, clock: SharedClock, rng: SharedRng) -> Self {
        Self(Arc::new(Inner {
            node,
            clock,
            rng,
            pace: Pace::default(),
            sessions: Sessions::default(),
            connections: Quota::new(CONNECTIONS),
            bodies: Quota::new(body::BODY_BYTES),
            batches: Quota::with_impatience(publish::BATCH_BYTES),
            over: watch::Sender::new(false),
        }))
    }

    /// The node's part.
    pub fn node(&self) -> &dyn Node {
        &*self.0.node
    }

    /// The worker for the client ID `id`.
    fn worker(&self, broker: BrokerId, id: &ClientId) -> Result<Arc<Mailbox>, Refused> {
        self.0.node.worker(broker, id).ok_or_else(|| Refused::busy("this node serves no clients at the moment"))
    }

    /// Ends all subscriptions, because the node stops. Their programs go on at another node.
    pub fn stop(&self) {
        self.0.over.send_replace(true);
    }

    /// Resolves when [`Local::stop`] is called.
    pub async fn stopped(&self) {
        // An error means that nobody can stop it any more.
        let _ = self.0.over.subscribe().wait_for(|over| *over).await;
    }
}
