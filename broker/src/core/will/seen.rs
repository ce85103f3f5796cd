//! Remembers the names of delivered wills, so that each will is delivered only once (R16). A will may be published
//! twice: if the publishing node dies before the shard knows, the shard's next leader has the will published again.
//!
//! In two cases a will is still delivered twice. The second copy for a shared subscription may go to another member.
//! And a moved session gets the second copy if the first one arrived here before the session, because this worker does
//! not know whether the old home delivered the first. PURE.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rookery_cluster::clock::Moment;
use rookery_cluster::ids::WillName;

/// Most remembered names, and for how long they are remembered. After this time, the next leader of a shard has long
/// repeated its wills.
const MOST: usize = 65_536;
const FOR: Duration = Duration::from_secs(120);

/// The number of a will in the order of arrival at this worker, from 1. Repetitions count.
type Arrival = u64;

/// The wills that have recently reached this worker.
#[derive(Debug, Default)]
pub struct SeenWills {
    /// The last arrival of each will.
    names: BTreeMap<WillName, Arrival>,
    /// The same wills, in the order of their first arrival.
    since: VecDeque<(Moment, WillName)>,
    last: Arrival,
}

impl SeenWills {
    /// Notes the arrival of a will. Returns the previous arrival of the same will, if any.
    pub fn arrives(&mut self, now: Moment, name: WillName) -> Option<Arrival> {
        while let Some((since, old)) = self.since.front()
            && (now.since(*since) >= FOR || self.since.len() >= MOST)
        {
            self.names.remove(old);
            self.since.pop_front();
        }
        self.last += 1;
        let before = self.names.insert(name, self.last);
        if before.is_none() {
            self.since.push_back((now, name));
        }
        before
    }

    /// The number of the last arrival.
    pub fn last(&self) -> Arrival {
        self.last
    }
}

#[cfg(test)]
mod tests {
    use rookery_cluster::ids::{Epoch, GroupId};

    use super::*;

    fn name(epoch: u64) -> WillName {
        WillName { shard: GroupId(1), epoch: Epoch(epoch) }
    }

    #[test]
    fn names_are_remembered_for_a_while_and_no_more_than_their_bound() {
        let mut seen = SeenWills::default();
        let now = Moment::default();
        assert_eq!(seen.arrives(now, name(1)), None);
        assert_eq!(seen.arrives(now + FOR / 2, name(1)), Some(1));
        assert_eq!(seen.arrives(now + FOR / 2, name(1)), Some(2));
        assert_eq!(seen.arrives(now + FOR, name(1)), None, "forgotten");
        for epoch in 2..=MOST as u64 + 1 {
            assert_eq!(seen.arrives(now + FOR, name(epoch)), None);
        }
        assert_eq!((seen.names.len(), seen.since.len()), (MOST, MOST));
        assert_eq!(seen.arrives(now + FOR, name(1)), None, "the oldest makes room");
    }
}
