//! Connects hubs with this node: starts the hub threads, passes them client connections and a channel to peers, and
//! exports the hub metrics.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::consensus::BoxFuture;
use rookery_cluster::control::Handover;
use rookery_cluster::handle::{ClientsAsked, ClientsFound};
use rookery_cluster::ids::NodeId;
use rookery_cluster::panics::catch_in;
use tokio::task::JoinSet;

use super::NodeError;
use super::authority::Authority;
use super::limits::settings_of;
use super::services::NodeServices;
use super::threads::Threads;
use super::visitors::Visitors;
use crate::hubs::{Counter, Hubs, Parts, Peers};
use crate::listeners::{Visit, Visits};
use crate::messages::Messages;
use crate::telemetry::Page;

/// The hubs of this node, while it serves. The reference is weak because the hubs hold the node's services.
#[derive(Default)]
pub(super) struct NodeHubs(OnceLock<Weak<Hubs>>);

impl Peers for Handover {
    fn ask(&self, node: NodeId, order: Bytes, within: Duration) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move { self.clients(node, &ClientsAsked::Hub(order), within).await.ok()?.hub.pop() })
    }
}

/// Starts the threads, which end with `tasks`. Returns what takes connections from the listeners.
pub(super) fn start(
    tasks: &mut JoinSet<()>,
    services: &Arc<NodeServices>,
    authority: &Authority,
) -> Result<Visits, NodeError> {
    let (threads, rng) = (Threads::hubs(services.mailboxes().len()).map_err(NodeError::Threads)?, &authority.rng);
    let (handle, gate) = (threads.handle(), Arc::new(Visitors::new(services.clone(), rng.clone())));
    let asker = services.clone();
    let hubs = Hubs::new(Parts {
        node: authority.files.node,
        state: services.metadata.watch(),
        settings: settings_of,
        messages: Messages::new(gate, services.clock.clone(), rng.clone()),
        budgets: services.budgets.clone(),
        peers: Box::new(services.handover.clone()),
        ask_hook: Box::new(move |answer, message| asker.hooks.ask(answer, vec![message])),
        web: services.outbound.clone(),
        sealer: authority.sealer.clone(),
        clock: services.clock.clone(),
        rng: rng.clone(),
        domain: services.domain.clone(),
        threads: handle.clone(),
    });
    let _ = services.hubs.0.set(Arc::downgrade(&hubs));
    let owned = (threads, hubs.clone());
    tasks.spawn(async move {
        let _owned = owned;
        std::future::pending::<()>().await;
    });
    Ok(Arc::new(move |mut visit: Visit, from| {
        let hubs = hubs.clone();
        handle.spawn(catch_in(async move {
            let tls = visit.is_secure().then(|| visit.certificates());
            let charge = visit.charge().clone();
            if visit.attach().is_ok() {
                hubs.serve(Box::pin(visit), from, tls, charge).await;
            }
        }));
    }))
}

impl NodeHubs {
    fn get(&self) -> Option<Arc<Hubs>> {
        self.0.get()?.upgrade()
    }

    /// Carries out an order. A node that does not serve yet has no connections, and reports that.
    pub(super) async fn answer(&self, order: Bytes) -> Option<ClientsFound> {
        let report = match self.get() {
            Some(hubs) => hubs.answer(order).await?,
            None => crate::hubs::empty_report(),
        };
        Some(ClientsFound { hub: vec![report], ..ClientsFound::default() })
    }

    /// See [`Hubs::stop`].
    pub(super) async fn stop(&self) {
        if let Some(hubs) = self.get() {
            hubs.stop().await;
        }
    }

    pub(super) fn metrics(&self, page: &mut Page) {
        let Some(hubs) = self.get() else { return };
        let counted =
            |counter, label| hubs.counted(counter).into_iter().map(move |(of, n)| ([(label, of.to_owned())], n));
        page.gauge("rookery_hub_connections", "Connections of hubs, and their sessions that wait.", hubs.connections());
        page.counters(
            "rookery_hub_refused_total",
            "Connections to hubs that were refused, by reason.",
            counted(Counter::Refused, "reason"),
        );
        page.counters(
            "rookery_hub_ended_total",
            "Connections of hubs that have ended, by cause.",
            counted(Counter::Ended, "cause"),
        );
        page.counters(
            "rookery_hub_requests_total",
            "Requests to the REST API of hubs, by how they ended.",
            counted(Counter::Requests, "outcome"),
        );
        page.counters(
            "rookery_hub_events_total",
            "Events for the event handlers of hubs, by how they ended.",
            counted(Counter::Events, "outcome"),
        );
    }
}
