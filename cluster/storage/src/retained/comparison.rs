//! Copies what a peer has and this node lacks: decides what to ask the peer next.

use std::collections::VecDeque;

use rookery_base::ids::BrokerId;

use super::ranges::Search;
use super::{Digests, Part, Range, Time};

/// A request to the peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ask {
    /// The digests of the brokers after this one.
    Digests(Option<BrokerId>),
    /// What differs in these ranges of a broker. Each comes with this node's sum.
    Ranges(BrokerId, Vec<(Range, u64)>),
}

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Copied {
    /// Whether the peer said in every answer that it has everything it ever acknowledged.
    pub sound: bool,
    /// The effect of its records on this node.
    pub effect: CopyEffect,
}

/// The effect of copied records on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyEffect {
    /// No tombstone of this node deleted any of them.
    pub agrees: bool,
    /// Hybrid time of the oldest message that this node lacked. `None` if it lacked none.
    pub gained: Option<Time>,
}

impl CopyEffect {
    /// The effect of no records.
    pub const NONE: Self = Self { agrees: true, gained: None };

    /// The effect of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self { agrees: self.agrees && other.agrees, gained: self.gained.into_iter().chain(other.gained).min() }
    }
}

/// What to do after an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Send another request.
    Ask(Ask),
    /// The comparison is complete.
    Done(Copied),
}

/// A comparison with one peer. If a request fails, or a record cannot be stored, begin a new one.
#[derive(Debug)]
pub struct Comparison {
    copied: Copied,
    /// Brokers of the last answer that differ, with this node's sum. The first one is being copied.
    differ: VecDeque<(BrokerId, u64)>,
    /// The broker after which the next digests begin, if there are more.
    more: Option<BrokerId>,
    /// The broker after which the last digests began.
    digests_after: Option<BrokerId>,
    /// The search in the first broker that differs.
    search: Search,
}

impl Comparison {
    /// A new comparison, and its first request.
    pub fn begin() -> (Self, Ask) {
        let copied = Copied { sound: true, effect: CopyEffect::NONE };
        let it = Self { copied, differ: VecDeque::new(), more: None, digests_after: None, search: Search::default() };
        (it, Ask::Digests(None))
    }

    /// Handles digests. `more` says that further brokers follow, and `sound` that the peer has everything it ever
    /// acknowledged. `ours` gives this node's digests.
    pub fn on_digests(
        &mut self,
        theirs: &[(BrokerId, Digests)],
        more: bool,
        sound: bool,
        ours: impl Fn(BrokerId) -> Digests,
    ) -> Next {
        self.copied.sound &= sound;
        // If an answer makes no progress, it is the last one, whatever the peer says. Otherwise the requests would
        // never end.
        self.more = theirs.last().map(|(last, _)| *last).filter(|last| more && Some(*last) > self.digests_after);
        for (broker, theirs) in theirs {
            let ours = ours(*broker);
            if ours != *theirs {
                self.differ.push_back((*broker, ours.into_iter().fold(0, u64::wrapping_add)));
            }
        }
        self.next()
    }

    /// Handles the answers for the first ranges of a request, whose records had `effect`. `ours` gives this node's sum
    /// of a range. `None` if the answers do not fit the request.
    pub fn on_ranges(
        &mut self,
        effect: CopyEffect,
        sound: bool,
        answers: &[Vec<Part>],
        ours: impl Fn(&Range) -> u64,
    ) -> Option<Next> {
        self.copied = Copied { sound: self.copied.sound && sound, effect: self.copied.effect.and(effect) };
        let ranges = self.search.next(answers, ours)?;
        if ranges.is_empty() {
            self.differ.pop_front();
            return Some(self.next());
        }
        Some(Next::Ask(Ask::Ranges(self.differ.front()?.0, ranges)))
    }

    fn next(&mut self) -> Next {
        if let Some((broker, sum)) = self.differ.front().copied() {
            return Next::Ask(Ask::Ranges(broker, vec![(self.search.begin(), sum)]));
        }
        match self.more.take() {
            Some(broker) => {
                self.digests_after = Some(broker);
                Next::Ask(Ask::Digests(Some(broker)))
            }
            None => Next::Done(self.copied),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retained::BUCKETS;

    fn sums(at: usize) -> Digests {
        let mut sums = [0; BUCKETS];
        sums[at] = 9;
        sums
    }

    #[test]
    fn it_asks_for_all_that_differs_page_by_page() {
        let ours = |broker: BrokerId| if broker == BrokerId(2) { sums(2) } else { [0; BUCKETS] };
        let of = |broker| Next::Ask(Ask::Ranges(BrokerId(broker), vec![(Range::default(), 0)]));
        let (mut it, first) = Comparison::begin();
        assert_eq!(first, Ask::Digests(None));
        let page = [(BrokerId(1), sums(0)), (BrokerId(2), sums(2)), (BrokerId(3), sums(5))];
        assert_eq!(it.on_digests(&page, true, true, ours), of(1));
        let effect = |agrees, gained: Option<u64>| CopyEffect { agrees, gained: gained.map(Time) };
        let mut answer = |effect| it.on_ranges(effect, true, &[Vec::new()], |_| 0);
        assert_eq!(answer(effect(false, Some(4))), Some(of(3)));
        assert_eq!(answer(effect(true, Some(5))), Some(Next::Ask(Ask::Digests(Some(BrokerId(3))))));
        let done = Next::Done(Copied { sound: false, effect: effect(false, Some(4)) });
        assert_eq!(
            it.on_digests(&[], true, false, ours),
            done,
            "a peer that claims to have more is not asked for ever"
        );
    }

    #[test]
    fn a_peer_that_goes_in_circles_is_not_asked_for_ever() {
        let (mut it, _) = Comparison::begin();
        let mut answer = || it.on_digests(&[(BrokerId(5), sums(0))], true, true, |_| sums(0));
        assert_eq!(answer(), Next::Ask(Ask::Digests(Some(BrokerId(5)))));
        assert_eq!(answer(), Next::Done(Copied { sound: true, effect: CopyEffect::NONE }));
    }

    #[test]
    fn equal_tables_ask_once() {
        let (mut it, _) = Comparison::begin();
        let done = Next::Done(Copied { sound: true, effect: CopyEffect { agrees: true, gained: None } });
        assert_eq!(it.on_digests(&[(BrokerId(1), sums(3))], false, true, |_| sums(3)), done);
    }
}
