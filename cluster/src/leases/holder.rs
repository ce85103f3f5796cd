//! A node's own lease.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{Incarnation, WorkerId};
use rookery_base::limits::{LEASE, LEASE_ASKS, LEASE_DRIFT_MARGIN, LEASE_RENEW_EVERY};

/// A node that is at least this far from the metadata leader renews twice as often. When the leader is lost, the
/// election and the next renewal take five round trips, and the lease must last until then.
const FAR: Duration = Duration::from_millis(30);

/// A node's own lease. Call [`Holder::ask`] at [`Holder::next_ask`], and pass the answer to [`Holder::granted`] or
/// [`Holder::failed`] with the time of that call. Requests do not wait for earlier answers, which may take more than a
/// second on a loaded machine.
#[derive(Clone, Debug)]
pub struct Holder {
    incarnation: Incarnation,
    until: Moment,
    next: Moment,
    /// The time between two requests.
    every: Duration,
    /// The newest granted request before which the workers were checked.
    checked: Turns,
    /// Such requests without an answer.
    unanswered: VecDeque<Turns>,
}

/// The workers' counters when a request was sent.
#[derive(Clone, Debug, Default)]
struct Turns {
    sent: Moment,
    turns: Vec<u64>,
}

/// Whether to send a request for renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// Send it. If it is granted, the lease counts from now.
    Send,
    /// Do not send it. These workers have made no progress since the last renewal (R4).
    Stuck(Vec<WorkerId>),
}

