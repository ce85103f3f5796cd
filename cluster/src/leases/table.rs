//! The metadata leader's table of leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::quarantine::Quarantine;
use crate::clock::Moment;
use crate::ids::Incarnation;
use crate::limits::{LEASE, LEASE_DRIFT_MARGIN, LEASE_RENEW_EVERY};

/// A lease that was not renewed for this long has expired, however the two clocks drift.
const EXPIRES_AFTER: Duration = LEASE.saturating_add(LEASE_DRIFT_MARGIN);
/// If the leader checks the leases this long after the last time, it had no processor time. Then it has read no
/// requests either, so the time in between does not count. (It is always safe to end a lease later.)
const LONGEST_GAP: Duration = Duration::from_millis(1000);
/// A lease that was renewed longer ago has missed a renewal.
const PUNCTUAL: Duration = LEASE_RENEW_EVERY.saturating_mul(2);
/// Requests for renewal that wait share a quorum round at each multiple of this.
const ROUND_EVERY: Duration = Duration::from_millis(250);
/// If the last quorum round took longer, requests do not wait in addition.
const NEAR: Duration = Duration::from_millis(50);

/// The answer to a request for renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The lease counts from when the request was sent.
    Granted,
    /// Group 0 has ended this incarnation. The node must register another.
    Ended,
    /// Not renewed. The incarnation will end: the leader has proposed the lease's expiry, the node is stuck, or the
    /// node's disk hangs.
    Refused,
    /// Not renewed, because the node's links go off and on. It registers again only after [`Verdict::Ended`].
    Quarantined,
    /// This node does not lead, or has not yet applied all that earlier leaders committed.
    NotLeader,
}

/// What a node says when it asks for the renewal of its lease.
#[derive(Clone, Copy, Debug)]
pub struct Renewal {
    /// The incarnation that asks.
    pub incarnation: Incarnation,
    /// Whether its disk hangs. Then other nodes should not wait for it.
    pub disk_hangs: bool,
    /// The term in which the node follows the leader. The node must read it after it has noted the lease's start (R2).
    pub follows: Option<u64>,
}

/// A request for renewal, and what the leader's replica of group 0 has about it.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The incarnation that asks.
    pub incarnation: Incarnation,
    /// When the request arrived.
    pub asked: Moment,
    /// How long a quorum took to confirm that this node leads group 0. `None` if no round was needed.
    pub round: Option<Duration>,
    /// Whether its disk hangs. Then other nodes should not wait for it.
    pub disk_hangs: bool,
    /// Whether it is in the live set.
    pub live: bool,
    /// Whether group 0 has ended it.
    pub ended: bool,
    /// Whether its node is being removed, and no Raft group needs the node any more.
    pub has_left: bool,
    /// The number of all nodes, live or not. `None` while some may not understand [`Verdict::Quarantined`].
    pub nodes: Option<usize>,
}

/// What a node must do about the leases of all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Nothing, because it does not lead group 0.
    Follow,
    /// Apply everything that earlier leaders committed. Then have group 0 refuse expiries that earlier leaders may
    /// still propose, and call [`LeaseTable::took_over`].
    TakeOver {
        /// The term in which this node leads.
        term: u64,
    },
    /// Have group 0 end these incarnations. They are returned again until it has.
    End {
        /// The term in which this node leads.
        term: u64,
        /// Those whose leases have expired. May be empty.
        incarnations: Vec<Incarnation>,
    },
}

/// The table of leases. Empty on a node that does not lead group 0.
#[derive(Debug, Default)]
pub struct LeaseTable {
    leading: Option<Leading>,
}

#[derive(Debug, Default)]
struct Leading {
    term: u64,
    /// The last call of [`LeaseTable::check`].
    checked: Option<Moment>,
    /// When each live incarnation was last renewed. If this leader has not renewed it yet: when the leader first saw
    /// it. An earlier leader may have renewed it shortly before.
    renewed: BTreeMap<Incarnation, Moment>,
    /// Incarnations whose lease this leader has renewed.
    served: BTreeSet<Incarnation>,
    /// How long the last quorum round took that confirmed this leader.
    last_round: Duration,
    /// Incarnations whose expiry this leader has proposed. They are never renewed again.
    ending: BTreeSet<Incarnation>,
    /// Incarnations that do not carry out a revocation (R4). They are not renewed, so their leases expire.
    stuck: BTreeSet<Incarnation>,
    /// Incarnations whose last request said that their disk hangs.
    hanging: BTreeSet<Incarnation>,
    quarantine: Quarantine,
}

