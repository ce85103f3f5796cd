//! The ports for clients, and the features that are clients themselves. Both start when the first cell can serve.

use std::sync::Arc;

use rookery_edge::listeners::{Bounds, Listeners, Visit};
use tokio::task::JoinSet;

use super::{Node, local};
use crate::lifecycle::NodeError;
use crate::metrics::PortStats;

pub(super) struct ClientPorts {
    pub listeners: Listeners,
    _tasks: JoinSet<()>,
}

impl Node {
    pub(super) fn open_ports(&self) -> Result<ClientPorts, NodeError> {
        let (config, cluster, mut tasks) = (&self.config, self.cells.cluster(), JoinSet::new());
        let features = cluster.features.clone();
        features.start(&mut tasks, || local::new(&self.cells, &self.rng)).map_err(NodeError::Feature)?;
        let http = self.api.as_ref().and_then(|api| api.visits.clone());
        let visits = Arc::new(move |visit: Visit, from| match &http {
            Some(http) if !visit.is_for_hub() => http(visit, from),
            _ => features.hubs.visit(visit, from),
        });
        let tls = self.admin.certificates.tls.clone();
        let (bounds, threads) = (Bounds::of(&config.limits), self.handshake_threads.handle());
        let (ports, budgets, workers) = (&config.listeners, &cluster.budgets, self.cells.clone());
        let listeners = Listeners::start_with(ports, bounds, Some(tls), workers, Some(visits), budgets, &threads)
            .map_err(NodeError::Listen)?;
        let _ = self.health.ports.set(PortStats { listeners: listeners.counters() });
        Ok(ClientPorts { listeners, _tasks: tasks })
    }
}
