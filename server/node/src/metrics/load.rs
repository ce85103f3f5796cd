//! The metrics of admission control, and of the node's bottleneck.

use std::collections::BTreeSet;

use rookery_broker::core::{Backlog, Work};
use rookery_cluster::join::load::{Bottleneck, Load};
use rookery_metadata::State;
use rookery_telemetry::Page;

use super::broker_labels;

pub fn load(load: &Load, backlog: &Backlog, state: &State, page: &mut Page) {
    page.gauges(
        "rookery_admission_waiting",
        "Clients that wait for admission, by kind of work.",
        Work::ALL.map(|work| ([("work", work.label().to_owned())], backlog.waiters(work))),
    );
    page.gauges(
        "rookery_busy_ratio",
        "Share of the last seconds in which the busiest thread wanted a CPU, and in which the disk was syncing.",
        [("cpu", load.cpu_percent), ("disk", load.disk_percent)]
            .map(|(resource, percent)| ([("resource", resource.to_owned())], f64::from(percent) / 100.0)),
    );
    let bottleneck = match load.bottleneck() {
        Some(Bottleneck::Cpu) => "cpu",
        Some(Bottleneck::Disk) => "disk",
        None => "elsewhere",
    };
    let waiting = load.overload.iter().map(|overload| (bottleneck, Some(overload.broker)));
    let memory = load.shortages.iter().map(|it| ("memory", it.broker));
    let disk_space = load.disk_shortage.iter().map(|it| ("disk_space", it.broker));
    let ingests = load.full_ingests.iter().map(|broker| ("ingest_backlog", Some(*broker)));
    let anonymous = load.anonymous_without_disk.iter().map(|broker| ("anonymous_storage", Some(*broker)));
    let labelled =
        waiting.chain(memory).chain(disk_space).chain(ingests).chain(anonymous).map(|(bottleneck, broker)| {
            let [namespace, broker] = broker_labels(state, broker);
            [("bottleneck", bottleneck.to_owned()), namespace, broker]
        });
    page.gauges(
        "rookery_overloaded",
        "Present while this node slows clients down or refuses them, with the bottleneck and the broker that loads it most.",
        BTreeSet::from_iter(labelled).into_iter().map(|labels| (labels, 1)),
    );
}
