//! Starts and stops hooks, hubs, ingests, bridges and push subscriptions. None starts a thread before it is used.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_admin::resources::traffic;
use rookery_base::ids::Incarnation;
use rookery_cluster::feeds::Feeds;
use rookery_delivery::hooks::feature::HooksFeature;
use rookery_delivery::ingest::feature::IngestFeature;
use rookery_delivery::links::feature::LinksFeature;
use rookery_delivery::push::feature::PushFeature;
use rookery_delivery::{Context, hooks};
use rookery_edge::local::Local;
use rookery_hubs::feature::HubsFeature;
use rookery_telemetry::Page;
use tokio::task::JoinSet;

/// The features of one node.
pub(crate) struct Features {
    pub activity: Arc<hooks::Activity>,
    pub history: Mutex<traffic::history::History>,
    pub hooks: Arc<HooksFeature>,
    pub hubs: HubsFeature,
    pub ingest: Arc<IngestFeature>,
    pub links: LinksFeature,
    pub push: PushFeature,
}

impl Features {
    pub fn new(context: Context) -> Self {
        let context = Arc::new(context);
        Self {
            activity: context.activity.clone(),
            history: Mutex::default(),
            hooks: Arc::new(HooksFeature::new(&context)),
            hubs: HubsFeature::new(context.clone()),
            ingest: Arc::new(IngestFeature::new(context.clone())),
            links: LinksFeature::new(context.clone()),
            push: PushFeature::new(context),
        }
    }

    /// Starts push subscriptions and links, once workers have the sessions from this node's disk. They end with `tasks`.
    ///
    /// # Errors
    /// Why a feature cannot start, for the operator.
    pub fn start(&self, tasks: &mut JoinSet<()>, local: impl Fn() -> Local) -> Result<(), String> {
        self.links.start(tasks, local());
        self.push.start(tasks, local(), self.ingest.clone())
    }

    /// Starts ingests and hubs, which belong to one incarnation in the cluster. They end with `tasks`.
    ///
    /// # Errors
    /// The same.
    pub async fn begin(
        &self,
        tasks: &mut JoinSet<()>,
        incarnation: Incarnation,
        local: Local,
        feeds: Feeds,
    ) -> Result<(), String> {
        self.ingest.start(tasks, incarnation).await?;
        let hooks = self.hooks.clone();
        let ask_hook = Box::new(move |answer, message| hooks.ask(answer, vec![message]));
        self.hubs.start(tasks, incarnation, local, feeds, ask_hook);
        Ok(())
    }

    /// Finishes what can be finished quickly, after the workers of that incarnation have stopped.
    pub async fn end(&self) {
        self.ingest.stop().await;
        self.hubs.stop().await;
    }

    pub fn metrics(&self, page: &mut Page) {
        self.hooks.metrics(page);
        self.push.metrics(page);
        self.links.metrics(page);
        self.ingest.metrics(page);
        self.hubs.metrics(page);
    }
}
