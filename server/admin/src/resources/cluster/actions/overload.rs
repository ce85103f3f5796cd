//! Turns the nodes' reports into status messages that name the bottleneck of an overload, and the broker that loads it.

use std::collections::BTreeMap;

use rookery_base::ids::{BrokerId, NodeId};
use rookery_cluster::join::load::{Bottleneck, DiskShortage, Shortage};

use crate::api::health::{Seen, listed};

impl Seen<'_> {
    /// One message for each broker whose clients are slowed down, for each exhausted memory budget, for disks
    /// without room, and for each broker with a full ingest.
    pub(super) fn overloads(&self) -> Vec<String> {
        let mut waiting = BTreeMap::<(BrokerId, &str), u64>::new();
        for overload in self.reports.values().flatten().filter_map(|report| report.load.overload.as_ref()) {
            *waiting.entry((overload.broker, &overload.work)).or_default() += overload.waiting;
        }
        let slowed = waiting.into_iter().map(|((broker, work), clients)| {
            let (broker, bottleneck) = (self.broker(broker), self.bottleneck());
            let waiting = if clients > 0 { format!(" (clients waiting: {clients})") } else { String::new() };
            format!("{broker} sends more {work} than the cluster can serve{waiting}; {bottleneck}")
        });
        let shortages = self.reported(|report| report.load.shortages.clone()).into_iter();
        let memory = shortages.map(|(shortage, nodes)| self.shortage(&shortage, &nodes));
        let disks = self.reported(|report| report.load.disk_shortage).into_iter();
        let disks = disks.map(|(shortage, nodes)| self.disk_shortage(shortage, &nodes));
        let ingests = self.reported(|report| report.load.full_ingests.clone()).into_iter();
        let ingests = ingests.map(|(broker, nodes)| self.full_ingest(broker, &nodes));
        let anonymous = self.reported(|report| report.load.anonymous_without_disk.clone()).into_iter();
        let anonymous = anonymous.map(|(broker, nodes)| self.anonymous_without_disk(broker, &nodes));
        slowed.chain(memory).chain(disks).chain(ingests).chain(anonymous).collect()
    }

    fn bottleneck(&self) -> String {
        let worded = |(bottleneck, nodes): (Bottleneck, Vec<NodeId>)| match bottleneck {
            Bottleneck::Cpu => format!("the CPU of {}", self.nodes(&nodes)),
            Bottleneck::Disk => format!("the disk of {}", self.nodes(&nodes)),
        };
        let saturated = Vec::from_iter(self.reported(|report| report.load.bottleneck()).into_iter().map(worded));
        if saturated.is_empty() {
            return "no CPU or disk is saturated, so check the network between the nodes, and the broker's hook".into();
        }
        format!("the bottleneck is {}", listed(&saturated))
    }

    fn shortage(&self, Shortage { part, broker }: &Shortage, nodes: &[NodeId]) -> String {
        let holder = broker.map(|broker| format!(", and {} holds the most", self.broker(broker))).unwrap_or_default();
        format!("the bottleneck is the memory of {}: limits.{part}_mib is running out{holder}", self.nodes(nodes))
    }

    fn disk_shortage(&self, DiskShortage { is_full, broker }: DiskShortage, nodes: &[NodeId]) -> String {
        let refused = match is_full {
            true => "all brokers, and new sessions for those that have many",
            false => "the brokers that store the most, and their new sessions may be too",
        };
        let holder = broker.map(|broker| format!("; {} stores the most", self.broker(broker))).unwrap_or_default();
        let nodes = self.nodes(nodes);
        format!("the disk of {nodes} is nearly full, so queued and retained messages are refused for {refused}{holder}")
    }

    fn anonymous_without_disk(&self, broker: BrokerId, nodes: &[NodeId]) -> String {
        let (broker, nodes) = (self.broker(broker), self.nodes(nodes));
        format!(
            "anonymous clients of {broker} have reached their disk limit on {nodes}: their queues are full, or their new retained messages are refused"
        )
    }

    fn full_ingest(&self, broker: BrokerId, nodes: &[NodeId]) -> String {
        let (broker, nodes) = (self.broker(broker), self.nodes(nodes));
        format!(
            "an ingest of {broker} refuses data on {nodes}, because its log is full or cannot be written; see `rookery ingest status`"
        )
    }

    fn broker(&self, id: BrokerId) -> String {
        let named = self.state.broker(id).and_then(|broker| Some((broker, self.state.namespace(broker.namespace)?)));
        named.map_or_else(|| format!("broker {id}"), |(broker, of)| format!("broker {} in {}", broker.name, of.name))
    }
}
