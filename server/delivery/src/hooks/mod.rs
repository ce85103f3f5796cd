//! Asks on-publish hooks about messages. A hook is a web server of a tenant. It gets each message of the tenant's
//! broker before any subscriber does, and returns those that may go on. docs/reference/webhooks.md describes the requests.
//!
//! `queue` decides which messages make up a request, and when it begins. `batch` writes the request's body and
//! reads the answer. Both are pure. [`hook`] sends one request, and [`driver`] those of all brokers.

mod activity;
pub(crate) mod batch;
mod driver;
pub mod feature;
mod hook;
pub(crate) mod queue;
pub mod signed;
mod stats;

#[cfg(test)]
mod tests;

use std::mem;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_broker::Mailbox;
use rookery_broker::core::HookMessage;
use rookery_edge::auth::Sealer;
use rookery_edge::outbound::{Outbound, OutboundError, Request, Response};
use rookery_metadata::State;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

pub use self::activity::Activity;
pub use self::activity::Callee;
pub use self::batch::{Decision, body, decisions};
pub use self::stats::{HookStats, Outcome};

/// Sends requests to hooks.
pub trait Web: Send + Sync + 'static {
    /// Sends `request` and returns the whole answer.
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, OutboundError>>;
}

impl Web for Outbound {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, OutboundError>> {
        Box::pin(Outbound::send(self, request))
    }
}

/// What the driver needs from the rest of the node.
#[derive(Clone)]
pub struct Parts {
    /// The metadata, which says which brokers have hooks.
    pub state: watch::Receiver<Arc<State>>,
    /// Decrypts the keys that sign requests.
    pub sealer: Sealer,
    /// The clock.
    pub clock: SharedClock,
    /// `node.domain`, with which the brokers' host names end.
    pub domain: String,
    /// Sends the requests.
    pub web: Arc<dyn Web>,
    /// Counts them.
    pub stats: Arc<HookStats>,
    /// Remembers how the last requests ended.
    pub activity: Arc<Activity>,
}

/// Messages from one worker.
struct Arrived {
    answer: Arc<Mailbox>,
    messages: Vec<HookMessage>,
}

/// Messages on their way to the driver. The workers bound how many there are.
#[derive(Default)]
struct Inbox {
    arrived: Mutex<Vec<Arrived>>,
    news: Notify,
}

impl Inbox {
    fn add(&self, arrived: Arrived) {
        self.arrived.lock().push(arrived);
        self.news.notify_one();
    }

    /// Waits until there is something, and takes all.
    async fn take(&self) -> Vec<Arrived> {
        loop {
            let arrived = mem::take(&mut *self.arrived.lock());
            if !arrived.is_empty() {
                return arrived;
            }
            self.news.notified().await;
        }
    }
}

/// Asks hooks. When this is dropped, all requests end, and no further message is answered.
pub struct Hooks {
    inbox: Arc<Inbox>,
    stats: Arc<HookStats>,
    _task: JoinSet<()>,
}

impl Hooks {
    /// Starts the driver on `runtime`.
    pub fn start(parts: Parts, runtime: &Handle) -> Self {
        let (inbox, stats) = (Arc::<Inbox>::default(), parts.stats.clone());
        let mut task = JoinSet::new();
        task.spawn_on(driver::run(Arc::new(parts), inbox.clone()), runtime);
        Self { inbox, stats, _task: task }
    }

    /// Asks about `messages`. The answers come to `answer` as [`rookery_broker::Mail::Hooked`], for one publisher in the
    /// order of its messages.
    pub fn ask(&self, answer: Arc<Mailbox>, messages: Vec<HookMessage>) {
        self.stats.arrived(messages.len());
        self.inbox.add(Arrived { answer, messages });
    }
}
