//! Divides the credit that a worker's feeds get even while their messages come late. PURE.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use rookery_base::ids::BrokerId;

use crate::core::ConnKey;

/// The bytes to divide. They keep a single consumer going while other load makes all messages late.
const FLOOR: u64 = 256 << 10;

/// The feeds that are reading: those that have renewed their credit in the last two periods.
#[derive(Debug, Default)]
pub(super) struct Readers {
    current: BTreeMap<BrokerId, BTreeSet<ConnKey>>,
    previous: BTreeMap<BrokerId, BTreeSet<ConnKey>>,
}

impl Readers {
    /// Counts a feed, and returns its part. Brokers get equal parts, however many feeds they have.
    pub fn floor_of(&mut self, broker: BrokerId, key: ConnKey) -> u64 {
        let own = self.current.entry(broker).or_default();
        own.insert(key);
        let feeds = own.len().max(self.previous.get(&broker).map_or(0, BTreeSet::len));
        let brokers = self.current.len().max(self.previous.len());
        FLOOR / (brokers * feeds) as u64
    }

    /// Begins the next period.
    pub fn tick(&mut self) {
        self.previous = mem::take(&mut self.current);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kib(readers: &mut Readers, broker: u128, index: u32) -> u64 {
        readers.floor_of(BrokerId(broker), ConnKey { index, generation: 0 }) >> 10
    }

    #[test]
    fn many_feeds_of_one_broker_leave_half_to_the_feed_of_another() {
        let mut readers = Readers::default();
        assert_eq!([0, 0, 1, 2, 3].map(|index| kib(&mut readers, 1, index)), [256, 256, 128, 85, 64]);
        assert_eq!([kib(&mut readers, 2, 4), kib(&mut readers, 1, 0)], [128, 32]);
    }

    #[test]
    fn a_feed_that_has_stopped_reading_counts_for_one_more_period() {
        let mut readers = Readers::default();
        kib(&mut readers, 1, 1);
        let parts = [(); 3].map(|()| {
            let part = kib(&mut readers, 1, 0);
            readers.tick();
            part
        });
        assert_eq!(parts, [128, 128, 256]);
    }
}
