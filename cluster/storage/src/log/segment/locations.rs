//! The locations of a group's entries, while the segments are being read.

use std::collections::{BTreeMap, VecDeque};

use super::bounds::Bounds;
use super::group::Location;

/// The locations of one group's entries, as far as the log was read. The checkpoint of the oldest segment may count
/// entries that were in earlier segments. Later records purge, truncate or repeat these entries. Such an entry takes
/// memory only once a record repeats it, so a huge count in a checkpoint does no harm.
#[derive(Default)]
pub(super) struct Locations {
    /// Entries before `from` that were written again.
    again: BTreeMap<u64, Location>,
    /// Index of the first entry in `since`.
    from: u64,
    /// All entries from that index on.
    since: VecDeque<Location>,
}

impl Locations {
    /// The locations of a group that had these entries before the oldest remaining segment.
    pub(super) fn before(bounds: &Bounds) -> Locations {
        Locations { from: bounds.end, ..Locations::default() }
    }

    /// Adds the next entry.
    pub(super) fn push(&mut self, index: u64, location: Location) {
        if self.since.is_empty() {
            self.from = index;
        }
        self.since.push_back(location);
    }

    /// An entry was written again at another location.
    pub(super) fn moved(&mut self, index: u64, location: Location) {
        let at = index.checked_sub(self.from).and_then(|at| self.since.get_mut(at as usize));
        match at {
            Some(at) => *at = location,
            None => drop(self.again.insert(index, location)),
        }
    }

    /// Removes entries that are no longer within `bounds`, after a purge or a truncation.
    pub(super) fn cut(&mut self, bounds: &Bounds) {
        self.since.truncate(bounds.end.saturating_sub(self.from) as usize);
        let purged = bounds.first.saturating_sub(self.from).min(self.since.len() as u64);
        self.since.drain(..purged as usize);
        self.from = self.from.clamp(bounds.first, bounds.end);
        self.again.split_off(&bounds.end);
        self.again = self.again.split_off(&bounds.first);
    }

    /// The locations of all entries from `first` on. If one is missing, gives its index.
    pub(super) fn all_from(self, first: u64) -> Result<VecDeque<Location>, u64> {
        let consecutive =
            (first..self.from).zip(self.again.keys()).take_while(|(index, at)| index == *at).count() as u64;
        if first + consecutive < self.from {
            return Err(first + consecutive);
        }
        if self.again.is_empty() {
            return Ok(self.since);
        }
        Ok(self.again.into_values().chain(self.since).collect())
    }
}
