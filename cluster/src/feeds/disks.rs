//! PURE. How full the disks of nodes are.

use std::collections::BTreeMap;

use rookery_base::ids::BrokerId;
use rookery_base::level::Level;
use rookery_base::limits::{disk_low_watermark, disk_reserve};
use rookery_shard::BrokerFill;
use rookery_storage::retained::AnonymousLimit;
use serde::{Deserialize, Serialize};

/// How full a disk is. That decides which brokers may still queue or retain messages on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiskFill {
    /// All brokers may.
    #[default]
    Room,
    /// The brokers that store the most are refused, which leaves the remaining room to the others.
    Low,
    /// Only the reserve is left, so all brokers are refused.
    Full,
}

/// This node's disk at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OwnDisk {
    /// Which brokers it refuses.
    pub fill: DiskFill,
    /// The free bytes above its low watermark.
    pub spare: u64,
}

/// A disk that was not measured refuses nothing.
impl Default for OwnDisk {
    fn default() -> Self {
        Self { fill: DiskFill::Room, spare: u64::MAX }
    }
}

impl OwnDisk {
    /// For a disk of `size` bytes, of which so many are `free`. A running compaction has `borrowed` further bytes. Those
    /// count towards the reserve, but not towards the low watermark: otherwise the compaction would get brokers refused.
    pub fn of(free: u64, borrowed: u64, size: u64) -> Self {
        let spare = free.saturating_add(borrowed).checked_sub(disk_low_watermark(size));
        let fill = match spare {
            _ if free < disk_reserve(size) => DiskFill::Full,
            None => DiskFill::Low,
            Some(_) => DiskFill::Room,
        };
        Self { fill, spare: spare.unwrap_or(0) }
    }
}

/// The brokers whose anonymous clients have reached a limit on the disks of some nodes. Each node judges its own disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AnonymousLimits {
    pub queued: BTreeMap<BrokerId, BrokerFill>,
    pub retained: BTreeMap<BrokerId, AnonymousLimit>,
}

impl AnonymousLimits {
    pub(super) fn len(&self) -> usize {
        self.queued.len() + self.retained.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The strictest limit of each broker.
    pub(super) fn strictest<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        let mut strictest = Self::default();
        for limits in all {
            keep_greater(&mut strictest.queued, &limits.queued);
            keep_greater(&mut strictest.retained, &limits.retained);
        }
        strictest
    }
}

fn keep_greater<T: Copy + Ord>(known: &mut BTreeMap<BrokerId, T>, others: &BTreeMap<BrokerId, T>) {
    for (&broker, &other) in others {
        known.entry(broker).and_modify(|it| *it = other.max(*it)).or_insert(other);
    }
}

/// The fullest disks of some nodes, as they matter to one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Disks {
    /// Of the nodes with a replica of the shard. These store its queues, and retained messages.
    pub replicas: DiskFill,
    /// Of the other nodes, which store retained messages too.
    pub others: DiskFill,
    /// The limits reached on any of these nodes. The leader does not send a node's own report back to it.
    pub anonymous: AnonymousLimits,
}

impl Disks {
    /// All that release 0.2.0 can express.
    pub(super) fn of_replicas(replicas: DiskFill) -> Self {
        Self { replicas, ..Self::default() }
    }

    /// The disk of one node.
    pub(super) fn of_node(fill: DiskFill, anonymous: AnonymousLimits, has_replica: bool, level: Level) -> Self {
        let (replicas, others) = if has_replica { (fill, DiskFill::Room) } else { (DiskFill::Room, fill) };
        if level >= Level::ALL_DISKS { Self { replicas, others, anonymous } } else { Self::of_replicas(replicas) }
    }

    /// What a node is told, given its `own` report and those of the `others`.
    pub(super) fn fullest<'a>(own: &'a Self, others: impl Iterator<Item = &'a Self> + Clone) -> Self {
        Self {
            replicas: others.clone().map(|it| it.replicas).fold(own.replicas, DiskFill::max),
            others: others.clone().map(|it| it.others).fold(own.others, DiskFill::max),
            anonymous: AnonymousLimits::strictest(others.map(|it| &it.anonymous)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_small_disk_has_a_smaller_reserve() {
        let fills = |size, free: [u64; 4]| free.map(|free| OwnDisk::of(free * MIB, 0, size * MIB).fill);
        let expected = [DiskFill::Full, DiskFill::Low, DiskFill::Low, DiskFill::Room];
        assert_eq!(fills(100_000, [1023, 1024, 1535, 1536]), expected);
        assert_eq!(fills(400, [99, 100, 149, 150]), expected);
    }

    #[test]
    fn a_compaction_may_borrow_the_space_down_to_the_reserve() {
        let disk = |free, borrowed| OwnDisk::of(free * MIB, borrowed * MIB, 400 * MIB);
        assert_eq!(disk(100, 60), OwnDisk { fill: DiskFill::Room, spare: 10 * MIB });
        assert_eq!([disk(100, 49).fill, disk(99, 60).fill], [DiskFill::Low, DiskFill::Full]);
    }
}
