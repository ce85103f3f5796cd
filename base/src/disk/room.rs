//! PURE. Keeps the log and the snapshots of a node's shards within its disk.
//!
//! The log is compacted by size, so any traffic can fill its [`LogAllowance`]. That is a part of the disk's reserve.
//! Sessions need room beyond it.

use crate::limits::disk_reserve;

/// The log is compacted when it exceeds twice its needed entries by so many segments.
pub const SPARE_SEGMENTS: u64 = 3;
const LEAST_SEGMENT_BYTES: u64 = 256 << 10;
const LEAST_SNAPSHOT_BYTES: u64 = 64 << 10;
/// Sessions can take so many times their memory on disk: in the log, in a snapshot, and in the one that replaces it.
const DISK_PER_MEMORY: u64 = 2;

/// The sizes that bound the log of the shards. They are parts of the reserve, so they are smaller on a disk below 4 GiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogAllowance {
    reserve: u64,
}

impl LogAllowance {
    /// For a disk of `size` bytes.
    pub fn on_disk(size: u64) -> Self {
        Self { reserve: disk_reserve(size) }
    }

    /// The size of a segment.
    pub fn segment_bytes(self) -> u64 {
        LEAST_SEGMENT_BYTES.max(self.reserve / 16)
    }

    /// The bytes of log after which each of so many shards makes a snapshot.
    pub fn snapshot_bytes(self, shards: u64) -> u64 {
        LEAST_SNAPSHOT_BYTES.max(self.reserve / 4 / shards.max(1))
    }

    /// The bytes of its log that stay behind that snapshot.
    pub fn kept_bytes(self, shards: u64) -> u64 {
        self.snapshot_bytes(shards) / 4
    }

    /// The bytes that one worker may have on their way into queues. They are written even if the disk fills up meanwhile.
    pub fn bytes_in_flight(self) -> u64 {
        self.reserve / 32
    }

    /// What the whole log can take with these sizes: 13/16 of the reserve.
    fn total(self) -> u64 {
        let needed = self.reserve / 4 + self.reserve / 16;
        2 * needed + SPARE_SEGMENTS * (self.reserve / 16)
    }
}

/// A node's disk at one moment, in bytes. The methods take the size of sessions as their charge to `limits.session_mib`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskRoom {
    /// The size of the disk.
    pub size: u64,
    /// Its free space.
    pub free: u64,
    /// What the log of the shards takes.
    pub log: u64,
    /// Queued messages that are only in the log. They are written to files before the log is purged.
    pub unflushed: u64,
}

impl DiskRoom {
    /// A disk whose size is unknown refuses nothing.
    pub const UNKNOWN: Self = Self { size: u64::MAX, free: u64::MAX, log: 0, unflushed: 0 };

    /// The free space, without what unflushed messages and the stored `sessions` may still take.
    pub fn free_beside(self, sessions: u64) -> u64 {
        self.free.saturating_sub(self.unflushed + (DISK_PER_MEMORY * sessions).saturating_sub(self.log))
    }

    /// Whether there is room for `sessions`, of which the broker that adds some has `own`. The more it has, the more it
    /// must leave for the log and for other brokers. So those can still create sessions and queue messages.
    pub fn holds(self, sessions: u64, own: u64) -> bool {
        let (allowance, reserve) = (LogAllowance::on_disk(self.size), disk_reserve(self.size));
        let for_log = (16 * own).min(allowance.total());
        let growth = (for_log + DISK_PER_MEMORY * sessions).saturating_sub(self.log);
        self.free >= growth + self.unflushed + reserve / 16 + (4 * own).min(reserve / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_log_of_any_number_of_shards_fits_into_the_reserve() {
        for (size, shards) in [(300 * MIB, 16), (1024 * MIB, 64), (4096 * MIB, 16), (u64::MAX, 1), (u64::MAX, 256)] {
            let allowance = LogAllowance::on_disk(size);
            let needed = shards * (allowance.snapshot_bytes(shards) + allowance.kept_bytes(shards));
            assert!(2 * needed + SPARE_SEGMENTS * allowance.segment_bytes() <= allowance.total(), "{size}, {shards}");
            assert!(allowance.total() < disk_reserve(size));
        }
    }

    #[test]
    fn the_broker_with_most_sessions_is_refused_before_the_reserve_is_reached() {
        let room = DiskRoom { size: 100_000 * MIB, free: 1536 * MIB, log: 0, unflushed: 0 };
        let most = (0..).map(|mib| mib * MIB).take_while(|own| room.holds(*own, *own)).last().unwrap();
        assert_eq!(most, 192 * MIB);
        assert!(room.free_beside(most) > disk_reserve(room.size));
        assert!(room.holds(most + 40 * MIB, 40 * MIB), "another broker still has room");
    }

    #[test]
    fn a_disk_at_its_reserve_still_takes_sessions_however_long_its_log_is() {
        for (log, most) in [(0, 43), (400, 43), (832, 32)] {
            let room = DiskRoom { size: 100_000 * MIB, free: (1024 - log) * MIB, log: log * MIB, unflushed: 0 };
            assert_eq!([most, most + 1].map(|mib| room.holds(mib * MIB, mib * MIB)), [true, false], "{log}");
        }
    }

    #[test]
    fn a_small_broker_needs_only_a_part_of_the_reserve() {
        let with_free = |mib| DiskRoom { size: 100_000 * MIB, free: mib * MIB, log: 0, unflushed: 0 }.holds(MIB, MIB);
        assert_eq!([85, 86].map(with_free), [false, true]);
    }

    #[test]
    fn messages_that_are_only_in_the_log_need_their_space_once_more() {
        let room = DiskRoom { size: 64 * MIB, free: 30 * MIB, log: 30 * MIB, unflushed: 29 * MIB };
        assert_eq!((room.free_beside(0), room.holds(1, 1)), (MIB, false));
    }

    #[test]
    fn a_log_that_exceeds_its_allowance_leaves_no_room_for_sessions() {
        assert!(!DiskRoom { size: 100_000 * MIB, free: 60 * MIB, log: 5000 * MIB, unflushed: 0 }.holds(0, 0));
    }
}
