//! Connects push subscriptions with this node: starts their driver, and shows how they go.

use std::sync::Arc;

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::{ClientsFound, PushProgress, SeenPush};
use rookery_cluster::ids::BrokerId;
use rookery_cluster::metadata::State;
use tokio::task::JoinSet;

use super::authority::Authority;
use super::limits::settings_of;
use super::services::NodeServices;
use super::visitors::Visitors;
use crate::messages::Messages;
use crate::push::{self, Parts, PushStats};
use crate::telemetry::Page;

/// Starts the driver as one of `tasks`. The workers must have the sessions from this node's disk by now.
pub(super) fn start(tasks: &mut JoinSet<()>, services: &Arc<NodeServices>, authority: &Authority) {
    let rng = &authority.rng;
    let gate = Arc::new(Visitors::new(services.clone(), rng.clone()));
    let parts = Parts {
        node: authority.files.node,
        state: services.metadata.watch(),
        settings: settings_of,
        messages: Messages::new(gate, services.clock.clone(), rng.clone()),
        sealer: authority.sealer.clone(),
        clock: services.clock.clone(),
        domain: services.domain.clone(),
        outbound: services.outbound.clone(),
        stats: services.pushes.clone(),
    };
    // Raft and leases must not wait while requests are written and signed (R18).
    tasks.spawn_on(push::run(parts), &services.hooks.threads());
}

/// What this node tells administrators about the push subscriptions of a broker.
pub(super) fn here(services: &NodeServices, broker: BrokerId) -> ClientsFound {
    let Some(life) = services.life() else { return ClientsFound::default() };
    let running = services.pushes.running(services.clock.now()).into_iter().filter(|(of, ..)| *of == broker);
    let pushes = running.map(|(_, id, progress)| SeenPush { id, node: life.node, progress }).collect();
    ClientsFound { pushes, ..ClientsFound::default() }
}

/// The metrics of the push subscriptions that this node runs.
pub(super) fn metrics(stats: &PushStats, state: &State, now: Moment, page: &mut Page) {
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
    gauges("rookery_push_lag_seconds", "How long ago the oldest of them was taken from the session's queue.", |it| {
        it.lag.as_secs_f64()
    });
    page.counters(
        "rookery_push_messages_total",
        "Messages of push subscriptions, by what became of them.",
        stats.messages().map(|(result, n)| ([("result", result.to_owned())], n)),
    );
    page.counters(
        "rookery_push_requests_total",
        "Requests of push subscriptions, by how they ended.",
        stats.requests().map(|(outcome, n)| ([("outcome", outcome.to_owned())], n)),
    );
}
