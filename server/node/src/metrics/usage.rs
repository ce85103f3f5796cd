//! Metrics of each broker's usage on this node.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_metadata::{State, Usage};
use rookery_telemetry::Page;

use super::broker_labels;

/// Most series of each metric. They are those with the largest values.
const MAX_SERIES: usize = 1000;

/// Its name, its help text, and its value.
type Metric = (&'static str, &'static str, fn(&Usage) -> u64);

const COUNTERS: [Metric; 4] = [
    ("rookery_broker_received_messages_total", "Messages accepted from a broker's clients.", |it| it.received_messages),
    ("rookery_broker_received_bytes_total", "Bytes from a broker's clients.", |it| it.received_bytes),
    ("rookery_broker_sent_messages_total", "Messages to a broker's clients.", |it| it.sent_messages),
    ("rookery_broker_sent_bytes_total", "Bytes to a broker's clients.", |it| it.sent_bytes),
];

const GAUGES: [Metric; 6] = [
    ("rookery_broker_connections", "A broker's connections to this node.", |it| it.connections),
    ("rookery_broker_sessions", "Persistent sessions in the shards that this node leads.", |it| it.sessions),
    ("rookery_broker_queued_messages", "Queued messages in the shards that this node leads.", |it| it.queued_messages),
    ("rookery_broker_queued_bytes", "Queued bytes in the shards that this node leads.", |it| it.queued_bytes),
    ("rookery_broker_retained_messages", "Retained messages in this node's copy.", |it| it.retained_messages),
    ("rookery_broker_retained_bytes", "Retained bytes in this node's copy.", |it| it.retained_bytes),
];

pub fn metrics(usage: &BTreeMap<BrokerId, Usage>, state: &State, page: &mut Page) {
    // Idle brokers are included, because Prometheus sees no increase in a counter that appears with its first value.
    let all: Vec<_> = state.brokers().map(|it| (it.id, usage.get(&it.id).copied().unwrap_or_default())).collect();
    let series = |value: fn(&Usage) -> u64| {
        let values = all.iter().map(|(broker, usage)| (*broker, value(usage))).collect();
        largest(values).map(|(broker, value)| (broker_labels(state, Some(broker)), value))
    };
    for (name, help, value) in COUNTERS {
        page.counters(name, help, series(value));
    }
    for (name, help, value) in GAUGES {
        page.gauges(name, help, series(value));
    }
    let help = "Brokers that each metric of usage leaves out, because others have larger values.";
    page.gauge("rookery_brokers_omitted", help, all.len().saturating_sub(MAX_SERIES));
}

fn largest<T>(mut series: Vec<(T, u64)>) -> impl Iterator<Item = (T, u64)> {
    // The sort is stable, so brokers with equal values do not take turns.
    series.sort_by_key(|(_, value)| Reverse(*value));
    series.into_iter().take(MAX_SERIES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_brokers_do_not_hide_a_busy_one() {
        let all = (0..5000).map(|broker| (broker, u64::from(broker == 4000))).collect();
        assert!(largest(all).map(|(broker, _)| broker).eq([4000].into_iter().chain(0..MAX_SERIES - 1)));
    }
}
