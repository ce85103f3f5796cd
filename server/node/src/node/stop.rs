//! Stops a node in an order that keeps the clients of the other nodes from waiting.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{OptionFuture, join, join_all};
use rookery_base::ids::CellId;
use rookery_broker::Mail;
use rookery_broker::mqtt::codec::ReasonCode;
use rookery_cluster::placement;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::incarnation::Running;
use super::services::NodeServices;
use super::{End, Node};
use crate::lifecycle::NodeError;

/// How long a stopping node may take to end its lease in the metadata. Then the others need not wait until the lease
/// expires.
const FAREWELL: Duration = Duration::from_secs(2);
/// How long a stopping node waits for the client events of its connections. Without the wait, they might say that the
/// node was lost, or be published twice.
const REPORTED_WITHIN: Duration = Duration::from_secs(1);
/// Pause between two checks of those events.
const LOOK_EVERY: Duration = Duration::from_millis(20);

impl Node {
    pub(super) async fn stop(mut self, running: [Option<Running>; 2], end: &Result<End, NodeError>) {
        self.admin.links.ports_open.store(false, Ordering::Relaxed);
        if let Some(api) = self.api.take() {
            api.close().await;
        }
        self.client_ports.get().into_iter().for_each(|ports| ports.listeners.stop_accepting());
        self.cells.proxy.mailbox.post(Mail::Stop { reason: reason_of(end) });
        let mut running = Vec::from_iter(running.into_iter().flatten());
        // The home comes first. A node that is being removed reaches no peer once its lease of the cluster has ended.
        for running in running.iter_mut().rev() {
            self.end_workers(running, end).await;
        }
        self.placement = None;
        placement::step_down(self.files.node, &self.groups, &self.metadata).await;
        join_all(running.into_iter().map(|running| self.end_rest(running))).await;
        let _ = timeout(FAREWELL, self.proxy.join_next()).await;
        self.client_ports.take();
        for services in self.cells.all() {
            services.lease.stop();
            services.sessions.stop();
        }
        self.tasks.shutdown().await;
        self.cells.cluster().usage.save();
        if let Some(port) = self.port.take() {
            port.close().await;
        }
        self.groups.shutdown().await;
        self.messages.close().await;
        self.stores.close();
    }

    /// Ends an incarnation of one cell, while the rest of the node goes on.
    pub(super) async fn end_incarnation(&self, services: &NodeServices, running: Option<Running>) {
        if let Some(mut running) = running {
            self.end_workers(&mut running, &Ok(End::IncarnationOver)).await;
            self.end_rest(running).await;
        }
        services.sessions.stop();
    }

    /// Closes the connections, and ends the lease.
    async fn end_workers(
        &self,
        Running { services, workers, forward, .. }: &mut Running,
        end: &Result<End, NodeError>,
    ) {
        services.stats.lock().take();
        if services.cell == CellId::CLUSTER {
            self.admin.links.ports_open.store(false, Ordering::Relaxed);
        }
        if matches!(end, Ok(End::Stopped)) {
            let _ = timeout(REPORTED_WITHIN, disconnect_all(services, reason_of(end))).await;
        }
        for worker in &*workers {
            worker.mailbox().post(Mail::Stop { reason: reason_of(end) });
        }
        for worker in std::mem::take(workers) {
            worker.ended().await;
        }
        if !matches!(end, Ok(End::IncarnationOver)) {
            // The cell of the cluster ends last. A home must not wait for the metadata, which it may not reach.
            let usage = OptionFuture::from((services.cell == CellId::CLUSTER).then(|| services.usage.flush()));
            let _ = timeout(FAREWELL, join(usage, services.lease.end())).await;
        }
        forward.stop();
    }

    async fn end_rest(&self, Running { services, swim, mut tasks, .. }: Running) {
        if let Some((members, task)) = swim {
            self.admin.members.write().take();
            let _ = timeout(FAREWELL, members.leave()).await;
            // Whether or not the cluster confirmed the end of the lease: the next incarnation opens the same port.
            task.abort();
            let _ = task.await;
            services.features.end().await;
        }
        tasks.shutdown().await;
    }
}

/// Closes all connections, and waits until the client events about that are settled.
async fn disconnect_all(services: &NodeServices, reason: ReasonCode) {
    for mailbox in services.mailboxes() {
        mailbox.post(Mail::CloseAll { reason });
    }
    for mailbox in services.mailboxes() {
        let (done, is_done) = oneshot::channel();
        mailbox.post(Mail::Sync(Box::new(move || _ = done.send(()))));
        let _ = is_done.await;
    }
    while !services.sessions.are_events_settled() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

fn reason_of(end: &Result<End, NodeError>) -> ReasonCode {
    match end {
        Ok(End::IncarnationOver) | Err(NodeError::Removed { .. } | NodeError::Superseded { .. }) => {
            ReasonCode::USE_ANOTHER_SERVER
        }
        Ok(End::Stopped) | Err(_) => ReasonCode::SERVER_SHUTTING_DOWN,
    }
}
