//! Rate limits of a client: one token bucket for each limit.

use rookery_cluster::rate::Bucket;

/// A client's buckets.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rates {
    /// Packets per second.
    pub packets: Bucket,
    /// Bytes per second.
    pub bytes: Bucket,
    /// PUBLISH packets per second.
    pub publishes: Bucket,
}
