//! Adds up the counters and the offline sessions of all nodes, for the brokers that have a subscriber to `$SYS` on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::BrokerId;
use rookery_query::requests::OfflineSessions;
use rookery_shard::worker_api::{ClientsAsked, Counters, TrafficAsked};

use super::admin::Admin;
use crate::metrics::sys_topics::NodeFigures;

/// A reply has a bounded number of rows, one for each broker and node.
const BROKERS_PER_QUERY: usize = 64;

pub async fn collect(admin: Arc<Admin>) {
    let demand = admin.cells.cluster().sys_demand.clone();
    loop {
        demand.notified().await;
        for services in admin.cells.running() {
            let Some(figures) = &services.figures else { continue };
            // Twice in an interval, so that a subscriber never gets the same totals again.
            let due = figures.watched.lock().take_due_totals(figures.clock.now(), figures.interval / 2);
            for brokers in due.chunks(BROKERS_PER_QUERY) {
                update(&admin, figures, brokers).await;
            }
        }
    }
}

async fn update(admin: &Admin, figures: &NodeFigures, brokers: &[BrokerId]) {
    let view = figures.metadata.view();
    let nodes: Vec<_> = view.live_set().keys().copied().collect();
    let asked = ClientsAsked::Traffic(TrafficAsked::Counters(Some(brokers.to_vec())));
    let offline = admin.queries.ask_all(nodes.clone(), OfflineSessions(brokers.to_vec()));
    let ((found, silent), offline) = tokio::join!(admin.queries.clients(nodes, asked), offline);
    let offline = BTreeMap::from_iter(offline.by_node.into_values().flatten());
    for broker in brokers {
        let mut totals = Counters::default();
        for (_, counters) in found.traffic.counters.iter().filter(|((of, _), _)| of == broker) {
            totals.add(counters);
        }
        let offline = view.shards_of(view.cell_of(*broker)).map(|shard| offline.get(&(*broker, shard))).sum();
        // Without a node or a shard, the totals would drop and then jump.
        figures.watched.lock().set_totals(*broker, silent.is_empty().then_some(totals), offline);
    }
}
