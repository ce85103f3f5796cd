//! PURE. Shares a limit of a broker between its identities.
//!
//! A whole fleet may have one identity, so one identity may use the whole limit. But against the others it counts for
//! only half of the limit. They always have the other half, and the total stays within one and a half times the limit.
//!
//! A node's memory cannot be exceeded like that. There, the largest identity leaves a [`reserve`] to the others.

use std::collections::{BTreeMap, BTreeSet};

/// Smaller limits are not shared, and hold exactly.
const LEAST_SHARED: u64 = 8;
/// An identity with half of the limit is among this many of the highest magnitude. Each of them has more than a quarter,
/// so with more of them nobody would have room.
const CANDIDATES: usize = 6;

/// What the largest identity of a broker that holds `held` must leave free of the broker's share: an eighth of it.
pub fn reserve(held: usize) -> usize {
    held / 7
}

/// The most that one identity counts for against the others.
pub fn counted_part(limit: u64) -> u64 {
    if limit >= LEAST_SHARED { limit.div_ceil(2) } else { u64::MAX }
}

/// How much of one resource each identity holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holdings<I> {
    amounts: BTreeMap<I, u64>,
    /// The identities by the binary logarithm of their amounts, which seldom changes.
    by_magnitude: BTreeSet<(u32, I)>,
}

impl<I> Default for Holdings<I> {
    fn default() -> Self {
        Self { amounts: BTreeMap::new(), by_magnitude: BTreeSet::new() }
    }
}

impl<I: Copy + Ord> Holdings<I> {
    /// Records that something of `identity` has changed its size from `old` to `new`.
    pub fn resize(&mut self, identity: I, old: u64, new: u64) {
        if old == new {
            return;
        }
        let amount = self.amounts.entry(identity).or_default();
        let before = amount.checked_ilog2();
        *amount = amount.saturating_add(new).saturating_sub(old);
        let after = amount.checked_ilog2();
        if after.is_none() {
            self.amounts.remove(&identity);
        }
        if before != after {
            if let Some(magnitude) = before {
                self.by_magnitude.remove(&(magnitude, identity));
            }
            self.by_magnitude.extend(after.map(|magnitude| (magnitude, identity)));
        }
    }

    /// The total up to which `identity` may add more: `limit`, plus what another identity holds beyond half of it.
    pub fn limit_for(&self, identity: Option<I>, limit: u64) -> u64 {
        match self.largest() {
            Some(largest) if Some(largest) != identity => {
                limit.saturating_add(self.amount(largest).min(limit).saturating_sub(counted_part(limit)))
            }
            _ => limit,
        }
    }

    /// The identity that holds the most. If many hold about the same, one of them.
    pub fn largest(&self) -> Option<I> {
        let candidates = self.by_magnitude.iter().rev().take(CANDIDATES);
        candidates.map(|(_, it)| (self.amount(*it), *it)).max().map(|(_, it)| it)
    }

    /// What `identity` holds.
    pub fn amount(&self, identity: I) -> u64 {
        self.amounts.get(&identity).copied().unwrap_or(0)
    }

    /// The identities that hold anything, with their amounts.
    pub fn amounts(&self) -> impl Iterator<Item = (I, u64)> {
        self.amounts.iter().map(|(identity, amount)| (*identity, *amount))
    }

    /// Whether nobody holds anything.
    pub fn is_empty(&self) -> bool {
        self.amounts.is_empty()
    }
}

impl<I: Copy + Ord> FromIterator<(I, u64)> for Holdings<I> {
    fn from_iter<T: IntoIterator<Item = (I, u64)>>(amounts: T) -> Self {
        let mut holdings = Self::default();
        for (identity, amount) in amounts {
            holdings.resize(identity, 0, amount);
        }
        holdings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is held after these identities have each asked for one of 100 places.
    fn after(requests: impl IntoIterator<Item = u32>) -> Vec<u64> {
        let mut holdings = Holdings::default();
        let mut total = 0;
        for identity in requests {
            if total < holdings.limit_for(Some(identity), 100) {
                holdings.resize(identity, 0, 1);
                total += 1;
            }
        }
        holdings.amounts().map(|(_, amount)| amount).collect()
    }

    #[test]
    fn one_identity_gets_the_whole_limit_and_the_others_still_get_half() {
        assert_eq!(after([[1; 200], [2; 200], [1; 200], [3; 200]].concat()), [100, 50]);
    }

    #[test]
    fn the_limit_is_exact_while_nobody_has_more_than_half() {
        assert_eq!(after((0..400).map(|n| n % 2)), [50, 50]);
        assert_eq!(after(0..400), [1; 100]);
    }

    #[test]
    fn an_identity_above_the_limit_raises_it_no_further() {
        let mut holdings = Holdings::from_iter([(1, 500)]);
        assert_eq!([holdings.limit_for(None, 100), holdings.limit_for(None, 7)], [150, 7]);
        holdings.resize(1, 500, 0);
        assert_eq!(holdings, Holdings::default());
    }
}
