//! The ports for clients, and the features that are clients themselves. Both start when the first cell can serve.

use std::sync::Arc;

use rookery_edge::listeners::{Bounds, Listeners};
use tokio::task::JoinSet;

use super::{Node, local};
use crate::client_tls::ClientCertificates;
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
        let visits = Arc::new(move |visit, from| features.hubs.visit(visit, from));
        let certificates = ClientCertificates::load(config, &self.metadata, &self.authority, &self.clock, &self.rng)?;
        let (tls, reloads) = (certificates.tls.clone(), certificates.stats());
        let (bounds, threads) = (Bounds::of(&config.limits), self.handshake_threads.handle());
        let (ports, budgets, workers) = (&config.listeners, &cluster.budgets, self.cells.clone());
        let listeners = Listeners::start_with(ports, bounds, Some(tls), workers, Some(visits), budgets, &threads)
            .map_err(NodeError::Listen)?;
        tasks.spawn(certificates.keep());
        let _ = self.health.ports.set(PortStats { listeners: listeners.counters(), reloads });
        Ok(ClientPorts { listeners, _tasks: tasks })
    }
}
