//! The features and the resources of the administration API, each in its folder. These files have the same job in each:
//!
//! - `actions.rs`: what callers can ask for, each with its role and its audit record.
//! - `api.rs`: the JSON view of its messages, its gRPC methods and its REST routes.
//! - `cli.rs`: its commands.
//! - `feature.rs`: what the node calls: start and stop, metrics, and answers to other nodes. Threads start when the
//!   feature is first used.

pub(crate) mod access;
pub(crate) mod accounts;
pub(crate) mod audit;
pub(crate) mod brokers;
pub(crate) mod changes;
pub(crate) mod clients;
pub(crate) mod cluster;
pub(crate) mod console;
mod context;
pub(crate) mod credentials;
pub mod fuzz;
pub mod hooks;
mod http;
pub mod hubs;
pub(crate) mod imports;
pub(crate) mod ingest;
pub(crate) mod keys;
pub(crate) mod links;
pub mod logins;
pub(crate) mod messages;
pub(crate) mod namespaces;
pub mod push;
pub(crate) mod queues;
pub(crate) mod tokens;
pub(crate) mod traffic;
pub(crate) mod users;

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_cluster::ids::Incarnation;
use tokio::task::JoinSet;

pub(crate) use self::context::Context;
use self::hooks::feature::HooksFeature;
use self::hubs::feature::HubsFeature;
use self::ingest::feature::IngestFeature;
use self::links::feature::LinksFeature;
use self::push::feature::PushFeature;
use crate::api::Catalog;
use crate::local::Local;
use crate::telemetry::Page;

/// Everything that the ports of the API serve.
pub fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    access::api::register(&mut catalog);
    accounts::api::register(&mut catalog);
    audit::api::register(&mut catalog);
    brokers::api::register(&mut catalog);
    changes::api::register(&mut catalog);
    clients::api::register(&mut catalog);
    cluster::api::register(&mut catalog);
    console::api::register(&mut catalog);
    credentials::api::register(&mut catalog);
    hooks::api::register(&mut catalog);
    self::http::api::register(&mut catalog);
    hubs::api::register(&mut catalog);
    ingest::api::register(&mut catalog);
    keys::api::register(&mut catalog);
    links::api::register(&mut catalog);
    logins::api::register(&mut catalog);
    messages::api::register(&mut catalog);
    namespaces::api::register(&mut catalog);
    push::api::register(&mut catalog);
    queues::api::register(&mut catalog);
    tokens::api::register(&mut catalog);
    traffic::api::register(&mut catalog);
    users::api::register(&mut catalog);
    catalog
}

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
        self.push.start(tasks, local())
    }

    /// Starts ingests and hubs, which belong to one incarnation in the cluster. They end with `tasks`.
    ///
    /// # Errors
    /// The same.
    pub async fn begin(&self, tasks: &mut JoinSet<()>, incarnation: Incarnation, local: Local) -> Result<(), String> {
        self.ingest.start(tasks, incarnation).await?;
        let hooks = self.hooks.clone();
        self.hubs.start(tasks, incarnation, local, Box::new(move |answer, message| hooks.ask(answer, vec![message])));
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
