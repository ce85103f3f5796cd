//! What programs that speak HTTP do with messages: publish, subscribe, and ask a client for an answer. The node's
//! workers do the rest. A subscriber is an MQTT client inside the node, so that all that holds for clients holds for
//! it. Push subscriptions have such a client too.

mod ask;
mod connect;
mod durable;
mod error;
#[cfg(test)]
pub(crate) mod fake;
mod pace;
mod publish;
mod room;
mod sessions;
mod stream;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use ask::{Asked, MOST_PATIENCE};
pub use durable::Durable;
pub use error::Refused;
use pace::Pace;
pub use publish::{Checked, Published};
use rookery_broker::Mailbox;
use rookery_broker::core::{Admitted, AuthRequest};
use rookery_cluster::clock::SharedClock;
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::ids::{BrokerId, ClientId};
use rookery_cluster::metadata::ApiToken;
use rookery_cluster::quota::{Holder, Limits, Quota};
use rookery_cluster::rng::SharedRng;
pub use room::Room;
use sessions::Sessions;
pub use stream::{Arrived, Kept, Subscription, Wanted};
use tokio::sync::watch;

use crate::auth::Denied;

/// Most subscriptions and requests for answers at one time. The API's port accepts more connections than
/// this, so there is always room for other requests.
const CONNECTIONS: Limits = Limits { node: 1536, client: 32, ..Limits::NONE };

/// The node, as far as messages over HTTP need it.
pub trait Gate: Send + Sync + 'static {
    /// Checks a client's credential.
    fn admit(&self, request: AuthRequest) -> BoxFuture<'_, Result<Admitted, Denied>>;
    /// The rights of an API token that covers the broker: every topic. `None`: the broker does not exist.
    fn admit_program(&self, broker: BrokerId, token: &ApiToken) -> Option<Admitted>;
    /// A broker, as quotas count it.
    fn holder(&self, broker: BrokerId) -> Holder;
    /// Whether the credential of `by` is still valid (P2).
    fn still_admits(&self, by: &Admitted) -> bool;
    /// The worker for all that this client does over HTTP. `None` if the node serves no clients now.
    fn worker(&self, broker: BrokerId, client: &ClientId) -> Option<Arc<Mailbox>>;
    /// A ticket for one connection with the rights of `by` and the client ID `client`.
    fn ticket(&self, by: &Admitted, client: ClientId) -> Ticket;
}

/// Admits one CONNECT from inside the node.
pub struct Ticket {
    /// The password of the CONNECT.
    pub password: String,
    /// Called when nobody needs the ticket any more.
    pub discard: Option<Box<dyn FnOnce() + Send>>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if let Some(discard) = self.discard.take() {
            discard();
        }
    }
}

/// Publishes and subscribes for programs. Cheap to clone.
#[derive(Clone)]
pub struct Messages(Arc<Inner>);

struct Inner {
    gate: Arc<dyn Gate>,
    clock: SharedClock,
    rng: SharedRng,
    pace: Pace,
    sessions: Sessions,
    connections: Quota,
    bodies: Quota,
    over: watch::Sender<bool>,
}

impl Messages {
    /// With the node's part.
    pub fn new(gate: Arc<dyn Gate>, clock: SharedClock, rng: SharedRng) -> Self {
        Self(Arc::new(Inner {
            gate,
            clock,
            rng,
            pace: Pace::default(),
            sessions: Sessions::default(),
            connections: Quota::new(CONNECTIONS),
            bodies: Quota::new(room::BODY_BYTES),
            over: watch::Sender::new(false),
        }))
    }

    /// The node's part.
    pub fn gate(&self) -> &dyn Gate {
        &*self.0.gate
    }

    /// Ends all subscriptions, because the node stops. Their programs go on at another node.
    pub fn stop(&self) {
        self.0.over.send_replace(true);
    }

    /// Resolves when [`Messages::stop`] is called.
    pub async fn stopped(&self) {
        // An error means that nobody can stop it any more.
        let _ = self.0.over.subscribe().wait_for(|over| *over).await;
    }
}