impl LeaseTable {
    /// Returns what to do now. `leads` is the term in which this node leads group 0, if it does. `live` returns the
    /// live set. Call this when a leader of group 0 is elected, and several times a second on the leader.
    pub fn check(&mut self, now: Moment, leads: Option<u64>, live: impl FnOnce() -> Vec<Incarnation>) -> Duty {
        let Some(term) = leads else {
            self.leading = None;
            return Duty::Follow;
        };
        if self.leading.as_ref().is_none_or(|leading| leading.term != term) {
            self.leading = None;
            return Duty::TakeOver { term };
        }
        Duty::End { term, incarnations: self.due(now, &live()) }
    }

    /// [`Duty::TakeOver`] was carried out. `leads` is the term in which this node leads now. Returns whether it keeps
    /// the leases from now on. It counts them from the next [`LeaseTable::check`].
    pub fn took_over(&mut self, term: u64, leads: Option<u64>) -> bool {
        if leads != Some(term) {
            return false;
        }
        self.leading = Some(Leading { term, ..Leading::default() });
        true
    }

    /// Whether each lease was renewed in time, so that none can expire within the next second.
    pub fn all_punctual(&self, now: Moment) -> bool {
        self.leading.as_ref().is_some_and(|l| l.renewed.values().all(|renewed| now.since(*renewed) < PUNCTUAL))
    }

    /// How long a request that arrives now waits before a quorum is asked, so that the requests of several nodes share
    /// one round. Zero if the node may need its answer at once, or if the last round took long.
    pub fn delay(&self, now: Moment, incarnation: Incarnation) -> Duration {
        let Some(l) = &self.leading else { return Duration::ZERO };
        let renewed = l.renewed.get(&incarnation).filter(|_| l.served.contains(&incarnation));
        let punctual = renewed.is_some_and(|renewed| now.since(*renewed) < PUNCTUAL);
        if punctual && l.last_round < NEAR { now.next(ROUND_EVERY).lazily().since(now) } else { Duration::ZERO }
    }

    /// Answers a request. After it was sent, a quorum must have confirmed that this node leads group 0 (R2). `leads`
    /// is the term in which it does.
    pub fn answer(&mut self, now: Moment, leads: Option<u64>, request: Request) -> Verdict {
        let Request { incarnation, disk_hangs, live, ended, has_left, asked, round, nodes } = request;
        let keeps_leases = leads.is_some() && self.leading.as_ref().map(|leading| leading.term) == leads;
        // An incarnation that is neither live nor ended was registered, but is not applied here yet. It asks again.
        if !keeps_leases || !(live || ended) {
            return Verdict::NotLeader;
        }
        if has_left {
            self.stuck(incarnation);
        }
        self.disk(incarnation, disk_hangs);
        if let Some(l) = &mut self.leading {
            l.last_round = round.unwrap_or(l.last_round);
            if live {
                // If this leader sees the incarnation for the first time, an earlier leader may have answered a request
                // that was sent after this one.
                l.renewed.entry(incarnation).or_insert(now);
            }
            if let Some(nodes) = nodes {
                l.quarantine.note_stall(now, l.checked);
                l.quarantine.heard(asked, incarnation, nodes);
                if l.quarantine.holds(incarnation.node, l.renewed.keys().map(|it| it.node), nodes) {
                    return Verdict::Quarantined;
                }
            }
        }
        self.renew(asked, incarnation, live)
    }

