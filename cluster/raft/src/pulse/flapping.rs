//! Moves the leadership of shards away from a node whose links go off and on. Its followers do not elect another leader,
//! because each gap is shorter than their timeout.

use std::time::Duration;

use rookery_cluster::clock::Moment;
use rookery_cluster::ids::{GroupId, NodeId};

use super::{PROMPT, Pulse, SILENT};

/// A gap is forgotten after this time.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(10);

/// The recent gaps in the answers to node heartbeats.
#[derive(Default)]
pub(super) struct Gaps {
    last_end: Option<Moment>,
    /// Whether the last one followed another.
    is_repeated: bool,
}

impl Gaps {
    fn add(&mut self, now: Moment) {
        self.is_repeated = self.last_end.replace(now).is_some_and(|end| now.since(end) < FORGOTTEN_AFTER);
    }

    pub(super) fn are_frequent(&self, now: Moment) -> bool {
        self.is_repeated && self.last_end.is_some_and(|end| now.since(end) < FORGOTTEN_AFTER)
    }
}

impl Pulse {
    /// To be called before [`Pulse::answered`]. Returns the shards that `peer` is to lead, while the link to it works: all
    /// their other voters have been silent together for the second time, so the fault is this node's.
    pub(crate) fn note_gap(&mut self, peer: NodeId, now: Moment) -> Vec<GroupId> {
        let silence =
            |id: &NodeId| self.peers.get(id).and_then(|it| it.asked).map_or(Duration::ZERO, |at| now.since(at));
        // A voter that fell silent at another time is down, which says nothing about this node.
        let is_silent =
            |id: &NodeId| silence(id) >= SILENT + self.far && silence(id).abs_diff(silence(&peer)) <= SILENT;
        let (mut given_up, has_stalled) = (Vec::new(), now.since(self.next) > PROMPT);
        if has_stalled || !is_silent(&peer) {
            return given_up;
        }
        for (id, group) in self.groups.iter_mut().filter(|(id, it)| it.standing.leads && !id.keeps_leases()) {
            let [voters] = &group.standing.voters[..] else { continue };
            if voters.len() >= 3 && voters.contains(&peer) && voters.iter().all(|it| *it == self.me || is_silent(it)) {
                group.gaps.add(now);
                if group.gaps.are_frequent(now) {
                    group.handed_over = Some(group.standing.term);
                    given_up.push(*id);
                }
            }
        }
        self.peers.entry(peer).or_default().gaps.add(now);
        given_up
    }

    /// Whether `peer` has frequent gaps that are not this node's fault. Then it is handed no leadership.
    pub(super) fn flaps(&self, peer: NodeId, now: Moment) -> bool {
        let is_own_fault = self.groups.values().any(|it| it.gaps.are_frequent(now));
        !is_own_fault && self.peers.get(&peer).is_some_and(|it| it.gaps.are_frequent(now))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::{Standing, Times};
    use super::*;

    /// Node 1 leads a shard for 20 seconds. Returns the second in which it first gives that up, and whether node 2 could
    /// be handed a leadership in the end.
    fn lead(is_silent: impl Fn(u64, u64) -> bool) -> (Option<u64>, bool) {
        let (mut pulse, second) = (Pulse::new(NodeId(1)), Duration::from_secs(1));
        let (members, mut given_up, mut now) = (BTreeSet::from([1, 2, 3].map(NodeId)), None, Moment::default());
        pulse.add(GroupId(1), Times { heartbeat: second, election_min: second, election_max: 2 * second }, now, 0);
        pulse.see(
            GroupId(1),
            Standing { term: 1, leads: true, voters: vec![members.clone()], members, answered: None },
            now,
        );
        for tenth in 0..200 {
            now = Moment(Duration::from_millis(100 * tenth));
            pulse.turn(now, 0);
            for peer in [2, 3].into_iter().filter(|peer| !is_silent(*peer, tenth / 10)).map(NodeId) {
                given_up = given_up.or(pulse.note_gap(peer, now).first().map(|_| tenth / 10));
                pulse.answered(peer, Some(Vec::new()), now);
            }
        }
        (given_up, pulse.answers(NodeId(2), now))
    }

    #[test]
    fn a_leader_gives_up_after_its_second_gap() {
        assert_eq!(lead(|_, second| second % 4 < 2), (Some(6), true));
        assert_eq!(lead(|_, second| second % 15 < 2), (None, true));
    }

    #[test]
    fn a_flapping_follower_is_handed_nothing() {
        assert_eq!(lead(|peer, second| peer == 2 && second % 4 < 2), (None, false));
        assert_eq!(lead(|peer, second| peer == 3 || second % 4 >= 2), (None, false));
    }
}
