//! The features that are built on the broker, each in its folder. A feature's `feature.rs` has what the node calls: its
//! start and stop, its metrics, and its answers to other nodes. Its threads start when it is first used.

mod context;
pub mod hooks;
pub mod hubs;
pub(crate) mod ingest;
pub mod push;

use std::sync::Arc;

use rookery_cluster::ids::Incarnation;
use tokio::task::JoinSet;

pub(crate) use self::context::Context;
use self::hooks::feature::HooksFeature;
use self::hubs::feature::HubsFeature;
use self::ingest::feature::IngestFeature;
use self::push::feature::PushFeature;
use crate::listeners::Visits;
use crate::local::Local;
use crate::telemetry::Page;

/// The features of one node.
pub(crate) struct Features {
    pub hooks: Arc<HooksFeature>,
    pub hubs: HubsFeature,
    pub ingest: Arc<IngestFeature>,
    pub push: PushFeature,
}

impl Features {
    pub fn new(context: Context) -> Self {
        let context = Arc::new(context);
        Self {
            hooks: Arc::new(HooksFeature::new(&context)),
            hubs: HubsFeature::new(context.clone()),
            ingest: Arc::new(IngestFeature::new(context.clone())),
            push: PushFeature::new(context),
        }
    }

    /// Starts what needs the workers, once they have the sessions from this node's disk. It ends with `tasks`. Returns
    /// what takes the connections of hubs from the listeners.
    ///
    /// # Errors
    /// Why a feature cannot start, for the operator.
    pub async fn start(
        &self,
        tasks: &mut JoinSet<()>,
        incarnation: Incarnation,
        local: impl Fn() -> Local,
    ) -> Result<Visits, String> {
        self.push.start(tasks, local())?;
        self.ingest.start(tasks, incarnation).await?;
        let hooks = self.hooks.clone();
        Ok(self.hubs.start(tasks, local(), Box::new(move |answer, message| hooks.ask(answer, vec![message]))))
    }

    /// Finishes what can be finished quickly, after the workers have stopped.
    pub async fn stop(&self) {
        self.ingest.stop().await;
        self.hubs.stop().await;
    }

    pub fn metrics(&self, page: &mut Page) {
        self.hooks.metrics(page);
        self.push.metrics(page);
        self.ingest.metrics(page);
        self.hubs.metrics(page);
    }
}
