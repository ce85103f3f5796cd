//! PURE. Which messages of a shard are meant: by queue and position.

use std::ops::Range;

use rookery_base::ids::QueueId;
use serde::{Deserialize, Serialize};

/// The place of a message. It never has another message, on any replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// The queue.
    pub queue: QueueId,
    /// The message's position in it.
    pub position: u64,
}

impl Key {
    /// After the key of every message.
    pub const END: Self = Self { queue: QueueId(u64::MAX), position: u64::MAX };

    /// The key so many positions further on in the same queue.
    #[must_use]
    pub fn plus(self, positions: u64) -> Self {
        Self { position: self.position.saturating_add(positions), ..self }
    }
}

/// A set, as sorted ranges that do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Range<T>>")]
pub struct Ranges<T: Copy + Ord>(Vec<Range<T>>);

/// A set of keys. A range may span queues.
pub type Keys = Ranges<Key>;
/// A set of positions in one queue.
pub type Positions = Ranges<u64>;

impl Keys {
    /// Every key.
    pub fn all() -> Self {
        Self::from_iter([Key::default()..Key::END])
    }
}

impl Positions {
    /// The number of its positions.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|range| range.end - range.start).sum()
    }
}

impl<T: Copy + Ord> Ranges<T> {
    /// Whether `member` is in the set.
    pub fn contains(&self, member: T) -> bool {
        self.0.get(self.0.partition_point(|range| range.end <= member)).is_some_and(|range| range.start <= member)
    }

    /// Adds a range that is not empty.
    pub fn insert(&mut self, range: Range<T>) {
        match self.0.last().is_none_or(|last| last.end <= range.start) {
            true => self.push(range),
            false => *self = self.with(&Self(vec![range])),
        }
    }

    /// These, and those of `other`.
    #[must_use]
    pub fn with(&self, other: &Self) -> Self {
        [&self.0[..], &other.0].concat().into()
    }

    /// Adds a range that is not empty, behind all others.
    pub fn push(&mut self, range: Range<T>) {
        match self.0.last_mut().filter(|last| last.end == range.start) {
            Some(last) => last.end = range.end,
            None => {
                // Most sets of positions never have a second range.
                self.0.reserve_exact(1);
                self.0.push(range);
            }
        }
    }

    /// Removes everything before `first`.
    pub fn remove_before(&mut self, first: T) {
        self.0.drain(..self.0.partition_point(|range| range.end <= first));
        if let Some(range) = self.0.first_mut() {
            range.start = range.start.max(first);
        }
    }

    /// Whether it is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Its ranges, in order.
    pub fn ranges(&self) -> &[Range<T>] {
        &self.0
    }

    /// The parts of `range` that are in the set, in order.
    pub fn within(&self, range: Range<T>) -> impl Iterator<Item = Range<T>> + use<'_, T> {
        parts(&self.0[self.0.partition_point(|it| it.end <= range.start)..], range)
    }

    /// Begins a series of look-ups in rising order.
    pub fn scan(&self) -> Scan<'_, T> {
        Scan(&self.0)
    }

    /// What is not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        let (mut left, mut other) = (Vec::new(), other.scan());
        for range in &self.0 {
            let mut start = range.start;
            for hole in other.within(range.clone()) {
                left.extend((start < hole.start).then_some(start..hole.start));
                start = hole.end;
            }
            left.extend((start < range.end).then_some(start..range.end));
        }
        left.into()
    }
}

/// A cursor over a set. It skips the ranges that end before the last look-up.
#[derive(Debug)]
pub struct Scan<'a, T>(&'a [Range<T>]);

impl<'a, T: Copy + Ord> Scan<'a, T> {
    /// As [`Ranges::within`]. `range` must not begin before the range of the previous call.
    /// This is a galloping search from the cursor, so a nearby range takes only a few comparisons.
    pub fn within(&mut self, range: Range<T>) -> impl Iterator<Item = Range<T>> + use<'a, T> {
        let (is_behind, mut reach) = (|it: &Range<T>| it.end <= range.start, 1);
        while self.0.get(reach).is_some_and(is_behind) {
            reach *= 2;
        }
        self.0 = &self.0[self.0[..reach.min(self.0.len())].partition_point(is_behind)..];
        parts(self.0, range)
    }
}

