//! Hubs on a node.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::ids::Incarnation;
use rookery_base::threads::Threads;
use rookery_cluster::feeds::Feeds;
use rookery_delivery::context::Context;
use rookery_edge::admission::settings_of;
use rookery_edge::listeners::{Reroutable, Visit};
use rookery_edge::local::Local;
use rookery_telemetry::Page;
use tokio::task::JoinSet;

use super::{AskHook, Counter, Hubs, Parts};

/// The hubs of this node.
pub struct HubsFeature {
    context: Arc<Context>,
    /// Set while the node serves. The reference is weak because the hubs hold the node's services.
    hubs: Mutex<Weak<Hubs>>,
}

impl HubsFeature {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, hubs: Mutex::default() }
    }

    /// Starts the hubs, which end with `tasks`.
    pub fn start(
        &self,
        tasks: &mut JoinSet<()>,
        incarnation: Incarnation,
        local: Local,
        feeds: Feeds,
        ask_hook: AskHook,
    ) {
        let context = &self.context;
        // As many as there are workers, since each message passes both.
        let threads = Threads::on_demand("hubs", context.config.node.workers.max(1));
        let hubs = Hubs::new(Parts {
            node: context.node,
            incarnation,
            consensus: context.consensus.clone(),
            replicas: context.replicas.clone(),
            state: context.metadata.watch(),
            settings: settings_of,
            local,
            budgets: context.budgets.clone(),
            feeds,
            queries: context.queries.clone(),
            ask_hook,
            web: context.outbound.clone(),
            activity: context.activity.clone(),
            sealer: context.sealer.clone(),
            clock: context.clock.clone(),
            rng: context.rng.clone(),
            domain: context.config.node.domain.clone(),
            threads: threads.lazy_handle(),
        });
        *self.hubs.lock() = Arc::downgrade(&hubs);
        tasks.spawn(async move {
            let _threads = threads;
            hubs.finish_leftovers().await;
        });
    }

    /// Takes a connection from the listeners. Between two incarnations, it is closed.
    pub fn visit(&self, mut visit: Visit, from: SocketAddr) {
        let Some(hubs) = self.get() else { return };
        let serving = hubs.clone();
        hubs.spawn(async move {
            let tls = visit.is_secure().then(|| visit.certificates());
            let charge = visit.charge().clone();
            if visit.attach().is_ok() {
                let (stream, rerouter) = Reroutable::new(visit);
                serving.serve(Box::pin(stream), rerouter, from, tls, charge).await;
            }
        });
    }

    fn get(&self) -> Option<Arc<Hubs>> {
        self.hubs.lock().upgrade()
    }

    /// Carries out an order. A node that does not serve yet has no connections, and reports that.
    pub async fn answer(&self, order: Bytes) -> Option<Bytes> {
        match self.get() {
            Some(hubs) => hubs.answer(order).await,
            None => Some(crate::empty_report()),
        }
    }

    /// See [`Hubs::stop`].
    pub async fn stop(&self) {
        if let Some(hubs) = self.get() {
            hubs.stop().await;
        }
        *self.hubs.lock() = Weak::new();
    }

    pub fn metrics(&self, page: &mut Page) {
        let Some(hubs) = self.get() else { return };
        let counted =
            |counter, label| hubs.counted(counter).into_iter().map(move |(of, n)| ([(label, of.to_owned())], n));
        page.gauge("rookery_hub_connections", "Connections of hubs, and their offline sessions.", hubs.connections());
        page.counters(
            "rookery_hub_refused_total",
            "Connections to hubs that were refused, by reason.",
            counted(Counter::Refused, "reason"),
        );
        page.counters(
            "rookery_hub_ended_total",
            "Closed connections of hubs, by cause.",
            counted(Counter::Ended, "cause"),
        );
        page.counters(
            "rookery_hub_requests_total",
            "Requests to the REST API of hubs, by outcome.",
            counted(Counter::Requests, "outcome"),
        );
        page.counters(
            "rookery_hub_events_total",
            "Events for the event handlers of hubs, by outcome.",
            counted(Counter::Events, "outcome"),
        );
    }
}
