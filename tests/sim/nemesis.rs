//! Injects faults at random, and heals them. A fault's name begins with its family, as in the chaos suite.

mod faults;
mod members;
mod moves;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::time::Duration;

use rookery_base::ids::{CellId, GroupId};
use rookery_check::bearable;
use rookery_check::history::{Effect, Event, Node};

pub use self::faults::FAULTS;
pub use self::moves::keep_moving;
use crate::world::World;

pub struct Nemesis {
    world: World,
    /// No fault begins after this time.
    until: Duration,
    changes_members: bool,
    /// Nodes with a fault of their process or machine. They get no second one.
    taken: RefCell<BTreeSet<Node>>,
    /// The families of the network's faults that are active.
    network: RefCell<BTreeSet<&'static str>>,
}

impl Deref for Nemesis {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl Nemesis {
    /// Injects `faults` for about `time`, up to `at_once` at a time. Returns when all are healed.
    pub async fn run(
        world: World,
        faults: Vec<&'static str>,
        at_once: u64,
        (changes_members, grows_first): (bool, bool),
        time: Duration,
    ) {
        let (taken, network) = Default::default();
        let nemesis = Self { until: world.now() + time, world, changes_members, taken, network };
        let one_after_another = async |_| {
            loop {
                nemesis.pause(100, 3000).await;
                if nemesis.now() >= nemesis.until || faults.is_empty() {
                    return;
                }
                let fault = nemesis.rng().pick(&faults);
                nemesis.inject(fault).await;
            }
        };
        let all = futures_util::future::join_all((0..at_once).map(one_after_another));
        futures_util::future::join(all, nemesis.change_members(grows_first)).await;
    }

    /// Records the beginning of a fault, and returns its number.
    fn begin(&self, kind: &str, nodes: &[Node], effect: Effect, detail: String) -> u64 {
        // While the members change, the history does not tell which nodes are a majority.
        let is_unsure = self.changes_members && matches!(effect, Effect::Down | Effect::CutOff);
        let (fault, effect) = (self.number(), if is_unsure { Effect::Unreliable } else { effect });
        self.record(Event::Fault { fault, kind: kind.to_owned(), nodes: nodes.to_vec(), effect, detail });
        fault
    }

    /// Lets a fault last: for a moment, for less than a lease, or for longer.
    async fn last(&self) {
        let (least, most) = self.rng().pick(&[(5, 400), (400, 3500), (3500, 7000), (7000, 11_000)]);
        self.pause(least, most).await;
    }

    /// The nodes that a fault with this name hits. A single one leads a group more often than not.
    fn victims(&self, fault: &str, among: Vec<Node>) -> Vec<Node> {
        if fault == "partition-region" {
            return among.into_iter().filter(|node| self.shape.region(*node) == self.shape.region(1)).collect();
        }
        let count = match fault.rsplit('-').next() {
            Some("all") => among.len(),
            Some("minority" | "halves") => bearable(self.members().len()).max(1),
            _ => 1,
        };
        let cell = CellId((self.shape.is_at_home(1) && self.rng().percent(70)).into());
        let group = cell.group(GroupId(self.rng().pick(&[0, 0, 1, 2])));
        let leader = self.leader(group).filter(|_| self.rng().percent(50));
        let mut ranked: Vec<_> =
            among.into_iter().map(|node| (Some(node) != leader, self.rng().next(), node)).collect();
        ranked.sort_unstable();
        ranked.into_iter().take(count).map(|(.., node)| node).collect()
    }

    /// Picks running nodes that have no other fault of their own.
    fn take(&self, fault: &str) -> Vec<Node> {
        let is_free = |node: &Node| self.machine(*node).runs() && !self.taken.borrow().contains(node);
        let victims = self.victims(fault, self.others(&[]).into_iter().filter(is_free).collect());
        self.taken.borrow_mut().extend(&victims);
        victims
    }
}
