//! Serves the clients and the REST API of Azure Web PubSub. docs/internals/hubs.md says how, and why.
//!
//! Each client has a task here, and that task is an MQTT 5 client of a worker. So limits, hooks, claims and routing hold
//! for it as for any client. The task adds what MQTT does not have: users, roles, events, and orders of the REST API.
//! Workers and shards know nothing of these.
//!
//! - `serve` answers HTTP requests, `admit` checks their tokens, and `rest` carries out those of the REST API.
//! - `members` knows this node's connections. `orders` carries out the REST calls of any node on them. `select`
//!   applies the filters of those calls, and `address` delivers their messages.
//! - `notes` stores the `fields` of a connection in its shard. `search` finds such stored sessions, and `stored` carries
//!   out REST calls on them. `leftovers` finishes those that have ended.
//! - `mqtt` and `json` admit clients and run their tasks. A pure `session` translates between a client's `socket` and its
//!   worker, and `link` drives it. `presence` ends the admission of a client that has left.
//! - `handlers` sends events to tenants' servers, and `events` orders those of one connection.

mod address;
mod admit;
mod events;
pub mod feature;
mod fields;
mod handlers;
mod json;
mod leftovers;
mod link;
mod members;
mod mqtt;
mod notes;
mod orders;
mod presence;
mod properties;
mod records;
mod rest;
mod search;
mod select;
pub mod serve;
mod session;
mod socket;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use rookery_base::clock::SharedClock;
use rookery_base::consensus::SharedConsensus;
use rookery_base::ids::{BrokerId, ClientId, Incarnation, NodeId};
use rookery_base::rng::SharedRng;
use rookery_base::threads::LazyHandle;
use rookery_broker::Mailbox;
use rookery_broker::budgets::Budgets;
use rookery_broker::core::{HookMessage, Settings};
use rookery_cluster::feeds::{Feeds, Sources};
use rookery_delivery::hooks::{Activity, Web};
use rookery_edge::auth::Sealer;
use rookery_edge::local::Local;
use rookery_metadata::{Broker, State};
use rookery_query::Queries;
use tokio::sync::watch;

pub use self::admit::endpoint;
#[doc(hidden)]
pub use self::orders::report_of;
pub use self::orders::{ask_for_refusals, empty_report, refusals_in};
pub use self::records::{Counter, Refusal};

/// How long a node that stops waits for its last `disconnected` events.
const FAREWELL: Duration = Duration::from_secs(2);

/// Asks an on-publish hook about a message. The verdict comes to the mailbox.
pub type AskHook = Box<dyn Fn(Arc<Mailbox>, HookMessage) + Send + Sync>;

/// What hubs need from the rest of the node.
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// Its incarnation in the cluster.
    pub incarnation: Incarnation,
    /// The way to the shards.
    pub consensus: SharedConsensus,
    /// Its replicas of them.
    pub replicas: Sources,
    /// The metadata, which has the hubs.
    pub state: watch::Receiver<Arc<State>>,
    /// The limits of a broker.
    pub settings: fn(&State, &Broker) -> Settings,
    /// The way to the workers.
    pub local: Local,
    /// The memory of each broker.
    pub budgets: Arc<Budgets>,
    /// Knows how full the disks of the nodes are.
    pub feeds: Feeds,
    /// The other nodes.
    pub queries: Queries,
    /// The on-publish hooks.
    pub ask_hook: AskHook,
    /// Sends requests to event handlers.
    pub web: Arc<dyn Web>,
    /// Decrypts access keys.
    pub sealer: Sealer,
    /// The clock.
    pub clock: SharedClock,
    /// The source of IDs.
    pub rng: SharedRng,
    /// `node.domain`.
    pub domain: String,
    /// The threads of all tasks. The tasks end with them.
    pub threads: LazyHandle,
    /// Remembers how the last requests ended.
    pub activity: Arc<Activity>,
}

/// The hubs on one node.
pub struct Hubs {
    parts: Parts,
    members: members::Members,
    handlers: handlers::Handlers,
    records: records::Records,
    selector: select::Selector,
    orders: orders::Quotas,
    proposals: notes::Proposals,
    terms: search::Terms,
    /// Becomes `true` when the node stops. Each connection's task has a receiver.
    stops: watch::Sender<bool>,
}

impl Hubs {
    /// Has no connections yet.
    pub fn new(parts: Parts) -> Arc<Self> {
        let (members, handlers, records, orders, proposals, terms, stops) = Default::default();
        let selector = select::Selector::new(parts.clock.clone());
        Arc::new(Self { parts, members, handlers, records, selector, orders, proposals, terms, stops })
    }

    /// Ends what is left of the connections after the workers have stopped, and tells the event handlers.
    pub async fn stop(&self) {
        self.stops.send_replace(true);
        // A handler that does not answer must not hold up the node.
        let _ = tokio::time::timeout(FAREWELL, self.stops.closed()).await;
    }

    /// The connections and the waiting sessions of all hubs on this node.
    pub fn connections(&self) -> usize {
        self.members.count() + self.waiting_sessions()
    }

    /// A counter's values by label.
    pub fn counted(&self, counter: Counter) -> Vec<(&'static str, u64)> {
        self.records.counted(counter)
    }

    fn state(&self) -> Arc<State> {
        self.parts.state.borrow().clone()
    }

    fn serves(&self) -> bool {
        self.parts.local.node().worker(BrokerId(0), &ClientId::default()).is_some()
    }

    fn has_ended(&self, incarnation: Incarnation) -> bool {
        let state = self.state();
        state.is_expired(incarnation)
            || state.was_removed(incarnation.node) && !state.live_set().contains_key(&incarnation.node)
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.parts.threads.spawn(rookery_base::panics::catch_in(task));
    }
}
