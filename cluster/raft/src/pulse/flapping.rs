//! Finds nodes whose links go off and on, by the gaps in the answers to node heartbeats. Such a node would otherwise
//! keep its groups and its lease, because each gap is shorter than the timeouts.

use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::consensus::Flapped;
use rookery_base::ids::{GroupId, NodeId};

use super::{Pulse, SILENT};

/// About what one lost packet adds to the round trip. A *gap* is the time that an answer takes beyond both.
const RETRANSMISSION: Duration = Duration::from_millis(250);
/// A longer gap counts as this long, so that a single cut has no consequence.
const FULL_GAP: Duration = Duration::from_millis(600);
/// Gaps are added up over this time. It holds three cuts that are too short to end a lease, with the pauses between them.
const WINDOW: Duration = Duration::from_secs(15);
/// The sums at which a node loses its leaderships, and its lease.
const LOSES_LEAD: Duration = FULL_GAP.saturating_mul(2);
const LOSES_LEASE: Duration = FULL_GAP.saturating_mul(3);

/// The end and the length of each recent gap, the oldest first.
#[derive(Default)]
pub(super) struct Gaps(Vec<(Moment, Duration)>);

impl Gaps {
    fn add(&mut self, now: Moment, length: Duration) {
        self.0.retain(|(end, _)| now.since(*end) < WINDOW);
        self.0.push((now, length.min(FULL_GAP)));
    }

    fn sum(&self, now: Moment) -> Duration {
        self.0.iter().filter(|(end, _)| now.since(*end) < WINDOW).map(|(_, length)| *length).sum()
    }
}

impl Pulse {
    /// Answers that have waited unread through a stall of this node say nothing about the links.
    pub(super) fn note_stall(&mut self, now: Moment) {
        if now.since(self.next) > RETRANSMISSION {
            self.stalled = now;
        }
    }

    /// Call this before [`Pulse::answered`]. Returns the groups to hand over to `peer`, because this node has
    /// repeatedly lost contact with all their other voters at once.
    pub(crate) fn note_gap(
        &mut self,
        peer: NodeId,
        now: Moment,
        round_trip: impl Fn(NodeId) -> Duration,
    ) -> Vec<GroupId> {
        self.note_stall(now);
        let gap_of = |id: &NodeId| {
            let asked = self.peers.get(id)?.asked.filter(|asked| *asked >= self.stalled)?;
            now.since(asked).checked_sub(round_trip(*id) + RETRANSMISSION)
        };
        let mut given_up = Vec::new();
        let Some(gap) = gap_of(&peer) else { return given_up };
        // Only voters that stopped answering at the same time point to a fault in this node's links.
        let is_silent = |id: &NodeId| gap_of(id).is_some_and(|its| its.abs_diff(gap) <= SILENT);
        for (id, group) in self.groups.iter_mut().filter(|(_, it)| it.standing.leads) {
            let [voters] = &group.standing.voters[..] else { continue };
            if voters.len() >= 3 && voters.contains(&peer) && voters.iter().all(|it| *it == self.me || is_silent(it)) {
                group.gaps.add(now, gap);
                if group.gaps.sum(now) >= LOSES_LEAD {
                    group.hand_over(group.standing.term, now);
                    given_up.push(*id);
                }
            }
        }
        self.peers.entry(peer).or_default().gaps.add(now, gap);
        given_up
    }

    /// Whether `peer` has frequent gaps that are not this node's fault. Then it is handed no leadership.
    pub(super) fn flaps(&self, peer: NodeId, now: Moment) -> bool {
        let is_own_fault = self.groups.values().any(|it| it.gaps.sum(now) >= LOSES_LEAD);
        !is_own_fault && self.peers.get(&peer).is_some_and(|it| it.gaps.sum(now) >= LOSES_LEAD)
    }

