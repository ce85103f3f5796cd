//! A node's totals of the last hour.

use std::collections::{BTreeMap, VecDeque};

use rookery_base::ids::BrokerId;
use rookery_shard::worker_api::{Counters, Totals};

pub const INTERVAL_S: u32 = 10;
const INTERVALS: usize = 3600 / INTERVAL_S as usize;

#[derive(Default)]
pub struct History {
    /// The oldest first.
    totals: VecDeque<Totals>,
    /// By broker, because the counters of each can begin again or vanish.
    previous: BTreeMap<BrokerId, Counters>,
}

impl History {
    /// Ends an interval. Without `counters` the workers did not answer, and its messages count in a later interval.
    pub fn record(&mut self, counters: Option<BTreeMap<BrokerId, Counters>>, queued: u64) {
        let mut totals = Totals { queued, ..Totals::default() };
        for (broker, now) in counters.iter().flatten() {
            let continues =
                |it: &&Counters| it.received <= now.received && it.sent <= now.sent && it.dropped <= now.dropped;
            let before = self.previous.get(broker).filter(continues).copied().unwrap_or_default();
            totals.connections += now.connections;
            totals.received += now.received - before.received;
            totals.sent += now.sent - before.sent;
            totals.dropped += now.dropped - before.dropped;
        }
        if let Some(counters) = counters {
            self.previous = counters;
        }
        if self.totals.len() == INTERVALS {
            self.totals.pop_front();
        }
        self.totals.push_back(totals);
    }

    pub fn totals(&self) -> Vec<Totals> {
        self.totals.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_counts_once_through_silence_deleted_brokers_and_new_leases() {
        let mut history = History::default();
        for reading in [Some(&[5, 100][..]), None, Some(&[9, 101]), Some(&[10]), Some(&[2])] {
            let row =
                |(id, received): (_, &u64)| (BrokerId(id), Counters { received: *received, ..Counters::default() });
            history.record(reading.map(|all| (1..).zip(all).map(row).collect()), 0);
        }
        assert_eq!(Vec::from_iter(history.totals().iter().map(|it| it.received)), [105, 0, 5, 1, 2]);
    }

    #[test]
    fn it_keeps_one_hour() {
        let mut history = History::default();
        (0..400).for_each(|queued| history.record(None, queued));
        assert!(history.totals().iter().map(|it| it.queued).eq(40..400));
    }
}
