//! Warns of push subscriptions whose destination keeps failing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use rookery_edge::local::runner;
use rookery_query::status::{PushProgress, PushStatus};

use crate::api::{Caller, broker_by_id};

/// A subscription gets a warning after this many failed batches in a row.
const MIN_FAILURES: u32 = 5;
/// Maximum number of subscriptions that the status names.
const MAX_NAMED: usize = 10;

pub async fn warnings(caller: &Caller) -> Vec<String> {
    let state = &caller.state;
    let active = || state.pushes().filter(|push| !push.paused);
    let runners = BTreeSet::from_iter(active().filter_map(|it| Some((runner(state, it.broker, it.id.0)?, it.broker))));
    let replies = join_all(runners.iter().map(|&(node, broker)| caller.queries.ask(node, PushStatus(broker)))).await;
    let mut failing = BTreeMap::new();
    for (&(_, broker), reply) in runners.iter().zip(replies) {
        for seen in reply.into_iter().flatten() {
            if let PushProgress { failures: MIN_FAILURES.., backlog: 1.., lag, .. } = seen.progress {
                failing.insert((broker, seen.id), lag);
            }
        }
    }
    let mut all = active().filter_map(|push| {
        let lag = failing.get(&(push.broker, push.id))?.as_secs();
        let (namespace, broker) = broker_by_id(state, push.broker).ok()?;
        Some(format!(
            "push subscription {} of broker {}/{} keeps failing, with a lag of {lag} s: see `rookery push describe`",
            push.name, namespace.name, broker.name
        ))
    });
    let mut warnings = Vec::from_iter(all.by_ref().take(MAX_NAMED));
    if all.next().is_some() {
        warnings.push("further push subscriptions keep failing".to_owned());
    }
    warnings
}
