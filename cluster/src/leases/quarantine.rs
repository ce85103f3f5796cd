//! Finds nodes whose links go off and on. While such a node holds a lease, each interruption stalls the other
//! nodes. So the leader *quarantines* it, and grants no lease until the node's requests arrive steadily.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::consensus::Flapped;
use rookery_base::ids::{Incarnation, NodeId};
use rookery_base::limits::LEASE_RENEW_EVERY;

/// A longer time between two requests of a node is a gap.
const GAP: Duration = Duration::from_millis(1700);
/// A node is quarantined when its gaps add up to this. One gap counts for half of it at most.
const GAPS_TOLERATED: Duration = Duration::from_secs(5);
/// After this time without a gap, the earlier ones are forgotten.
const STEADY_AFTER: Duration = Duration::from_secs(10);

const _: () = assert!(LEASE_RENEW_EVERY.as_millis() * 3 / 2 < GAP.as_millis());

/// How steadily each node reaches the leader.
#[derive(Debug, Default)]
pub(super) struct Quarantine {
    contacts: BTreeMap<NodeId, Contact>,
    /// The end of the leader's last stall.
    stalled: Moment,
    /// The previous leader, and the time at which this node replaced it.
    predecessor: Option<(NodeId, Moment)>,
}

#[derive(Clone, Copy, Debug)]
struct Contact {
    incarnation: Incarnation,
    heard: Moment,
    /// The end of its last gap, or its incarnation's first request.
    steady_since: Moment,
    /// The sum of the gaps in which most other nodes had none.
    gaps: Duration,
    /// The end of the last such gap.
    blamed: Moment,
    /// The first request after the last restart of its process.
    restarted: Moment,
    /// Whether it has asked after the end of `incarnation`. Then its next incarnation is no restart.
    has_outlived: bool,
}

impl Quarantine {
    /// This node has taken over from `leader`. That counts as a gap of `leader`, which nobody else could record.
    /// It counts for only [`GAP`], so a single further gap cannot quarantine that node.
    pub(super) fn note_predecessor(&mut self, now: Moment, leader: NodeId) {
        self.predecessor = Some((leader, now));
    }

    /// The leader has not checked the leases from `checked` until `now`. If it has stalled, requests have waited unread.
    pub(super) fn note_stall(&mut self, now: Moment, checked: Option<Moment>) {
        if checked.is_some_and(|checked| now.since(checked) >= GAP - LEASE_RENEW_EVERY) {
            self.stalled = now;
        }
    }

    /// Notes a request that arrived at `now`. `nodes` is the number of all nodes, live or not.
    pub(super) fn heard(&mut self, now: Moment, incarnation: Incarnation, nodes: usize) {
        let fresh = Contact {
            incarnation,
            heard: now,
            steady_since: now,
            gaps: Duration::ZERO,
            blamed: now,
            restarted: Moment::default(),
            has_outlived: false,
        };
        let mut contact = self.contacts.get(&incarnation.node).copied().unwrap_or(fresh);
        if let Some((_, replaced)) = self.predecessor.take_if(|(node, _)| *node == incarnation.node) {
            contact = Contact { gaps: GAP, blamed: replaced, ..contact };
        }
        let (last, gap) = (contact.heard, now.since(contact.heard));
        if incarnation > contact.incarnation {
            // The time that a new incarnation needs to start is no gap.
            let restarted = if contact.has_outlived { contact.restarted } else { now };
            contact = Contact { gaps: contact.gaps, blamed: contact.blamed, restarted, ..fresh };
        } else if gap >= GAP {
            contact.steady_since = now;
            // Otherwise the cause may be the leader's own links.
            let steady =
                self.contacts.values().filter(|other| other.steady_since <= last && now.since(other.heard) < GAP);
            if 2 * steady.count() > nodes && self.stalled <= last {
                contact.blamed = now;
                contact.gaps += gap.min(GAPS_TOLERATED / 2);
            }
        }
        if now.since(contact.blamed) >= STEADY_AFTER {
            contact.gaps = Duration::ZERO;
        }
        self.contacts.insert(incarnation.node, Contact { heard: now.max(last), ..contact });
    }

    /// The last request of `node` came under an incarnation that has ended.
    pub(super) fn note_outlived(&mut self, node: NodeId) {
        self.contacts.entry(node).and_modify(|it| it.has_outlived = true);
    }

    /// Heartbeats, which are more frequent than requests, had many short gaps in the time `during`.
    pub(super) fn note_flapping(&mut self, node: NodeId, during: Flapped) {
        let counts = |it: &&mut Contact| it.restarted <= during.from && it.heard.since(during.until) < STEADY_AFTER;
        if let Some(contact) = self.contacts.get_mut(&node).filter(counts) {
            (contact.gaps, contact.blamed) = (GAPS_TOLERATED, contact.blamed.max(during.until));
        }
    }

    /// Whether `node` is in a gap, or had one lately.
    pub(super) fn is_unsteady(&self, now: Moment, node: NodeId) -> bool {
        self.contacts.get(&node).is_some_and(|contact| !contact.gaps.is_zero() || now.since(contact.heard) >= GAP)
    }

