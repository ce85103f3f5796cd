//! Push subscriptions on a node.

use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::threads::Threads;
use rookery_edge::admission::settings_of;
use rookery_edge::local::Local;
use rookery_edge::outbound::{BodyBudget, Notifier};
use rookery_metadata::State;
use rookery_query::status::{PushProgress, SeenPush};
use rookery_telemetry::Page;
use tokio::task::JoinSet;

use super::send::BODY_BYTES;
use super::{Parts, PushStats};
use crate::context::Context;

/// Threads that run push subscriptions. Raft, leases (R18) and hooks must not wait while requests are written and signed.
const THREADS: usize = 2;

/// The push subscriptions that this node runs.
pub struct PushFeature {
    context: Arc<Context>,
    stats: Arc<PushStats>,
}

impl PushFeature {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, stats: Arc::default() }
    }

    /// Starts the driver as one of `tasks`.
    ///
    /// # Errors
    /// What is wrong with the settings.
    pub fn start(&self, tasks: &mut JoinSet<()>, local: Local) -> Result<(), String> {
        let Context { node, config, clock, metadata, sealer, headroom, .. } = &*self.context;
        let parts = Parts {
            node: *node,
            state: metadata.watch(),
            settings: settings_of,
            local,
            sealer: sealer.clone(),
            clock: clock.clone(),
            domain: config.node.domain.clone(),
            notifier: Notifier::start(&config.outbound)?,
            bodies: BodyBudget::new(BODY_BYTES.at_most(config.limits.transfer_parts().push_bodies), headroom.clone()),
            stats: self.stats.clone(),
        };
        let threads = Threads::on_demand("pushes", THREADS);
        tasks.spawn(async move { super::run(parts, threads.lazy_handle()).await });
        Ok(())
    }

    /// What this node tells administrators about the push subscriptions of a broker.
    pub fn answer(&self, broker: BrokerId) -> Vec<SeenPush> {
        let running = self.stats.running(self.context.clock.now()).into_iter().filter(|(of, ..)| *of == broker);
        running.map(|(_, id, progress)| SeenPush { id, node: self.context.node, progress }).collect()
    }

    pub fn metrics(&self, page: &mut Page) {
        metrics(&self.stats, &self.context.metadata.view(), self.context.clock.now(), page);
    }
}

fn metrics(stats: &PushStats, state: &State, now: Moment, page: &mut Page) {
    let labelled = stats.running(now).into_iter().filter_map(|(broker, id, progress)| {
        let (push, broker) = (state.push(broker, id)?, state.broker(broker)?);
        let namespace = &state.namespace(broker.namespace)?.name;
        let labels = [("namespace", namespace), ("broker", &broker.name), ("subscription", &push.name)];
        Some((labels.map(|(label, name)| (label, name.to_string())), progress))
    });
    let running: Vec<_> = labelled.collect();
    let mut gauges = |name, help, value: fn(&PushProgress) -> f64| {
        page.gauges(name, help, running.iter().map(|(labels, progress)| (labels, value(progress))));
    };
    gauges("rookery_push_subscribed", "Whether this node has the session of the push subscription.", |it| {
        f64::from(u8::from(it.subscribed))
    });
    gauges("rookery_push_backlog_messages", "Messages of the push subscription that are not delivered yet.", |it| {
        it.backlog as f64
    });
    gauges(
        "rookery_push_lag_seconds",
        "Time since the oldest undelivered message was read from the session's queue.",
        |it| it.lag.as_secs_f64(),
    );
    page.counters(
        "rookery_push_messages_total",
        "Messages of push subscriptions, by outcome.",
        stats.messages().map(|(result, n)| ([("result", result.to_owned())], n)),
    );
    page.counters(
        "rookery_push_requests_total",
        "Requests of push subscriptions, by outcome.",
        stats.requests().map(|(outcome, n)| ([("outcome", outcome.to_owned())], n)),
    );
}
