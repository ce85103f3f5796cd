//! PURE. How full the disks of nodes are.

use rookery_base::level::Level;
use rookery_base::limits::{disk_low_watermark, disk_reserve};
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

/// The fullest disks of some nodes, as they matter to one shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Disks {
    /// Of the nodes with a replica of the shard. These store its queues, and retained messages.
    pub replicas: DiskFill,
    /// Of the other nodes, which store retained messages too.
    pub others: DiskFill,
}

impl Disks {
    /// The disk of one node.
    pub(super) fn of_node(fill: DiskFill, has_replica: bool, level: Level) -> Self {
        match has_replica {
            true => Self { replicas: fill, others: DiskFill::Room },
            false if level >= Level::ALL_DISKS => Self { replicas: DiskFill::Room, others: fill },
            false => Self::default(),
        }
    }

    pub(super) fn fullest(self, other: Self) -> Self {
        Self { replicas: self.replicas.max(other.replicas), others: self.others.max(other.others) }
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
