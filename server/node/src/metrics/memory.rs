//! The metrics of the node's budgets for memory.

use rookery_broker::budgets::Budgets;
use rookery_broker::core::Stats;
use rookery_telemetry::Page;

pub fn budgets(budgets: &Budgets, page: &mut Page) {
    let stats = budgets.stats();
    page.gauge("rookery_unauthenticated_bytes", "Memory of unauthenticated connections.", stats.unauthenticated);
    page.gauge(
        "rookery_client_bytes",
        "Memory of subscriptions, sessions and connections, of all brokers.",
        stats.clients,
    );
    page.gauges(
        "rookery_broker_client_bytes",
        "Memory of subscriptions and connections, for each broker with 1 MiB or more.",
        stats.large.into_iter().map(|(broker, bytes)| ([("broker", broker.to_string())], bytes)),
    );
    let fills = budgets.fills();
    let [.., sessions] = &fills;
    page.gauge(
        "rookery_session_bytes",
        "Memory of sessions, filters, wills and open QoS 2 handshakes in this node's shards.",
        sessions.used,
    );
    page.gauges(
        "rookery_memory_budget_bytes",
        "The size of a memory budget.",
        fills.map(|fill| ([("budget", fill.part.to_owned())], fill.most)),
    );
    let refused = [("unauthenticated", stats.evicted), ("client", stats.refused)];
    page.counters(
        "rookery_memory_refused_total",
        "Connections and requests closed because a memory budget was exhausted, by budget.",
        refused.map(|(budget, n)| ([("budget", budget.to_owned())], n)),
    );
}

/// What the workers have refused or delayed because of a broker's filters or its memory.
pub(super) fn filters(workers: &[(Stats, usize)], page: &mut Page) {
    let refused = ["memory", "session_memory", "shapes", "disk"].map(|limit| {
        let n: u64 = workers.iter().filter_map(|(stats, _)| stats.subscriptions_refused.get(limit)).sum();
        ([("reason", limit.to_owned())], n)
    });
    page.counters(
        "rookery_subscriptions_refused_total",
        "Subscriptions refused because their broker was at a limit on this node, by reason.",
        refused,
    );
    page.counter(
        "rookery_memory_waits_total",
        "How often queued or retained messages were left in their store for lack of memory.",
        workers.iter().map(|(stats, _)| stats.memory_waits).sum::<u64>(),
    );
    page.counter(
        "rookery_matching_pauses_total",
        "How often a publisher waited because its broker's topics were costly to match.",
        workers.iter().map(|(stats, _)| stats.matching_pauses).sum::<u64>(),
    );
}
