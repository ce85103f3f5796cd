//! What a store counts.

/// Counters since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Messages and tombstones that replaced a topic's record.
    pub taken: u64,
    /// Batches written, each with one sync.
    pub batches: u64,
    /// How often the table was written to a new file.
    pub rewritten: u64,
    /// Reads, writes and syncs that failed.
    pub disk_errors: u64,
    /// Messages that expired.
    pub expired: u64,
    /// Tombstones that were removed.
    pub forgotten: u64,
    /// Pages that were read from disk.
    pub pages_read: u64,
    /// Reads that must be repeated, because too many were waiting.
    pub reads_delayed: u64,
    /// Messages that were damaged when they were read.
    pub damaged: u64,
}
