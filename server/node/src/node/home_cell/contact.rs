//! For how long a node of a home may have missed revocations.

use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::Moment;
use rookery_cluster::leases::driver::Lease;

/// This node's contact with the cluster.
pub struct Contact {
    /// The lease of the cluster.
    lease: Lease,
    /// Set after copying a peer's metadata: the time of the request, and how long the peer had been cut off.
    borrowed: Mutex<Option<(Moment, Duration)>>,
}

impl Contact {
    pub fn new(lease: Lease) -> Self {
        Self { lease, borrowed: Mutex::default() }
    }

    /// Whether the node has no lease of the cluster.
    pub fn is_lost(&self, now: Moment) -> bool {
        !self.lease.is_held(now)
    }

    /// Zero while the node has the lease. The longest time there is, if the node has started without any contact.
    pub fn lost_for(&self, now: Moment) -> Duration {
        let own = self.lease.held_until().map(|until| now.since(until));
        let borrowed = self.borrowed.lock().map(|(at, lost_for)| lost_for.saturating_add(now.since(at)));
        own.into_iter().chain(borrowed).min().unwrap_or(Duration::MAX)
    }

    /// Records that this node has copied a peer's metadata. `at` is the time of the request.
    pub fn borrow(&self, at: Moment, lost_for: Duration) {
        *self.borrowed.lock() = Some((at, lost_for));
    }
}
