//! A node's load and bottleneck, as sent in its [report](super::reach::Report).

use bytes::Bytes;
use rookery_base::ids::BrokerId;
use rookery_base::limits::SMALL_BROKER_BYTES;
use rookery_proto::join as proto;

/// A resource is saturated if it is busy for this share of the time, in percent.
const SATURATED: u32 = 70;

/// How loaded a node is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The share of the last seconds in which its busiest thread ran or waited for a CPU.
    pub cpu_percent: u32,
    /// The share of the last seconds in which its disk was syncing.
    pub disk_percent: u32,
    /// Set while clients have to wait for admission all the time, or a worker cannot keep up.
    pub overload: Option<Overload>,
    /// The memory budgets that are exhausted.
    pub shortages: Vec<Shortage>,
    /// Set while its disk has too little free space.
    pub disk_shortage: Option<DiskShortage>,
    /// The brokers with an ingest that refuses data.
    pub full_ingests: Vec<BrokerId>,
    /// The brokers whose anonymous clients have used up their part of its disk.
    pub anonymous_without_disk: Vec<BrokerId>,
}

/// The broker that loads a node most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overload {
    /// The broker.
    pub broker: BrokerId,
    /// `logins`, `connects`, `subscribes`, `publishes` or `HTTP requests`, which wait for admission, or `messages`, which
    /// saturate a worker.
    pub work: String,
    /// How many clients of all brokers wait at the node.
    pub waiting: u64,
}

/// A memory budget that is exhausted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shortage {
    /// Its setting is `limits.{part}_mib`.
    pub part: String,
    /// The broker that holds the most, if any holds much.
    pub broker: Option<BrokerId>,
}

/// A disk that is near its reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DiskShortage {
    /// Whether only the reserve is left, so that all brokers are refused.
    pub is_full: bool,
    /// The broker that stores the most, if it stores enough to be refused.
    pub broker: Option<BrokerId>,
}

impl DiskShortage {
    /// `stored` has the bytes of each broker.
    pub fn new(is_full: bool, stored: impl IntoIterator<Item = (BrokerId, u64)>) -> Self {
        let least = if is_full { 1 } else { SMALL_BROKER_BYTES };
        let largest = stored.into_iter().filter(|(_, bytes)| *bytes >= least).max_by_key(|(_, bytes)| *bytes);
        Self { is_full, broker: largest.map(|(broker, _)| broker) }
    }
}

/// What limits the speed of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bottleneck {
    /// One thread, the machine's cores, or a CPU quota.
    Cpu,
    /// The disk of the data directory.
    Disk,
}

impl Load {
    /// The resource that is saturated. The CPU comes first, because a sync also lasts while its thread waits for a CPU.
    pub fn bottleneck(&self) -> Option<Bottleneck> {
        let uses = [(Bottleneck::Cpu, self.cpu_percent), (Bottleneck::Disk, self.disk_percent)];
        uses.into_iter().find(|(_, percent)| *percent >= SATURATED).map(|(bottleneck, _)| bottleneck)
    }
}

fn to_bytes(broker: BrokerId) -> Bytes {
    Bytes::copy_from_slice(&broker.0.to_be_bytes())
}

fn from_bytes(broker: &[u8]) -> Option<BrokerId> {
    Some(BrokerId(u128::from_be_bytes(broker.try_into().ok()?)))
}

impl From<proto::Load> for Load {
    fn from(load: proto::Load) -> Self {
        let overload = |it: proto::Overload| {
            Some(Overload { broker: from_bytes(&it.broker)?, work: it.work, waiting: it.waiting })
        };
        let shortage = |it: proto::Shortage| Shortage { broker: from_bytes(&it.broker), part: it.part };
        let disk = |it: proto::DiskShortage| DiskShortage { is_full: it.is_full, broker: from_bytes(&it.broker) };
        let brokers = |all: &[Bytes]| all.iter().filter_map(|broker| from_bytes(broker)).collect();
        Self {
            cpu_percent: load.cpu_percent,
            disk_percent: load.disk_percent,
            overload: load.overload.and_then(overload),
            shortages: load.shortages.into_iter().map(shortage).collect(),
            disk_shortage: load.disk_shortage.map(disk),
            full_ingests: brokers(&load.full_ingests),
            anonymous_without_disk: brokers(&load.anonymous_without_disk),
        }
    }
}

impl From<Load> for proto::Load {
    fn from(load: Load) -> Self {
        let or_empty = |broker: Option<BrokerId>| broker.map(to_bytes).unwrap_or_default();
        let overload =
            |it: Overload| proto::Overload { broker: to_bytes(it.broker), work: it.work, waiting: it.waiting };
        let shortage = |it: Shortage| proto::Shortage { part: it.part, broker: or_empty(it.broker) };
        let disk = |it: DiskShortage| proto::DiskShortage { is_full: it.is_full, broker: or_empty(it.broker) };
        Self {
            cpu_percent: load.cpu_percent,
            disk_percent: load.disk_percent,
            overload: load.overload.map(overload),
            shortages: load.shortages.into_iter().map(shortage).collect(),
            disk_shortage: load.disk_shortage.map(disk),
            full_ingests: load.full_ingests.into_iter().map(to_bytes).collect(),
            anonymous_without_disk: load.anonymous_without_disk.into_iter().map(to_bytes).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_reaches_other_nodes_whole() {
        let load = Load {
            cpu_percent: 12,
            disk_percent: 99,
            overload: Some(Overload { broker: BrokerId(7), work: "publishes".into(), waiting: 60 }),
            shortages: [Some(BrokerId(8)), None].map(|broker| Shortage { part: "buffer".into(), broker }).into(),
            disk_shortage: Some(DiskShortage { is_full: true, broker: Some(BrokerId(9)) }),
            full_ingests: vec![BrokerId(10)],
            anonymous_without_disk: vec![BrokerId(11)],
        };
        assert_eq!(Load::from(proto::Load::from(load.clone())), load);
    }

    #[test]
    fn a_small_broker_is_named_only_when_the_disk_refuses_it() {
        let named = |is_full, bytes| DiskShortage::new(is_full, [(BrokerId(1), 0), (BrokerId(2), bytes)]).broker;
        assert_eq!([named(false, SMALL_BROKER_BYTES - 1), named(true, 0)], [None; 2]);
        assert_eq!([named(false, SMALL_BROKER_BYTES), named(true, 1)], [Some(BrokerId(2)); 2]);
    }

    #[test]
    fn a_starved_cpu_is_not_taken_for_a_slow_disk() {
        let of = |cpu_percent, disk_percent| Load { cpu_percent, disk_percent, ..Load::default() }.bottleneck();
        assert_eq!([of(90, 95), of(20, 95), of(50, 50)], [Some(Bottleneck::Cpu), Some(Bottleneck::Disk), None]);
    }
}
