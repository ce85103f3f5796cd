//! What one worker has booked. The budgets outlive the worker, so all of it is given back when the worker ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::Owner;

use super::Budgets;
use crate::core::{Lacking, MemoryBudget, Opener};
use crate::identities::ByIdentity;

#[derive(Debug)]
pub struct WorkerBudget {
    budgets: Arc<Budgets>,
    booked: Mutex<BTreeMap<BrokerId, usize>>,
    attributed: Mutex<ByIdentity>,
}

impl WorkerBudget {
    pub fn new(budgets: Arc<Budgets>) -> Self {
        Self { budgets, booked: Mutex::default(), attributed: Mutex::default() }
    }
}

impl MemoryBudget for WorkerBudget {
    fn book(&self, broker: BrokerId, before: usize, now: usize) {
        let mut booked = self.booked.lock();
        let bytes = booked.entry(broker).or_default();
        *bytes = (*bytes + now).saturating_sub(before);
        if *bytes == 0 {
            booked.remove(&broker);
        }
        self.budgets.book(broker, before, now);
    }

    fn attribute(&self, broker: BrokerId, owner: Owner, before: usize, now: usize) {
        self.attributed.lock().book(broker, owner, before, now);
        self.budgets.attribute(broker, owner, before, now);
    }

    fn has_room(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> bool {
        self.budgets.has_room(broker, owner, more)
    }

    fn check_storing(&self, broker: BrokerId, owner: Option<Owner>, more: usize) -> Result<(), Lacking> {
        self.budgets.check_storing(broker, owner, more)
    }

    fn has_room_for_handshake(&self, broker: BrokerId, owner: Option<Owner>, opener: Opener) -> bool {
        self.budgets.has_room_for_handshake(broker, owner, opener)
    }

    fn fits_on_full_disk(&self, broker: BrokerId, more: usize) -> bool {
        self.budgets.fits_on_full_disk(broker, more)
    }
}

impl Drop for WorkerBudget {
    fn drop(&mut self) {
        self.booked.get_mut().iter().for_each(|(broker, bytes)| self.budgets.book(*broker, *bytes, 0));
        for (broker, owner, bytes) in self.attributed.get_mut().iter() {
            self.budgets.attribute(broker, owner, bytes, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_ends_gives_back_only_its_own_bytes() {
        let budgets = Budgets::unlimited();
        let [one, other] = [(); 2].map(|()| WorkerBudget::new(budgets.clone()));
        one.book(BrokerId(1), 0, 500);
        one.book(BrokerId(1), 500, 300);
        other.book(BrokerId(1), 0, 40);
        one.attribute(BrokerId(1), Owner::MIN, 0, 200);
        other.attribute(BrokerId(1), Owner::MIN, 0, 30);
        let held = || (budgets.stats().clients, budgets.identities.lock().of(BrokerId(1), Owner::MIN));
        assert_eq!(held(), (340, 230));
        drop(one);
        assert_eq!(held(), (40, 30));
    }
}