/// The parts of `sorted` within a range. None of `sorted` ends before that range.
fn parts<T: Copy + Ord>(sorted: &[Range<T>], Range { start, end }: Range<T>) -> impl Iterator<Item = Range<T>> {
    sorted.iter().take_while(move |it| it.start < end).map(move |it| it.start.max(start)..it.end.min(end))
}

impl<T: Copy + Ord> From<Vec<Range<T>>> for Ranges<T> {
    fn from(mut ranges: Vec<Range<T>>) -> Self {
        ranges.retain(|range| !range.is_empty());
        ranges.sort_by_key(|range| range.start);
        ranges.dedup_by(|later, earlier| {
            let touches = later.start <= earlier.end;
            if touches {
                earlier.end = earlier.end.max(later.end);
            }
            touches
        });
        ranges.shrink_to_fit();
        Self(ranges)
    }
}

impl<T: Copy + Ord> FromIterator<Range<T>> for Ranges<T> {
    fn from_iter<I: IntoIterator<Item = Range<T>>>(ranges: I) -> Self {
        Vec::from_iter(ranges).into()
    }
}

/// What a snapshot of a shard says about its messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// The messages in its queues. A replica with this snapshot must have them in files.
    pub needed: Keys,
    /// These, and the keys that later entries may use. All other messages are finished.
    pub kept: Keys,
}

impl Retention {
    /// `needed` are in the queues, and later entries may use `to_come`.
    pub fn new(needed: Keys, to_come: impl IntoIterator<Item = Range<Key>>) -> Self {
        Self { kept: needed.0.iter().cloned().chain(to_come).collect(), needed }
    }
}

impl Default for Retention {
    /// That of a shard that has not had a message yet.
    fn default() -> Self {
        Self { needed: Keys::default(), kept: Keys::all() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Sixteen queues of four positions.
    fn key(number: u64) -> Key {
        Key { queue: QueueId(number / 4), position: number % 4 }
    }

    fn members(keys: impl Iterator<Item = Range<Key>> + Clone) -> BTreeSet<u64> {
        (0..64).filter(|number| keys.clone().any(|range| range.contains(&key(*number)))).collect()
    }

    fn ranges() -> impl Strategy<Value = Vec<Range<Key>>> {
        proptest::collection::vec((0..56_u64, 0..8_u64).prop_map(|(start, len)| key(start)..key(start + len)), 0..8)
    }

    proptest! {
        #[test]
        fn ranges_behave_like_sets(one in ranges(), other in ranges(), start in 0..30_u64, len in 1..30_u64) {
            let (ones, others) = (members(one.iter().cloned()), members(other.iter().cloned()));
            let (one, other) = (Keys::from(one), Keys::from(other));
            prop_assert!(one.ranges().windows(2).all(|pair| pair[0].end < pair[1].start));
            prop_assert_eq!(members(one.without(&other).0.into_iter()), &ones - &others);
            prop_assert_eq!(members(one.with(&other).0.into_iter()), &ones | &others);
            prop_assert_eq!(one.contains(key(start)), ones.contains(&start));
            let within: Vec<_> = one.within(key(start)..key(start + len)).collect();
            prop_assert_eq!(members(within.into_iter()), ones.range(start..start + len).copied().collect());
        }

        #[test]
        fn a_scan_finds_what_single_searches_find(
            all in proptest::collection::btree_set(0..400_u64, 0..200),
            starts in proptest::collection::btree_set(0..410_u64, 0..20),
        ) {
            let all = Positions::from_iter(all.into_iter().map(|it| it..it + 1));
            let mut scan = all.scan();
            for start in starts {
                prop_assert!(scan.within(start..start + 5).eq(all.within(start..start + 5)));
            }
        }
    }
}
