//! Stops a node in an order that keeps the clients of the other nodes from waiting.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_broker::mqtt::codec::ReasonCode;
use rookery_broker::{Mail, Stop};
use rookery_cluster::placement;
use tokio::time::timeout;

use super::homes::{self, SessionSaver};
use super::incarnation::Running;
use super::switch::Stage;
use super::{End, Node};
use crate::lifecycle::NodeError;
use crate::listeners::Listeners;

/// How long a stopping node may take to end its lease in the metadata. Then the others need not wait until the lease
/// expires.
const FAREWELL: Duration = Duration::from_secs(2);

impl Node {
    pub(super) async fn stop(mut self, end: &Result<End, NodeError>) {
        self.admin.links.ports_open.store(false, Ordering::Relaxed);
        if let Some(api) = self.api.take() {
            api.close().await;
        }
        match self.serving.take() {
            Some(running) => self.end_incarnation(running, end).await,
            None => self.step_down().await,
        }
        self.lease.stop();
        self.sessions.stop();
        self.tasks.shutdown().await;
        if let Some(port) = self.port.take() {
            port.close().await;
        }
        self.groups.shutdown().await;
        self.messages.close().await;
        self.stores.close();
    }

    async fn end_incarnation(&mut self, running: Running, end: &Result<End, NodeError>) {
        running.listeners.iter().for_each(Listeners::stop_accepting);
        let reason = match end {
            Ok(End::IncarnationOver) | Err(NodeError::Removed { .. } | NodeError::Superseded { .. }) => {
                ReasonCode::USE_ANOTHER_SERVER
            }
            Ok(End::Stopped) | Err(_) => ReasonCode::SERVER_SHUTTING_DOWN,
        };
        self.services.stops.store(true, Ordering::Relaxed);
        if *self.services.stage.borrow() > Stage::Loading && matches!(end, Ok(End::Stopped)) {
            homes::leave(&self.services, reason).await;
        }
        let is_home = self.services.is_home.load(Ordering::Relaxed);
        let session_saver = if is_home { self.session_saver(end) } else { SessionSaver::nowhere() };
        for worker in &running.workers {
            worker.mailbox().post(Mail::Stop(Stop { reason, save: session_saver.save() }));
        }
        for worker in running.workers {
            worker.ended().await;
        }
        // The other nodes wait for the workers until the lease has ended, so that does not wait for the disk.
        let end_lease = async {
            if !matches!(end, Ok(End::IncarnationOver)) {
                let _ = timeout(FAREWELL, self.lease.end()).await;
            }
        };
        tokio::join!(session_saver.finish(), end_lease);
        running.forward.stop();
        self.step_down().await;
        let _ = timeout(FAREWELL, running.members.leave()).await;
        // Whether or not the cluster confirmed the end of the lease: the next incarnation opens the same port.
        running.swim.abort();
        let _ = running.swim.await;
        self.services.features.stop().await;
    }

    /// Where the workers save their sessions at the end of this incarnation. If the data folder no longer belongs to this
    /// node, they save nothing.
    fn session_saver(&self, end: &Result<End, NodeError>) -> SessionSaver {
        match end {
            Err(NodeError::Removed { .. } | NodeError::Superseded { .. }) => SessionSaver::nowhere(),
            _ => SessionSaver::begin(&self.services, &self.stores.disk, &self.config.node.data_dir),
        }
    }

    async fn step_down(&mut self) {
        self.placement = None;
        placement::step_down(self.files.node, &self.groups, &self.metadata).await;
    }
}
