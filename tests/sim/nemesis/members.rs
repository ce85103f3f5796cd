//! Adds and removes nodes, while the other faults go on.

use rookery_check::history::{Effect, Event};

use super::Nemesis;
use crate::operator::SETTLES;
use crate::time::ms;

/// The most nodes at one time.
const MOST: usize = 6;

impl Nemesis {
    pub(super) async fn change_members(&self, mut grows_next: bool) {
        if !self.changes_members {
            return;
        }
        loop {
            self.pause(500, 6000).await;
            if self.now() >= self.until {
                return;
            }
            let count = self.members().len();
            let at_home = self.members().into_iter().filter(|node| self.shape.is_at_home(*node)).count();
            let grows = count < 3 || at_home == 2 || count < MOST && grows_next;
            grows_next = self.rng().percent(50);
            if grows { self.grow().await } else { self.shrink().await }
        }
    }

    async fn grow(&self) {
        let node = self.add_machine();
        let fault = self.begin("members-grow", &[node], Effect::None, String::new());
        self.start(node);
        if !self.wait(self.until - self.now() + SETTLES, || self.is_ready(node)).await {
            self.fail(format!("the new node {node} does not get ready: {:?}", self.readiness(node)));
        }
        self.set_member(node, true);
        self.record(Event::Healed { fault });
    }

    /// Removes a node that runs, or one whose machine is gone for good.
    async fn shrink(&self) {
        let Some(&node) = self.take("members-shrink").first() else { return };
        // The others must still be a majority of every group, also while an earlier change is being carried out.
        let is_gone = self.rng().percent(40) && self.unsettled().is_none();
        let fault = self.begin(
            if is_gone { "members-replace" } else { "members-shrink" },
            &[node],
            Effect::Failing,
            String::new(),
        );
        if is_gone {
            self.cut_power(node);
        }
        if let Err(status) = self.remove(node, self.until - self.now() + SETTLES).await {
            self.fail(format!("node {node} cannot be removed: {}", status.message()));
        }
        self.set_member(node, false);
        if !self.wait(self.until.saturating_sub(self.now()) + ms(60_000), || !self.machine(node).runs()).await {
            self.fail(format!("node {node} was removed, and its process does not end"));
        }
        self.record(Event::Healed { fault });
    }
}
