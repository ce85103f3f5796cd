//! How many bytes the shard's leader may send to one feed.
//!
//! Messages on their way share threads and connections with all brokers' commits. To keep commits from waiting behind
//! them, a feed's credit shrinks when its messages take longer than the target delay.

use std::mem;
use std::time::Duration;

use rookery_base::clock::Moment;

/// The credit of a new connection, and the smallest one.
pub(super) const FIRST: u64 = 16 << 10;
pub(super) const MOST: u64 = 1 << 20;
/// With smaller reports, a feed with the least credit would wait for a commit after each large message.
const LEAST_REPORT: u64 = 64 << 10;
/// A round may be long only because the queue was empty, so the credit shrinks gradually.
const LEAST_FACTOR: f64 = 0.5;
/// With a larger factor for each round, feeds that begin together would overshoot the target.
const MOST_GROWTH: u64 = 2;

/// What the worker knows when a feed is due for more credit.
#[derive(Clone, Copy, Debug)]
pub struct CreditTerms {
    /// The time.
    pub now: Moment,
    /// How long the messages for a whole credit may take.
    pub target: Duration,
    /// How long the commit of a report may take.
    pub commit_target: Duration,
    /// The bytes that each round adds, however late it is. At least [`FIRST`] are added.
    pub floor: u64,
    /// Whether the broker has no memory to spare.
    pub is_limited: bool,
}

#[derive(Debug)]
pub(super) struct Credit {
    /// The leader's credit when nothing is on its way or has arrived.
    size: u64,
    /// The size shrinks to this as messages are sent, because the leader cannot give credit back.
    wanted: u64,
    /// What the leader has yet to be given again.
    freed: u64,
    /// That of the last [`CreditTerms`].
    floor: u64,
    round: Option<Round>,
}

/// Lasts until the client has been sent as many bytes as the leader had credit for at its beginning.
#[derive(Clone, Copy, Debug)]
struct Round {
    began: Moment,
    left: u64,
    /// Whether the client has at some time taken all that had arrived. Otherwise more credit would only take memory.
    has_kept_up: bool,
}

impl Default for Credit {
    fn default() -> Self {
        Self { size: FIRST, wanted: FIRST, freed: 0, floor: FIRST, round: None }
    }
}

impl Credit {
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The bytes of acknowledged messages that fill a report. With the floor, a growing credit does not wait for commits.
    pub fn report_bytes(&self) -> u64 {
        self.size.max(self.floor).max(LEAST_REPORT)
    }

    /// A message that took this much credit has left the feed.
    pub fn free(&mut self, cost: u64) {
        self.freed += cost;
    }

    /// Whether half of it is used up, or the round has ended.
    pub fn is_due(&self) -> bool {
        self.freed >= self.size / 2 || self.round.is_some_and(|round| self.freed >= round.left)
    }

    /// Returns how much more the leader may send. `has_kept_up`: no message waits for the client.
    pub fn renew(&mut self, terms: CreditTerms, has_kept_up: bool) -> u64 {
        let CreditTerms { now, floor, is_limited, .. } = terms;
        self.floor = floor;
        let (before, freed) = (self.size, mem::take(&mut self.freed));
        let mut round = self.round.unwrap_or(Round { began: now, left: 0, has_kept_up });
        round.left = round.left.saturating_sub(freed);
        round.has_kept_up |= has_kept_up;
        if is_limited {
            self.wanted = FIRST;
        } else if round.left == 0 {
            self.wanted = round.next_size(before, terms);
        }
        self.size = self.wanted.max(before.saturating_sub(freed));
        self.round =
            Some(if round.left > 0 { round } else { Round { began: now, left: self.size, has_kept_up: false } });
        freed + self.size - before
    }
}

