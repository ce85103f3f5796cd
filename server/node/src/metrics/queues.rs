//! Metrics of the queues in the shards that this node leads.

use rookery_cluster::feeds::Feeds;
use rookery_metadata::State;
use rookery_shard::worker_api::SeenPartition;
use rookery_telemetry::Page;

use super::broker_labels;

/// `feeds` is `None` until the cluster has switched to queues in shards.
pub fn metrics(feeds: Option<&Feeds>, state: &State, page: &mut Page) {
    let queued = feeds.map(Feeds::queued).unwrap_or_default();
    page.gauge(
        "rookery_queued_messages",
        "Messages in all queues of the shards that this node leads.",
        queued.messages,
    );
    page.gauge("rookery_queued_bytes", "Bytes in all queues of the shards that this node leads.", queued.bytes);
    page.gauge(
        "rookery_shards_without_disk",
        "Shards for which this node refuses publishes, because the disk of a replica is nearly full.",
        feeds.map_or(0, Feeds::shards_without_room),
    );
    let labelled = feeds.map(Feeds::partitions).unwrap_or_default().into_iter().filter_map(|seen| {
        let queues = state.queues_of(seen.broker)?;
        let [namespace, broker] = broker_labels(state, Some(seen.broker));
        let labels = [
            namespace,
            broker,
            ("queue", queues.iter().find(|queue| queue.id == seen.queue)?.name.clone()),
            ("partition", seen.number.to_string()),
        ];
        Some((labels, seen))
    });
    let partitions: Vec<_> = labelled.collect();
    let mut gauges = |name, help, value: fn(&SeenPartition) -> f64| {
        page.gauges(name, help, partitions.iter().map(|(labels, seen)| (labels, value(seen))));
    };
    gauges("rookery_queue_messages", "Messages of a named queue that no consumer has acknowledged.", |it| {
        it.messages as f64
    });
    gauges("rookery_queue_bytes", "Bytes of a named queue's unacknowledged messages.", |it| it.bytes as f64);
    gauges("rookery_queue_oldest_age_seconds", "Age of a named queue's oldest unacknowledged message.", |it| {
        it.oldest_age.as_secs_f64()
    });
    gauges("rookery_queue_workers", "Connected consumers of a named queue.", |it| it.workers.into());
    gauges("rookery_queue_lag_messages", "Messages of a named queue that are not dispatched to a consumer.", |it| {
        it.lag as f64
    });
    gauges("rookery_queue_replay_lag_messages", "Messages that the slowest replay has yet to get.", |it| {
        it.replay_lag as f64
    });
    gauges("rookery_queue_retrying_messages", "Messages of a named queue that are being delivered again.", |it| {
        it.failures.retrying as f64
    });
    gauges("rookery_queue_dead_letters", "Dead letters of a named queue.", |it| it.failures.dead_letters as f64);
    gauges("rookery_queue_dead_letter_bytes", "Bytes of a named queue's dead letters.", |it| {
        it.failures.dead_letter_bytes as f64
    });
    gauges("rookery_queue_kept_bytes", "Bytes that a named queue retains for replays.", |it| it.kept_bytes as f64);
}