    fn renew(&mut self, asked: Moment, incarnation: Incarnation, live: bool) -> Verdict {
        let Some(l) = &mut self.leading else { return Verdict::NotLeader };
        if !live {
            return Verdict::Ended;
        }
        if l.ending.contains(&incarnation) || l.stuck.contains(&incarnation) || l.must_end_for_disk(incarnation) {
            return Verdict::Refused;
        }
        let renewed = l.renewed.entry(incarnation).or_insert(asked);
        *renewed = asked.max(*renewed);
        l.served.insert(incarnation);
        Verdict::Granted
    }

    /// `incarnation` does not carry out a revocation.
    pub fn stuck(&mut self, incarnation: Incarnation) {
        if let Some(l) = &mut self.leading {
            l.stuck.insert(incarnation);
        }
    }

    /// See [`Leading::must_end_for_disk`].
    fn disk(&mut self, incarnation: Incarnation, hangs: bool) {
        let Some(l) = &mut self.leading else { return };
        if hangs {
            l.hanging.insert(incarnation);
        } else {
            l.hanging.remove(&incarnation);
        }
    }

    /// The incarnations whose leases have expired. From now on they are refused. An incarnation that is new here gets a
    /// full lease.
    fn due(&mut self, now: Moment, live: &[Incarnation]) -> Vec<Incarnation> {
        let Some(l) = &mut self.leading else { return Vec::new() };
        l.quarantine.note_stall(now, l.checked);
        let gap = l.checked.replace(now).map_or(Duration::ZERO, |last| now.since(last));
        if gap > LONGEST_GAP {
            l.renewed.values_mut().for_each(|renewed| *renewed = now.min(*renewed + gap));
        }
        let known: BTreeSet<Incarnation> = live.iter().copied().collect();
        l.renewed.retain(|incarnation, _| known.contains(incarnation));
        l.served.retain(|incarnation| known.contains(incarnation));
        l.stuck.retain(|incarnation| known.contains(incarnation));
        l.hanging.retain(|incarnation| known.contains(incarnation));
        // `ending` is kept, because an older view of group 0 may still have an incarnation that was ended.
        for incarnation in &known {
            l.renewed.entry(*incarnation).or_insert(now);
        }
        let out: Vec<Incarnation> = l
            .renewed
            .iter()
            .filter(|(_, renewed)| now.since(**renewed) >= EXPIRES_AFTER)
            .map(|(incarnation, _)| *incarnation)
            .collect();
        l.ending.extend(&out);
        out
    }
}