    /// Whether `node` gets no lease. It does get one if the steady ones among the `live` nodes are no majority.
    pub(super) fn holds(&self, node: NodeId, live: impl Iterator<Item = NodeId>, nodes: usize) -> bool {
        let flaps = |node: &NodeId| self.contacts.get(node).is_some_and(|contact| contact.gaps >= GAPS_TOLERATED);
        flaps(&node) && 2 * live.filter(|other| !flaps(other)).count() > nodes
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::IncarnationNumber;

    use super::*;

    /// Three nodes ask each second for 30 seconds, under the incarnation that `asks` gives for node and second. Returns
    /// the seconds in which node 3 is quarantined.
    fn quarantined(live: &[u64], asks: impl Fn(u64, u64) -> Option<u64>) -> Vec<u64> {
        quarantined_by(Quarantine::default(), live, asks)
    }

    fn quarantined_by(mut quarantine: Quarantine, live: &[u64], asks: impl Fn(u64, u64) -> Option<u64>) -> Vec<u64> {
        let holds = |second: &u64| {
            for (node, number) in (1..=3).filter_map(|node| Some((node, asks(node, *second)?))) {
                let incarnation = Incarnation { node: NodeId(node), number: IncarnationNumber(number) };
                quarantine.heard(Moment(Duration::from_secs(*second)), incarnation, 3);
            }
            quarantine.holds(NodeId(3), live.iter().copied().map(NodeId), 3)
        };
        (0..30).filter(holds).collect()
    }

    fn silent_in(seconds: &[u64]) -> impl Fn(u64, u64) -> Option<u64> {
        move |node, second| (node != 3 || !seconds.contains(&second)).then_some(1)
    }

    #[test]
    fn two_long_gaps_or_three_short_ones_cost_the_lease_for_ten_seconds() {
        assert_eq!(quarantined(&[1, 2, 3], silent_in(&[2, 3, 6, 7])), Vec::from_iter(8..18));
        assert_eq!(quarantined(&[1, 2], silent_in(&[2, 4, 6])), Vec::from_iter(7..17));
        assert_eq!(quarantined(&[1, 2], silent_in(&[2, 4, 6, 14])), Vec::from_iter(7..25));
    }

    #[test]
    fn the_loss_of_the_leadership_counts_as_a_gap() {
        let after_node_3 = |seconds| {
            let mut quarantine = Quarantine::default();
            quarantine.note_predecessor(Moment::default(), NodeId(3));
            quarantined_by(quarantine, &[1, 2, 3], silent_in(seconds))
        };
        assert_eq!(after_node_3(&[2, 4]), Vec::from_iter(5..15));
        assert!(after_node_3(&[2, 3, 4, 5, 6]).is_empty());
        assert!(after_node_3(&[12, 14]).is_empty());
    }

    #[test]
    fn one_cut_and_gaps_far_apart_do_not() {
        assert!(quarantined(&[1, 2, 3], silent_in(&Vec::from_iter(2..20))).is_empty());
        assert!(quarantined(&[1, 2, 3], silent_in(&[2, 3, 16, 17])).is_empty());
    }

    #[test]
    fn gaps_in_which_the_leader_stalled_do_not_count() {
        let at = |second| Moment(Duration::from_secs(second));
        let mut quarantine = Quarantine::default();
        for second in 1..10 {
            quarantine.note_stall(at(second), Some(at(second - 1)));
            for node in (1..=3).filter(|node| *node != 3 || second % 2 == 0).map(NodeId) {
                quarantine.heard(at(second), Incarnation { node, number: IncarnationNumber(1) }, 3);
            }
        }
        assert!(!quarantine.holds(NodeId(3), (1..=3).map(NodeId), 3));
    }

    #[test]
    fn restarts_are_no_gaps() {
        let asks = |node, second| if node == 3 { (second % 5 < 2).then_some(second / 5) } else { Some(1) };
        assert!(quarantined(&[1, 2, 3], asks).is_empty());
    }

    #[test]
    fn gaps_in_heartbeats_count_unless_the_node_has_restarted_meanwhile() {
        let at = |second| Moment(Duration::from_secs(second));
        let incarnation = |number| Incarnation { node: NodeId(3), number: IncarnationNumber(number) };
        for (from, has_lost_lease, holds) in [(4, false, false), (4, true, true), (6, false, true)] {
            let mut quarantine = Quarantine::default();
            quarantine.heard(at(1), incarnation(1), 3);
            if has_lost_lease {
                quarantine.note_outlived(NodeId(3));
            }
            quarantine.heard(at(5), incarnation(2), 3);
            quarantine.note_flapping(NodeId(3), Flapped { from: at(from), until: at(9) });
            assert_eq!(quarantine.holds(NodeId(3), (1..=3).map(NodeId), 3), holds);
        }
    }

    #[test]
    fn a_leader_whose_own_links_flap_blames_nobody() {
        assert!(quarantined(&[1, 2, 3], |node, second| (node == 1 || second % 4 < 2).then_some(1)).is_empty());
    }

    #[test]
    fn a_node_that_the_majority_needs_keeps_its_lease() {
        assert!(quarantined(&[1, 3], silent_in(&[2, 3, 6, 7])).is_empty());
    }
}
