//! The counts that a node's workers share.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::ids::BrokerId;

use super::core::{Limited, Quota, Tally};

/// The counts of a node, shared by all clones. The lock is held for a look-up.
#[derive(Clone, Debug, Default)]
pub struct SharedQuota(Arc<Mutex<Tally>>);

impl SharedQuota {
    /// How many subscribers each of the broker's `filters` has on this node.
    pub fn subscribers(&self, broker: BrokerId, filters: &[Arc<str>]) -> Vec<u32> {
        let tally = self.0.lock();
        filters.iter().map(|filter| tally.taken(&Limited::Subscriber(broker, filter.clone()))).collect()
    }
}

impl Quota for SharedQuota {
    fn take(&mut self, limited: Limited, most: u32) -> Option<u32> {
        self.0.lock().take(limited, most)
    }

    fn give(&mut self, limited: &Limited) {
        self.0.lock().give(limited);
    }
}
