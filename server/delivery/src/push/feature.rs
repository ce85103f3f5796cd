//! Push subscriptions on a node.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_base::quota::{Limits, Quota};
use rookery_base::threads::Threads;
use rookery_edge::admission::settings_of;
use rookery_edge::client::Trust;
use rookery_edge::local::Local;
use rookery_edge::outbound::{BodyBudget, Notifier};
use rookery_metadata::{Push, PushKind, State};
use rookery_query::backlogs::FindBacklog;
use rookery_query::status::{PushProgress, SeenPush};
use rookery_shard::Backlog;
use rookery_telemetry::Page;
use tokio::task::JoinSet;

use super::send::BODY_BYTES;
use super::{Parts, PushStats, ingest, send, sink};
use crate::context::Context;
use crate::ingest::IngestPort;

/// Threads that run push subscriptions. Raft, leases (R18) and hooks must not wait while requests are written and signed.
const THREADS: usize = 2;
/// Destinations that a node tries at one time.
const TRIALS: Limits = Limits { node: 256, account: 64, ..Limits::NONE };

/// The push subscriptions that this node runs.
pub struct PushFeature {
    context: Arc<Context>,
    stats: Arc<PushStats>,
    /// Those of the running driver.
    parts: Mutex<Weak<Parts>>,
    trials: Quota,
}

impl PushFeature {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, stats: Arc::default(), parts: Mutex::default(), trials: Quota::new(TRIALS) }
    }

    /// Starts the driver as one of `tasks`.
    ///
    /// # Errors
    /// What is wrong with the settings.
    pub fn start(&self, tasks: &mut JoinSet<()>, local: Local, ingests: Arc<dyn IngestPort>) -> Result<(), String> {
        let Context { node, config, clock, metadata, sealer, headroom, outbound, rng, .. } = &*self.context;
        let context = self.context.clone();
        let parts = Arc::new(Parts {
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
            outbound: outbound.clone(),
            trust: config.outbound.ca.clone().map_or(Trust::System, Trust::SystemAnd),
            ingest_log: Box::new(move |id| ingests.log(id)),
            find_backlog: Box::new(move |session| {
                let shard = context.metadata.view().group_of_client(session.broker, &session.client);
                let queries = context.queries.clone();
                Box::pin(async move { queries.ask_leader(shard, FindBacklog(Backlog::Session(session))).await })
            }),
            rng: rng.clone(),
        });
        *self.parts.lock() = Arc::downgrade(&parts);
        let threads = Threads::on_demand("pushes", THREADS);
        tasks.spawn(async move { super::run(parts, threads.lazy_handle()).await });
        Ok(())
    }

    /// Tries the destination of `push` from this node, within 10 seconds. The subscription need not exist.
    ///
    /// # Errors
    /// Why messages could not be delivered.
    pub async fn try_destination(&self, push: &Push) -> Result<(), String> {
        let parts = self.parts.lock().upgrade().ok_or("this node is not ready yet")?;
        let state = self.context.metadata.view();
        let permit = self.trials.try_take(state.namespace_holder(push.broker), 1);
        let _permit = permit.map_err(|_| "this node is trying too many destinations at the moment")?;
        match push.target.destination.kind {
            PushKind::Http => send::try_url(&parts, &state, push).await,
            PushKind::Ingest => ingest::check(&state, push),
            PushKind::Postgres | PushKind::Kafka => sink::try_server(&parts, push).await,
        }
    }

    /// What this node tells administrators about the push subscriptions of a broker.
    pub fn answer(&self, broker: BrokerId) -> Vec<SeenPush> {
        let running = self.stats.running(self.context.clock.wall()).into_iter().filter(|(of, ..)| *of == broker);
        running.map(|(_, id, progress)| SeenPush { id, node: self.context.node, progress }).collect()
    }

    pub fn metrics(&self, page: &mut Page) {
        metrics(&self.stats, &self.context.metadata.view(), self.context.clock.wall(), page);
    }
}

fn metrics(stats: &PushStats, state: &State, now: UnixMillis, page: &mut Page) {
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
    gauges("rookery_push_lag_seconds", "Age of the oldest undelivered message.", |it| it.lag.as_secs_f64());
    gauges("rookery_push_failures", "Batches of the push subscription that have failed in a row.", |it| {
        f64::from(it.failures)
    });
    gauges(
        "rookery_push_last_error_timestamp_seconds",
        "Time of the last failure or rejected message; 0: none.",
        |it| it.error.as_ref().map_or(0.0, |(on, _)| on.0 as f64 / 1000.0),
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