    /// See `Consensus::flapped`.
    pub(crate) fn flapped(&self, group: GroupId, peer: NodeId, now: Moment) -> Option<Flapped> {
        let Gaps(gaps) = self.peers.get(&peer).map(|it| &it.gaps).filter(|it| it.sum(now) >= LOSES_LEASE)?;
        let members = &self.groups.get(&group)?.standing.members;
        let is_steady =
            |id: &&NodeId| self.answers(**id, now) && self.peers.get(id).is_none_or(|it| it.gaps.sum(now) < FULL_GAP);
        (2 * members.iter().filter(is_steady).count() > members.len())
            .then_some(Flapped { from: gaps.first()?.0, until: gaps.last()?.0 })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{Standing, Times};
    use super::*;

    /// The second in which each first happened.
    #[derive(Debug, Default, PartialEq)]
    struct Outcome {
        gave_up: Option<u64>,
        shunned_node_2: Option<u64>,
        reported_node_2: Option<u64>,
    }

    /// Node 1 leads nodes 2 and 3 for 20 seconds. `is_silent` gets a node, and the time in tenths of a second.
    /// While node 0 is silent, the leader stalls.
    fn lead(is_silent: impl Fn(u64, u64) -> bool) -> Outcome {
        let (mut pulse, second, group) = (Pulse::new(NodeId(1)), Duration::from_secs(1), GroupId(1));
        let (members, mut outcome, start) =
            (BTreeSet::from([1, 2, 3].map(NodeId)), Outcome::default(), Moment::default());
        pulse.add(group, Times { election_min: second, election_max: second }, start, 0);
        pulse.see(
            group,
            Standing { term: 1, leads: true, voters: vec![members.clone()], members, answered: None },
            start,
        );
        for tenth in (0..200).filter(|tenth| !is_silent(0, *tenth)) {
            let now = Moment(Duration::from_millis(100 * tenth));
            let note = |first: &mut Option<u64>, happens: bool| *first = first.or(happens.then_some(tenth / 10));
            pulse.turn(now, 0);
            for peer in [2, 3].into_iter().filter(|peer| !is_silent(*peer, tenth)).map(NodeId) {
                note(&mut outcome.gave_up, !pulse.note_gap(peer, now, |_| Duration::ZERO).is_empty());
                pulse.answered(peer, Vec::new(), now);
            }
            note(&mut outcome.shunned_node_2, pulse.flaps(NodeId(2), now));
            note(&mut outcome.reported_node_2, pulse.flapped(group, NodeId(2), now).is_some());
        }
        outcome
    }

    #[test]
    fn a_leader_gives_up_after_two_long_gaps_or_some_short_ones_and_blames_nobody() {
        assert_eq!(lead(|peer, tenth| peer > 0 && tenth % 40 < 20), Outcome { gave_up: Some(6), ..Outcome::default() });
        assert_eq!(lead(|peer, tenth| peer > 0 && tenth % 16 < 8), Outcome { gave_up: Some(4), ..Outcome::default() });
    }

    #[test]
    fn rare_cuts_and_lost_packets_have_no_consequence() {
        assert_eq!(lead(|peer, tenth| peer > 0 && tenth % 160 < 20), Outcome::default());
        assert_eq!(lead(|peer, tenth| peer == 2 && tenth % 10 < 3), Outcome::default());
    }

    #[test]
    fn a_distant_follower_is_not_blamed_for_the_stalls_of_its_leader() {
        assert_eq!(lead(|peer, tenth| matches!((peer, tenth % 30), (2, 0..3) | (0, 3..15))), Outcome::default());
    }

    #[test]
    fn a_flapping_follower_is_handed_nothing_and_reported_if_most_members_are_steady() {
        let shunned = Outcome { shunned_node_2: Some(4), ..Outcome::default() };
        assert_eq!(lead(|peer, tenth| peer == 2 && tenth % 30 < 15), Outcome { reported_node_2: Some(7), ..shunned });
        assert_eq!(lead(|peer, tenth| peer == 3 || peer == 2 && tenth % 30 < 15), shunned);
    }
}
