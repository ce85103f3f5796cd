//! Links on a node.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rookery_base::ids::{BrokerId, LinkId};
use rookery_base::threads::Threads;
use rookery_broker::mqtt::codec::Publish;
use rookery_edge::local::Local;
use rookery_metadata::Link;
use rookery_query::status::{LinkCounts, LinkProgress, SeenLink};
use rookery_telemetry::Page;
use tokio::task::JoinSet;

use super::dead_letters::DeadLetters;
pub use super::dead_letters::Returned;
use super::dial::Dialer;
use super::runner::{self, Running};
use crate::context::Context;

/// Threads that run links. Raft and leases (R18) must not wait for them.
const THREADS: usize = 2;

/// The links that this node runs.
pub struct LinksFeature {
    context: Arc<Context>,
    running: Arc<Running>,
    /// The driver owns it.
    dialer: Mutex<Weak<Dialer>>,
}

impl LinksFeature {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, running: Arc::default(), dialer: Mutex::default() }
    }

    /// Starts the driver as one of `tasks`.
    pub fn start(&self, tasks: &mut JoinSet<()>, local: Local) {
        let dialer = Arc::new(Dialer { context: self.context.clone(), local });
        *self.dialer.lock() = Arc::downgrade(&dialer);
        tasks.spawn(run(dialer, self.running.clone()));
    }

    fn all(&self) -> Vec<(BrokerId, LinkId, LinkProgress)> {
        self.running.lock().iter().map(|((broker, id), it)| (*broker, *id, it.lock().progress.clone())).collect()
    }

    /// What this node tells administrators about the links of a broker.
    pub fn answer(&self, broker: BrokerId) -> Vec<SeenLink> {
        let its = self.all().into_iter().filter(|(of, ..)| *of == broker);
        its.map(|(_, id, progress)| SeenLink { id, node: self.context.node, progress }).collect()
    }

    /// Gives the message of a dead letter of `link` another try.
    ///
    /// # Errors
    /// Why the letter must stay.
    pub async fn send_back(&self, link: &Link, letter: Publish) -> Result<Returned, String> {
        let dialer = self.dialer.lock().upgrade().ok_or("the node of its session runs no bridges now")?;
        DeadLetters { dialer: &dialer, link }.send_back(letter).await
    }

    pub fn metrics(&self, page: &mut Page) {
        let state = self.context.metadata.view();
        let running = Vec::from_iter(self.all().into_iter().filter_map(|(broker, id, progress)| {
            let (link, broker) = (state.link(broker, id)?, state.broker(broker)?);
            let namespace = &state.namespace(broker.namespace)?.name;
            let labels = [("namespace", namespace), ("broker", &broker.name), ("link", &link.name)];
            Some((labels.map(|(label, name)| (label, name.to_string())), progress))
        }));
        let mut gauges = |name, help, value: fn(&LinkProgress) -> f64| {
            page.gauges(name, help, running.iter().map(|(labels, progress)| (labels, value(progress))));
        };
        gauges("rookery_broker_link_connected", "Whether the bridge is connected to both of its brokers.", |it| {
            f64::from(u8::from(it.qos.is_some()))
        });
        gauges("rookery_broker_link_backlog_messages", "Messages queued for the bridge in this cluster.", |it| {
            it.backlog as f64
        });
        gauges(
            "rookery_broker_link_lag_seconds",
            "Approximate age of the oldest message queued for the bridge.",
            |it| it.lag.as_secs_f64(),
        );
        gauges("rookery_broker_link_dead_letters", "Rejected messages of the bridge that are kept.", |it| {
            it.dead_letters as f64
        });
        let mut counts = Vec::new();
        for (labels, progress) in &running {
            for (direction, LinkCounts { carried, refused, looped }) in ["out", "in"].into_iter().zip(progress.messages)
            {
                for (result, count) in [("carried", carried), ("refused", refused), ("looped", looped)] {
                    let more = [("direction", direction.to_owned()), ("result", result.to_owned())];
                    counts.push(([&labels[..], &more].concat(), count));
                }
            }
        }
        page.counters("rookery_broker_link_messages_total", "Messages of the bridge, by outcome.", counts);
    }
}

/// Keeps a task for each link, until this is dropped. Without any, it wakes up only when the metadata changes.
async fn run(dialer: Arc<Dialer>, running: Arc<Running>) {
    let (threads, mut views) = (Threads::on_demand("links", THREADS), dialer.context.metadata.watch());
    let (mut known, mut tasks, mut is_start) = (BTreeSet::new(), JoinSet::new(), true);
    loop {
        let state = views.borrow_and_update().clone();
        for link in state.links().filter(|link| known.insert((link.broker, link.id))) {
            let is_new = !is_start && !link.paused;
            tasks.spawn_on(runner::run(dialer.clone(), running.clone(), link.clone(), is_new), &threads.handle());
        }
        is_start = false;
        known.retain(|(broker, id)| state.link(*broker, *id).is_some());
        tokio::select! {
            changed = views.changed() => if changed.is_err() {
                return;
            },
            Some(_) = tasks.join_next() => {}
        }
    }
}
