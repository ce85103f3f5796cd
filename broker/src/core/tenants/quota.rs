//! Counts that have limits for all workers of a node together: a broker's connections, and the subscribers of its
//! filters.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::BrokerId;

/// Something whose number on a node is limited.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limited {
    /// A connection of the broker.
    Connection(BrokerId),
    /// A subscriber of this filter of the broker, as the client sent it.
    Subscriber(BrokerId, Arc<str>),
}

/// The counts of a node. All calls are short.
pub trait Quota: Send + std::fmt::Debug {
    /// Counts one more, unless there are `most` already (0: no limit). Returns the new number.
    fn take(&mut self, limited: Limited, most: u32) -> Option<u32>;
    /// Counts one less.
    fn give(&mut self, limited: &Limited);
}

/// The counts themselves. Their number is bounded by connections and subscriptions.
#[derive(Debug, Default)]
pub struct Tally(BTreeMap<Limited, u32>);

impl Tally {
    /// The current number.
    pub fn taken(&self, limited: &Limited) -> u32 {
        self.0.get(limited).copied().unwrap_or(0)
    }
}

impl Quota for Tally {
    fn take(&mut self, limited: Limited, most: u32) -> Option<u32> {
        let taken = self.taken(&limited);
        let with_it = (most == 0 || taken < most).then(|| taken.saturating_add(1))?;
        self.0.insert(limited, with_it);
        Some(with_it)
    }

    fn give(&mut self, limited: &Limited) {
        if let Some(taken) = self.0.get_mut(limited) {
            *taken -= 1;
            if *taken == 0 {
                self.0.remove(limited);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_and_no_more() {
        let mut tally = Tally::default();
        let one = || Limited::Subscriber(BrokerId(1), "a".into());
        assert_eq!([2, 2, 2].map(|most| tally.take(one(), most)), [Some(1), Some(2), None]);
        assert_eq!(tally.take(Limited::Subscriber(BrokerId(1), "b".into()), 1), Some(1));
        assert_eq!(tally.take(Limited::Subscriber(BrokerId(2), "a".into()), 1), Some(1));
        assert_eq!(tally.take(one(), 0), Some(3), "0 is no limit");
        assert_eq!(tally.taken(&one()), 3);
        for _ in 0..3 {
            tally.give(&one());
        }
        tally.give(&one());
        assert_eq!(tally.take(one(), 1), Some(1));
        assert_eq!(tally.0.len(), 3, "nothing is kept of what nobody holds");
    }
}
