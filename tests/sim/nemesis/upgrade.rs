//! Upgrades a cluster node by node, from the level at which homes have the queues.

use rookery_base::level::Level;
use rookery_check::history::{Effect, Event};

use super::Nemesis;
use crate::time::ms;

impl Nemesis {
    /// `has_faults`: other faults happen meanwhile, so the known losses of homes are excused.
    pub(super) async fn upgrade(&self, has_faults: bool) {
        if self.shape.level == Level::LATEST {
            return;
        }
        let upgrade = has_faults.then(|| self.begin("upgrade", &[], Effect::None, String::new()));
        for node in self.members() {
            let machine = self.machine(node);
            self.wait(ms(60_000), || machine.runs() && self.taken.borrow_mut().insert(node)).await;
            machine.level.set(Level::LATEST);
            let fault = self.end_processes("stop-one", &[node]).await;
            self.record(Event::Healed { fault });
            self.start(node);
            self.taken.borrow_mut().remove(&node);
            self.wait(ms(30_000), || self.is_ready(node)).await;
        }
        if !self
            .wait(ms(60_000), || self.members().into_iter().all(|node| self.level(node) == Some(Level::LATEST)))
            .await
        {
            self.fail("the cluster does not reach the latest level".to_owned());
        }
        upgrade.into_iter().for_each(|fault| self.record(Event::Healed { fault }));
    }
}
