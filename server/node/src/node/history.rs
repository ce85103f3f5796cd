//! Records this node's totals for the plots of the console.

use std::sync::Arc;
use std::time::Duration;

use rookery_admin::resources::traffic::history::INTERVAL_S;
use rookery_shard::worker_api::{ClientsAsked, TrafficAsked};
use tokio::time::interval;

use super::admin::Admin;

pub async fn record(admin: Arc<Admin>) {
    // After a stall the missed ticks come at once, so a value's position always gives its age.
    let mut ticks = interval(Duration::from_secs(INTERVAL_S.into()));
    ticks.reset();
    loop {
        ticks.tick().await;
        let (found, silent) =
            admin.queries.clients(vec![admin.node], ClientsAsked::Traffic(TrafficAsked::Counters(None))).await;
        let counters = found.traffic.counters.into_iter().map(|((broker, _), counters)| (broker, counters));
        let queued = admin.cells.all().filter_map(|cell| Some(cell.feeds.get()?.queued().messages)).sum();
        admin.features.history.lock().record(silent.is_empty().then(|| counters.collect()), queued);
    }
}
