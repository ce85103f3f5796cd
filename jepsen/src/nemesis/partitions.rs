//! Which links each kind of network fault hits.

use std::time::Duration;

use rookery_check::bearable;
use rookery_check::history::{Effect, Node};

use super::Hit;
use super::kinds::{Partition, Quality};
use crate::dice::Dice;
use crate::machine::links::{Trouble, between, region};

/// A partition of the members, which are in the order in which they should be hit.
pub fn partition(kind: Partition, members: &[Node], regions: u32, dice: &Dice) -> (Hit, Trouble) {
    let first = members[0];
    let apart = |nodes: Vec<Node>, effect, detail: String| {
        let others: Vec<Node> = members.iter().copied().filter(|node| !nodes.contains(node)).collect();
        let cut = Trouble::cut(between(&nodes, &others));
        (Hit { nodes, effect, detail }, cut)
    };
    match kind {
        Partition::One => apart(vec![first], Effect::CutOff, String::new()),
        Partition::Halves => apart(members[..members.len() / 2].to_vec(), Effect::CutOff, String::new()),
        Partition::Region => {
            let name = region(first, regions);
            let nodes = members.iter().copied().filter(|node| region(*node, regions) == name).collect();
            apart(nodes, Effect::CutOff, format!("the region {name}"))
        }
        Partition::OneWay => {
            let is_deaf = dice.one_in(2);
            let detail = if is_deaf { "it hears no other node" } else { "no other node hears it" };
            let (hit, mut cut) = apart(vec![first], Effect::CutOff, detail.to_owned());
            cut.links.retain(|(_, to)| (*to == first) == is_deaf);
            (hit, cut)
        }
        Partition::Flapping => {
            let turn = dice.millis(300..3000);
            let (hit, cut) = apart(vec![first], Effect::Unreliable, format!("off and on for {turn:.1?} each"));
            (hit, Trouble { flapping: Some(turn), ..cut })
        }
        Partition::Ring => ring(members),
    }
}

/// Each node reaches only its neighbours. They are a majority with it, but no two nodes have the same majority.
fn ring(members: &[Node]) -> (Hit, Trouble) {
    let (count, reach) = (members.len(), (members.len() / 2).div_ceil(2));
    let is_far = |a: usize, b: usize| a.abs_diff(b).min(count - a.abs_diff(b)) > reach || (count == 3 && a + b == 1);
    let pairs = (0..count).flat_map(|a| (0..count).map(move |b| (a, b)));
    let cut = Trouble::cut(pairs.filter(|(a, b)| is_far(*a, *b)).map(|(a, b)| (members[a], members[b])));
    let order: Vec<String> = members.iter().map(Node::to_string).collect();
    let detail = if count == 3 { format!("{} and {} apart", order[0], order[1]) } else { order.join("-") };
    (Hit { nodes: Vec::new(), effect: Effect::None, detail }, cut)
}

/// Bad links between all nodes, within what docs/operations/regions.md says the cluster tolerates.
pub fn quality(kind: Quality, members: &[Node], dice: &Dice) -> (Hit, Trouble) {
    let mut trouble = Trouble { links: between(members, members), ..Trouble::default() };
    let more = |time: Duration| format!("{} ms more each way", time.as_millis());
    let detail = match kind {
        Quality::Delay => {
            trouble.delay = dice.millis(20..120);
            more(trouble.delay)
        }
        Quality::Jitter => {
            trouble.jitter = dice.millis(20..100);
            format!("up to {}", more(trouble.jitter))
        }
        Quality::Loss => {
            trouble.loss_percent = dice.choose(&[1, 2, 2, 10]);
            format!("{}% of the packets", trouble.loss_percent)
        }
    };
    // With heavier loss the cluster must stay safe, but it need not serve.
    let nodes = if trouble.loss_percent > 2 { members.to_vec() } else { Vec::new() };
    (Hit { effect: if nodes.is_empty() { Effect::None } else { Effect::Unreliable }, nodes, detail }, trouble)
}

/// How many nodes a fault of a minority hits.
pub fn minority(members: usize) -> usize {
    bearable(members).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_ring_each_node_reaches_a_majority_and_any_other_node_through_one_relay() {
        for count in 3..=7 {
            let members: Vec<Node> = (1..=count).collect();
            let cut = ring(&members).1.links;
            assert!(!cut.is_empty(), "{count}");
            let reaches = |a: Node, b: Node| !cut.contains(&(a, b));
            for a in 1..=count {
                assert!((1..=count).filter(|b| reaches(a, *b)).count() > count as usize / 2, "{count}");
                assert!(
                    (1..=count).all(|b| (1..=count).any(|relay| reaches(a, relay) && reaches(relay, b))),
                    "{count}"
                );
            }
        }
    }

    #[test]
    fn a_region_is_cut_off_as_a_whole() {
        let (hit, cut) = partition(Partition::Region, &[4, 2, 1, 3, 5], 3, &Dice::new(1, ""));
        assert_eq!((hit.nodes, cut.links), (vec![4, 1], between(&[1, 4], &[2, 3, 5])));
    }
}