impl Round {
    /// Adding the floor makes feeds that see the same delay converge to sizes in the ratio of their floors.
    fn next_size(self, size: u64, CreditTerms { now, target, floor, .. }: CreditTerms) -> u64 {
        let factor = target.div_duration_f64(now.since(self.began).max(Duration::from_nanos(1)));
        let fitting = ((size as f64 * factor.max(LEAST_FACTOR)) as u64).saturating_add(floor.max(FIRST));
        fitting.min(if self.has_kept_up { MOST.min(MOST_GROWTH * size) } else { size })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const TARGET: Duration = Duration::from_millis(425);
    const KIB: u64 = 1 << 10;

    fn terms(millis: u64, is_limited: bool) -> CreditTerms {
        let now = Moment(Duration::from_millis(millis));
        CreditTerms { now, target: TARGET, commit_target: TARGET, floor: 0, is_limited }
    }

    /// Feeds with endless backlogs share a path that carries so many KiB a millisecond. Returns the KiB that arrive in
    /// the last 5 of 10 seconds, and the longest time that any has waited for the path, in milliseconds.
    fn read_backlogs(feeds: usize, kib_per_ms: usize, round_trip_ms: u64) -> (usize, u64) {
        let mut credits = Vec::from_iter((0..feeds).map(|_| Credit::default()));
        let mut granted = vec![FIRST; feeds];
        let (mut waiting, mut travelling, mut arrived, mut longest) = (VecDeque::new(), VecDeque::new(), 0, 0);
        for now in 0..10_000 {
            for (feed, granted) in granted.iter_mut().enumerate() {
                waiting.extend((0..*granted / KIB).map(|_| (feed, now)));
                *granted %= KIB;
            }
            for (feed, since) in waiting.drain(..kib_per_ms.min(waiting.len())) {
                longest = longest.max(now - since);
                travelling.push_back((feed, now + round_trip_ms));
            }
            while let Some((feed, _)) = travelling.pop_front_if(|(_, due)| *due <= now) {
                arrived += usize::from(now >= 5000);
                credits[feed].free(KIB);
                if credits[feed].is_due() {
                    granted[feed] += credits[feed].renew(terms(now, false), true);
                }
            }
        }
        (arrived, longest)
    }

    #[test]
    fn many_feeds_use_a_slow_path_fully_and_keep_its_queue_short() {
        for round_trip_ms in [1, 150] {
            let (arrived, longest_ms) = read_backlogs(60, 10, round_trip_ms);
            assert_eq!(arrived, 10 * 5000);
            assert!(longest_ms < 2 * TARGET.as_millis() as u64, "{longest_ms} ms at a round trip of {round_trip_ms}");
        }
    }

    #[test]
    fn a_distant_feed_gets_the_largest_credit_on_a_fast_path() {
        let (arrived, _) = read_backlogs(1, 1000, 150);
        assert!(arrived as u64 > MOST / KIB * 5000 / 150 * 9 / 10, "{arrived}");
    }

    #[test]
    fn small_and_large_credits_converge_while_both_are_late() {
        let sizes = [FIRST, MOST].map(|size| {
            let mut credit = Credit { size, wanted: size, ..Credit::default() };
            for round in 0..50 {
                credit.free(credit.size());
                credit.renew(terms(round * 500, false), true);
            }
            credit.size() / KIB
        });
        assert_eq!(sizes, [106, 106]);
    }

    #[test]
    fn reports_are_as_large_as_the_floor_and_never_tiny() {
        let sizes = [KIB, 256 * KIB].map(|floor| {
            let mut credit = Credit::default();
            credit.renew(CreditTerms { floor, ..terms(0, true) }, true);
            (credit.size() / KIB, credit.report_bytes() / KIB)
        });
        assert_eq!(sizes, [(16, 64), (16, 256)]);
    }

    #[test]
    fn it_does_not_grow_while_messages_wait_for_the_client() {
        let mut credit = Credit::default();
        for now in 0..10 {
            credit.free(FIRST);
            assert_eq!(credit.renew(terms(now, false), false), FIRST);
        }
    }

    #[test]
    fn it_shrinks_as_messages_are_sent_while_the_broker_lacks_memory() {
        let mut credit = Credit { size: 4 * FIRST, wanted: 4 * FIRST, ..Credit::default() };
        let more = [(); 3].map(|()| {
            credit.free(2 * FIRST);
            credit.renew(terms(0, true), true)
        });
        assert_eq!((more, credit.size()), ([0, FIRST, 2 * FIRST], FIRST));
    }
}
