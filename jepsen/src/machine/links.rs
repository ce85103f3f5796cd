//! What happens to a packet between two machines.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_check::history::Node;

use crate::dice::Dice;

/// The machine of the clients and of the tenants' servers. It has no delay to any node.
pub const CLIENTS: Node = 100;
/// The regions, and the round trips between them in milliseconds.
const REGIONS: [(&str, [u64; 3]); 3] = [("eu", [0, 80, 150]), ("us", [80, 0, 120]), ("ap", [150, 120, 0])];

/// The region that brokers can have as their home.
pub const HOME: &str = REGIONS[0].0;

/// The name of a node's region, if there are so many.
pub fn region(node: Node, regions: u32) -> &'static str {
    REGIONS[region_index(node, regions)].0
}

fn region_index(node: Node, regions: u32) -> usize {
    ((node - 1) % regions) as usize
}

/// What is wrong with some links.
#[derive(Clone, Debug, Default)]
pub struct Trouble {
    /// The links, each in one direction.
    pub links: BTreeSet<(Node, Node)>,
    pub loss_percent: u64,
    pub delay: Duration,
    /// Each packet takes up to this much longer.
    pub jitter: Duration,
    /// The links are well and troubled in turns, each time for so long.
    pub flapping: Option<Duration>,
}

impl Trouble {
    pub fn cut(links: impl IntoIterator<Item = (Node, Node)>) -> Self {
        Self { links: links.into_iter().collect(), loss_percent: 100, ..Self::default() }
    }
}

/// The links between two groups of machines, in both directions.
pub fn between(some: &[Node], others: &[Node]) -> BTreeSet<(Node, Node)> {
    let pairs = some.iter().flat_map(|a| others.iter().flat_map(move |b| [(*a, *b), (*b, *a)]));
    pairs.filter(|(a, b)| a != b).collect()
}

pub struct Links {
    regions: u32,
    dice: Dice,
    /// By the number of their fault.
    pub troubles: BTreeMap<u64, Trouble>,
    /// When the last packet of each link arrives. No packet overtakes it.
    last: BTreeMap<(Node, Node), Duration>,
}

impl Links {
    pub fn new(regions: u32, seed: u64) -> Self {
        Self { regions, dice: Dice::new(seed, "links"), troubles: BTreeMap::new(), last: BTreeMap::new() }
    }

    /// When a packet that is sent `now` arrives; `None` if it is lost.
    pub fn arrival(&mut self, from: Node, to: Node, now: Duration) -> Option<Duration> {
        let mut arrival = now;
        if from != CLIENTS && to != CLIENTS {
            let round_trip = REGIONS[region_index(from, self.regions)].1[region_index(to, self.regions)];
            arrival += Duration::from_millis(round_trip) / 2;
        }
        for trouble in self.troubles.values().filter(|trouble| trouble.links.contains(&(from, to))) {
            if trouble.flapping.is_some_and(|turn| (now.as_millis() / turn.as_millis()).is_multiple_of(2)) {
                continue;
            }
            if self.dice.number(0..100) < trouble.loss_percent {
                return None;
            }
            arrival +=
                trouble.delay + Duration::from_micros(self.dice.number(0..trouble.jitter.as_micros() as u64 + 1));
        }
        let last = self.last.entry((from, to)).or_default();
        *last = arrival.max(*last);
        Some(*last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn regions_are_far_apart_but_clients_are_near() {
        let mut links = Links::new(3, 1);
        let times = [(1, 4), (1, 2), (3, 1), (CLIENTS, 3)].map(|(from, to)| links.arrival(from, to, ms(0)));
        assert_eq!(times, [0, 40, 75, 0].map(|millis| Some(ms(millis))));
    }

    #[test]
    fn a_cut_has_a_direction_and_may_flap() {
        let mut links = Links::new(1, 1);
        links.troubles.insert(1, Trouble { flapping: Some(ms(100)), ..Trouble::cut([(1, 2)]) });
        let arrives =
            [(1, 2, 50), (1, 2, 150), (2, 1, 150), (1, 2, 250)].map(|(a, b, at)| links.arrival(a, b, ms(at)).is_some());
        assert_eq!(arrives, [true, false, true, true]);
    }

    #[test]
    fn jitter_keeps_the_order_and_loss_takes_its_share() {
        let mut links = Links::new(1, 1);
        links
            .troubles
            .insert(1, Trouble { links: between(&[1], &[2]), loss_percent: 10, jitter: ms(50), ..Trouble::default() });
        let arrivals: Vec<_> = (0..1000).filter_map(|at| links.arrival(1, 2, ms(at))).collect();
        assert!(arrivals.is_sorted() && (850..950).contains(&arrivals.len()), "{}", arrivals.len());
    }
}
