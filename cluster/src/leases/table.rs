//! The metadata leader's table of leases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::consensus::Flapped;
use rookery_base::ids::{Incarnation, NodeId};
use rookery_base::limits::{LEASE, LEASE_DRIFT_MARGIN, LEASE_RENEW_EVERY};

use super::quarantine::Quarantine;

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
    /// The number of all nodes, live or not.
    pub nodes: usize,
    /// See `Consensus::flapped`.
    pub flapped: Option<Flapped>,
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
        let Request { incarnation, disk_hangs, live, ended, has_left, asked, round, nodes, flapped } = request;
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
            l.quarantine.note_stall(now, l.checked);
            l.quarantine.heard(asked, incarnation, nodes);
            if ended {
                l.quarantine.note_outlived(incarnation.node);
            }
            if let Some(during) = flapped {
                l.quarantine.note_flapping(incarnation.node, during);
            }
            if l.quarantine.holds(incarnation.node, l.renewed.keys().map(|it| it.node), nodes) {
                return Verdict::Quarantined;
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

    /// This node has just taken over from `leader`.
    pub fn note_predecessor(&mut self, now: Moment, leader: NodeId) {
        if let Some(l) = &mut self.leading {
            l.quarantine.note_predecessor(now, leader);
        }
    }

    /// `from` says that `incarnation` does not carry out a revocation. Returns whether that costs it its lease. It
    /// does not if the links of `from` are unsteady, since they are then the likelier cause.
    pub fn report_stuck(&mut self, now: Moment, incarnation: Incarnation, from: NodeId) -> bool {
        let counts = self.leading.as_ref().is_some_and(|l| !l.quarantine.is_unsteady(now, from));
        if counts {
            self.stuck(incarnation);
        }
        counts
    }

    fn stuck(&mut self, incarnation: Incarnation) {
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
mod tests;
