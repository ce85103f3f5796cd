//! Connects push subscriptions with this node: starts their driver, and shows how they go.

use std::sync::Arc;

use rookery_cluster::clock::Moment;
use rookery_cluster::handle::{ClientsFound, PushProgress, SeenPush};
use rookery_cluster::ids::BrokerId;
use rookery_cluster::metadata::State;
use rookery_cluster::quota::Quota;
use tokio::task::JoinSet;

use super::NodeError;
use super::authority::Authority;
use super::limits::settings_of;
use super::services::NodeServices;
use super::threads::Threads;
use super::visitors::Visitors;
use crate::config::Config;
use crate::messages::Messages;
use crate::outbound::Notifier;
use crate::push::{self, Parts, PushStats};
use crate::telemetry::Page;

/// Starts the driver as one of `tasks`. The workers must have the sessions from this node's disk by now.
pub(super) fn start(
    tasks: &mut JoinSet<()>,
    services: &Arc<NodeServices>,
    authority: &Authority,
    config: &Config,
) -> Result<(), NodeError> {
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
        notifier: Notifier::start(&config.outbound).map_err(NodeError::Outbound)?,
        bodies: Quota::new(push::BODY_BYTES.at_most(config.limits.transfers as u64)),
        stats: services.pushes.clone(),
    };
    spawn_apart(tasks, push::run(parts))
}

/// Runs `driver` on threads that end with `tasks`. Raft, leases (R18) and hooks must not wait while requests are written
/// and signed.
fn spawn_apart(tasks: &mut JoinSet<()>, driver: impl Future<Output = ()> + Send + 'static) -> Result<(), NodeError> {
    let threads = Threads::pushes().map_err(NodeError::Threads)?;
    tasks.spawn_on(driver, &threads.handle());
    tasks.spawn(async move {
        let _threads = threads;
        std::future::pending::<()>().await;
    });
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn push_subscriptions_have_threads_of_their_own() {
        let (mut tasks, (tell, told)) = (JoinSet::new(), tokio::sync::oneshot::channel());
        let driver = async move { tell.send(std::thread::current().name().map(str::to_owned)).unwrap() };
        spawn_apart(&mut tasks, driver).unwrap();
        assert_eq!(told.await.unwrap().as_deref(), Some("pushes"));
    }
}