impl Holder {
    /// The lease of an incarnation that was just registered. It is not held yet.
    pub fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            until: Moment::default(),
            next: Moment::default(),
            every: LEASE_RENEW_EVERY,
            checked: Turns::default(),
            unanswered: VecDeque::new(),
        }
    }

    /// The incarnation that has the lease.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The node may serve strictly before this moment. Never moves back.
    pub fn serving_until(&self) -> Moment {
        self.until
    }

    /// When to call [`Holder::ask`].
    pub fn next_ask(&self) -> Moment {
        self.next
    }

    /// Takes note of the round trip to the metadata leader.
    pub fn measured(&mut self, round_trip: Duration) {
        self.every = if round_trip < FAR { LEASE_RENEW_EVERY } else { LEASE_RENEW_EVERY / 2 };
    }

    /// The metadata group has a new leader. It is asked at once, because the election has used up much of the lease.
    pub fn new_leader(&mut self, now: Moment) {
        self.next = self.next.min(now);
    }

    /// Whether to send a request now. `turns` has a counter for each worker, which the worker raises whenever it runs.
    /// New workers are at the end.
    pub fn ask(&mut self, now: Moment, turns: &[u64]) -> Ask {
        self.next = now.about(self.every);
        // An idle worker need not have run yet.
        if now < self.checked.sent.about(LEASE_RENEW_EVERY) && !self.checked.turns.is_empty() {
            return Ask::Send;
        }
        let stuck: Vec<WorkerId> = (0_u16..)
            .zip(turns.iter().zip(&self.checked.turns))
            .filter(|(_, (turn, at_renewal))| turn == at_renewal)
            .map(|(worker, _)| WorkerId(worker))
            .collect();
        if !stuck.is_empty() {
            return Ask::Stuck(stuck);
        }
        if self.unanswered.len() >= LEASE_ASKS {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back(Turns { sent: now, turns: turns.to_vec() });
        Ask::Send
    }

    /// The request sent at `sent` was granted.
    pub fn granted(&mut self, sent: Moment) {
        self.until = self.until.max(sent + (LEASE - LEASE_DRIFT_MARGIN));
        // If a later request was answered first, this one is not in the list any more, and its counters are out of
        // date.
        if let Some(at) = self.unanswered.iter().position(|asked| asked.sent == sent) {
            self.checked = self.unanswered.drain(..=at).next_back().unwrap_or_default();
        }
    }

    /// The request sent at `sent` failed. Asks again at `next`, unless a later request was granted.
    pub fn failed(&mut self, sent: Moment, next: Moment) {
        if self.until <= sent + (LEASE - LEASE_DRIFT_MARGIN) {
            self.next = self.next.min(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::{IncarnationNumber, NodeId};

    use super::*;

    fn at(millis: u64) -> Moment {
        Moment(Duration::from_millis(millis))
    }

    fn holder() -> Holder {
        Holder::new(Incarnation { node: NodeId(1), number: IncarnationNumber(1) })
    }

    #[test]
    fn the_lease_counts_from_when_the_request_was_sent() {
        let mut h = holder();
        assert_eq!(h.serving_until(), at(0));
        assert_eq!(h.ask(at(1000), &[]), Ask::Send);
        h.granted(at(1000));
        assert_eq!(h.serving_until(), at(4750));
        assert_eq!(h.next_ask(), at(2000));
        h.granted(at(500));
        assert_eq!(h.serving_until(), at(4750), "an older answer does not shorten the lease");
    }

    #[test]
    fn a_stuck_worker_stops_renewals() {
        let mut h = holder();
        assert_eq!(h.ask(at(0), &[5, 5]), Ask::Send);
        assert_eq!(h.ask(at(250), &[5, 5]), Ask::Send, "nothing was granted yet");
        h.granted(at(250));
        assert_eq!(h.ask(at(1250), &[6, 5, 0]), Ask::Stuck(vec![WorkerId(1)]));
        assert_eq!(h.ask(at(2250), &[6, 6, 0]), Ask::Send, "a new worker need not have run yet");
        h.granted(at(2250));
        assert_eq!(h.ask(at(3250), &[7, 7, 0]), Ask::Stuck(vec![WorkerId(2)]));
    }

    #[test]
    fn a_distant_node_renews_twice_as_often_and_checks_its_workers_as_before() {
        let mut h = holder();
        h.measured(Duration::from_millis(80));
        for (now, turns) in [(0, 1), (500, 1), (1000, 2), (1500, 2)] {
            assert_eq!((h.next_ask(), h.ask(at(now), &[turns])), (at(now), Ask::Send));
            h.granted(at(now));
        }
        assert_eq!(h.ask(at(2000), &[2]), Ask::Stuck(vec![WorkerId(0)]));
    }

    #[test]
    fn a_new_leader_is_asked_at_once() {
        let mut h = holder();
        h.ask(at(1000), &[1]);
        h.granted(at(1000));
        h.new_leader(at(1010));
        assert_eq!((h.next_ask(), h.ask(at(1010), &[1])), (at(1010), Ask::Send));
    }

    #[test]
    fn answers_may_overtake_each_other() {
        let mut h = holder();
        assert_eq!(h.ask(at(0), &[1]), Ask::Send);
        assert_eq!(h.ask(at(1000), &[2]), Ask::Send);
        h.granted(at(1000));
        h.granted(at(0));
        assert_eq!(h.serving_until(), at(4750));
        assert_eq!(h.ask(at(2000), &[2]), Ask::Stuck(vec![WorkerId(0)]), "the newer answer counts");
        assert_eq!(h.ask(at(3000), &[3]), Ask::Send);
        assert_eq!(h.ask(at(4000), &[3]), Ask::Send, "nothing was granted since");
        h.granted(at(3000));
        assert_eq!(h.ask(at(5000), &[3]), Ask::Stuck(vec![WorkerId(0)]));
    }

    #[test]
    fn a_failed_request_is_repeated_sooner() {
        let mut h = holder();
        h.ask(at(1000), &[]);
        h.failed(at(1000), at(1200));
        assert_eq!(h.next_ask(), at(1200));
        h.ask(at(1200), &[]);
        h.granted(at(1200));
        let next = h.next_ask();
        h.failed(at(1000), at(1300));
        assert_eq!(h.next_ask(), next, "a later one was granted");
    }
}