impl Leading {
    /// Whether the lease of `incarnation` must expire because its disk hangs. Only if most disks work: then the other
    /// nodes can continue without this one. Otherwise no node could take over, and this one can still serve what needs
    /// no disk.
    fn must_end_for_disk(&self, incarnation: Incarnation) -> bool {
        let writing = self.renewed.keys().filter(|other| !self.hanging.contains(*other)).count();
        self.hanging.contains(&incarnation) && 2 * writing > self.renewed.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{IncarnationNumber, NodeId};

    fn at(millis: u64) -> Moment {
        Moment(Duration::from_millis(millis))
    }

    fn incarnation(node: u64) -> Incarnation {
        Incarnation { node: NodeId(node), number: IncarnationNumber(1) }
    }

    fn request(incarnation: Incarnation, asked: Moment) -> Request {
        let round = Some(Duration::from_millis(1));
        Request { incarnation, asked, round, disk_hangs: false, live: true, ended: false, has_left: false, nodes: None }
    }

    /// Checks every 250 ms, and returns the result of the last check.
    fn check(t: &mut LeaseTable, from: u64, to: u64, live: &[Incarnation]) -> Vec<Incarnation> {
        (from..=to).step_by(250).map(|now| t.due(at(now), live)).last().unwrap_or_default()
    }

    #[test]
    fn a_new_leader_waits_a_full_lease_and_margin() {
        let mut t = LeaseTable::default();
        assert_eq!(t.due(at(0), &[incarnation(1)]), vec![]);
        assert!(t.took_over(3, Some(3)));
        assert_eq!(t.due(at(10_000), &[incarnation(1), incarnation(2)]), vec![]);
        assert!(t.all_punctual(at(11_000)) && !t.all_punctual(at(13_000)));
        assert_eq!(check(&mut t, 10_250, 14_000, &[incarnation(1), incarnation(2)]), vec![]);
        assert_eq!(t.due(at(14_249), &[incarnation(1), incarnation(2)]), vec![]);
        assert_eq!(t.renew(at(14_249), incarnation(2), true), Verdict::Granted);
        assert_eq!(t.due(at(14_250), &[incarnation(1), incarnation(2)]), vec![incarnation(1)]);
        assert!(t.took_over(4, Some(4)));
        assert_eq!(t.due(at(15_000), &[incarnation(1)]), vec![]);
    }

    #[test]
    fn an_incarnation_whose_expiry_is_proposed_is_never_renewed() {
        let mut t = LeaseTable::default();
        t.took_over(1, Some(1));
        assert_eq!(check(&mut t, 0, 4000, &[incarnation(1)]), vec![]);
        assert_eq!(t.due(at(4250), &[incarnation(1)]), vec![incarnation(1)]);
        assert_eq!(t.renew(at(4251), incarnation(1), true), Verdict::Refused);
        assert_eq!(t.due(at(4500), &[incarnation(1)]), vec![incarnation(1)], "until it is committed");
        assert_eq!(t.due(at(4600), &[]), vec![]);
        assert_eq!(t.renew(at(4700), incarnation(1), true), Verdict::Refused);
        assert_eq!(t.renew(at(4700), incarnation(1), false), Verdict::Ended);
    }

    #[test]
    fn a_new_incarnation_gets_a_full_lease() {
        let mut t = LeaseTable::default();
        t.took_over(1, Some(1));
        check(&mut t, 0, 8750, &[]);
        assert_eq!(check(&mut t, 9000, 13_000, &[incarnation(5)]), vec![]);
        assert_eq!(t.due(at(13_249), &[incarnation(5)]), vec![]);
        assert_eq!(t.due(at(13_250), &[incarnation(5)]), vec![incarnation(5)]);
    }

    #[test]
    fn time_without_processor_time_for_the_leader_does_not_count() {
        let mut t = LeaseTable::default();
        t.took_over(1, Some(1));
        assert_eq!(check(&mut t, 0, 2000, &[incarnation(1)]), vec![]);
        assert_eq!(t.due(at(9000), &[incarnation(1)]), vec![], "it may find requests now that arrived in the meantime");
        assert_eq!(t.renew(at(9001), incarnation(1), true), Verdict::Granted);
        assert_eq!(check(&mut t, 9250, 13_250, &[incarnation(1)]), vec![]);
        assert_eq!(check(&mut t, 13_500, 13_500, &[incarnation(1)]), vec![incarnation(1)]);
        assert!(t.took_over(2, Some(2)));
        assert_eq!(check(&mut t, 20_000, 22_000, &[incarnation(2)]), vec![]);
        assert_eq!(t.due(at(28_000), &[incarnation(2)]), vec![]);
        assert_eq!(check(&mut t, 28_250, 30_000, &[incarnation(2)]), vec![], "2000 of its 4250 ms are used up");
        assert_eq!(check(&mut t, 30_250, 30_250, &[incarnation(2)]), vec![incarnation(2)]);
    }

    #[test]
    fn the_lease_of_a_stuck_incarnation_expires() {
        let mut t = LeaseTable::default();
        t.took_over(1, Some(1));
        assert_eq!(t.renew(at(0), incarnation(1), true), Verdict::Granted);
        t.stuck(incarnation(1));
        assert_eq!(t.renew(at(1000), incarnation(1), true), Verdict::Refused);
        assert_eq!(check(&mut t, 250, 4000, &[incarnation(1)]), vec![]);
        assert_eq!(t.due(at(4250), &[incarnation(1)]), vec![incarnation(1)]);
    }

    #[test]
    fn the_lease_of_a_node_whose_disk_hangs_expires_if_most_others_can_write() {
        let mut t = LeaseTable::default();
        t.took_over(1, Some(1));
        check(&mut t, 0, 1000, &[incarnation(1), incarnation(2), incarnation(3)]);
        let mut asks = |n, hangs| {
            t.disk(incarnation(n), hangs);
            t.renew(at(1000), incarnation(n), true)
        };
        assert_eq!(asks(1, true), Verdict::Refused);
        assert_eq!(asks(2, true), Verdict::Granted, "one node alone cannot commit");
        assert_eq!(asks(1, true), Verdict::Granted);
        assert_eq!(asks(2, false), Verdict::Granted);
        assert_eq!(asks(1, true), Verdict::Refused);
        assert_eq!(asks(1, false), Verdict::Granted, "its disk works again");
        t.took_over(2, Some(2));
        check(&mut t, 4000, 5000, &[incarnation(1)]);
        t.disk(incarnation(1), true);
        assert_eq!(t.renew(at(5000), incarnation(1), true), Verdict::Granted, "there is no other node");
    }

    #[test]
    fn a_leader_takes_over_before_it_keeps_the_leases() {
        let mut t = LeaseTable::default();
        let live = || vec![incarnation(1)];
        let request = request(incarnation(1), at(0));
        assert_eq!(t.check(at(0), None, live), Duty::Follow);
        assert_eq!(t.check(at(0), Some(3), live), Duty::TakeOver { term: 3 });
        assert_eq!(t.answer(at(0), Some(3), request), Verdict::NotLeader);
        assert!(!t.took_over(3, Some(4)), "there was another election");
        assert_eq!(t.check(at(0), Some(4), live), Duty::TakeOver { term: 4 });
        assert!(t.took_over(4, Some(4)));
        assert_eq!(t.check(at(0), Some(4), live), Duty::End { term: 4, incarnations: vec![] });
        assert_eq!(t.answer(at(10), Some(4), request), Verdict::Granted);
        assert_eq!(
            t.answer(at(10), Some(5), request),
            Verdict::NotLeader,
            "it leads in a new term, and has not taken over"
        );
        assert_eq!(t.check(at(20), None, live), Duty::Follow);
        assert_eq!(t.answer(at(20), None, request), Verdict::NotLeader);
    }

    #[test]
    fn the_answer_depends_on_what_group_0_says() {
        let mut t = LeaseTable::default();
        t.took_over(1, Some(1));
        let request = request(incarnation(1), at(0));
        let mut answer = |request| t.answer(at(0), Some(1), request);
        assert_eq!(answer(Request { live: false, ..request }), Verdict::NotLeader, "it is not applied here yet");
        assert_eq!(answer(Request { live: false, ended: true, ..request }), Verdict::Ended);
        assert_eq!(answer(request), Verdict::Granted);
        assert_eq!(answer(Request { has_left: true, ..request }), Verdict::Refused);
        assert_eq!(answer(request), Verdict::Refused, "its lease must expire");
    }

    #[test]
    fn only_requests_that_have_time_wait_for_a_shared_round() {
        let mut t = LeaseTable::default();
        t.took_over(1, Some(1));
        check(&mut t, 0, 1000, &[incarnation(1)]);
        assert_eq!(t.delay(at(1000), incarnation(1)), Duration::ZERO, "an earlier leader may have renewed it long ago");
        assert_eq!(t.answer(at(1001), Some(1), request(incarnation(1), at(1000))), Verdict::Granted);
        assert_eq!(at(2010) + t.delay(at(2010), incarnation(1)), at(2250).lazily());
        assert_eq!(t.delay(at(2010), incarnation(2)), Duration::ZERO);
        assert_eq!(t.delay(at(3500), incarnation(1)), Duration::ZERO, "a request was lost");
        assert_eq!(check(&mut t, 1250, 3500, &[incarnation(1)]), vec![]);
        let slow = Request { round: Some(Duration::from_millis(300)), ..request(incarnation(1), at(3500)) };
        assert_eq!(t.answer(at(3800), Some(1), slow), Verdict::Granted);
        assert_eq!(t.delay(at(4500), incarnation(1)), Duration::ZERO, "the quorum is far away");
        assert_eq!(check(&mut t, 3750, 7500, &[incarnation(1)]), vec![]);
        assert_eq!(t.due(at(7750), &[incarnation(1)]), vec![incarnation(1)], "it counts from when the request arrived");
    }
}
