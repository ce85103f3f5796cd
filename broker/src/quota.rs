//! The counts that a node's workers share.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::ids::BrokerId;

use super::core::{Admitted, Quota, Tally};

/// The counts of a node, shared by all clones. The lock is held for a look-up.
#[derive(Clone, Debug, Default)]
pub struct SharedQuota(Arc<Mutex<Tally>>);

impl SharedQuota {
    /// See [`Tally::connections`].
    pub fn connections(&self) -> Vec<(BrokerId, u64)> {
        self.0.lock().connections().collect()
    }

    /// How many subscribers each of the broker's `filters` has on this node.
    pub fn subscribers(&self, broker: BrokerId, filters: &[Arc<str>]) -> Vec<u32> {
        let tally = self.0.lock();
        filters.iter().map(|filter| tally.subscribers(broker, filter.clone())).collect()
    }
}

impl Quota for SharedQuota {
    fn take_connection(&mut self, client: &Admitted) -> bool {
        self.0.lock().take_connection(client)
    }

    fn give_connection(&mut self, client: &Admitted) {
        self.0.lock().give_connection(client);
    }

    fn take_subscriber(&mut self, broker: BrokerId, filter: Arc<str>, most: u32) -> Option<u32> {
        self.0.lock().take_subscriber(broker, filter, most)
    }

    fn give_subscriber(&mut self, broker: BrokerId, filter: Arc<str>) {
        self.0.lock().give_subscriber(broker, filter);
    }
}
