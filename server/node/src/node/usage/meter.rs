//! Counts the usage of brokers on one node, and keeps it until the metadata has it. PURE.

use std::collections::{BTreeMap, VecDeque};

use rookery_base::ids::{AccountId, BrokerId, RequestId};
use rookery_metadata::{Day, USAGE_DAYS, USAGE_ROWS_PER_COMMAND, Usage, UsageRow};

/// Rows that are proposed together. Each attempt has the same request ID, so they count once.
pub type Batch = (RequestId, Vec<UsageRow>);

#[derive(Debug, Default)]
pub struct Meter {
    brokers: BTreeMap<BrokerId, Metered>,
    /// The oldest first.
    batches: VecDeque<Batch>,
}

#[derive(Debug, Default)]
struct Metered {
    /// Remembered, because the last traffic of a broker arrives after its deletion.
    account: AccountId,
    since_start: Usage,
    /// What is in no batch yet. At most [`USAGE_DAYS`] days.
    pending: BTreeMap<Day, Usage>,
}

impl Meter {
    /// Begins with the batches that the node could not propose before it stopped.
    pub fn with_batches(batches: Vec<Batch>) -> Self {
        Self { batches: batches.into(), ..Self::default() }
    }

    /// Adds this node's traffic. `account` is `None` if the broker is deleted.
    pub fn count(&mut self, broker: BrokerId, account: Option<AccountId>, day: Day, traffic: &Usage) {
        if let Some(metered) = self.metered(broker, account) {
            metered.since_start.add(traffic);
            metered.add(day, traffic);
        }
    }

    /// Adds a sample of the whole cluster, if one of its gauges exceeds the day's `recorded` peak.
    pub fn sample(&mut self, sample: UsageRow, recorded: Usage) {
        let mut peaks = recorded.gauges();
        peaks.add_period(&sample.usage.gauges());
        if peaks != recorded.gauges()
            && let Some(metered) = self.metered(sample.broker, Some(sample.account))
        {
            metered.add(sample.day, &peaks);
        }
    }

    fn metered(&mut self, broker: BrokerId, account: Option<AccountId>) -> Option<&mut Metered> {
        match account {
            Some(account) => Some(self.brokers.entry(broker).or_insert(Metered { account, ..Metered::default() })),
            None => self.brokers.get_mut(&broker),
        }
    }

    /// The traffic of each broker since the node started.
    pub fn traffic(&self) -> impl Iterator<Item = (BrokerId, Usage)> {
        self.brokers.iter().map(|(broker, metered)| (*broker, metered.since_start))
    }

    /// Whether more is pending than the bytes of keep-alives and other control packets.
    pub fn has_activity(&self) -> bool {
        let mut pending = self.brokers.values().flat_map(|metered| metered.pending.values());
        pending.any(|usage| Usage { received_bytes: 0, sent_bytes: 0, ..*usage } != Usage::default())
    }

    /// Moves all that is pending into batches, and forgets the brokers that no longer exist.
    pub fn make_batches(&mut self, exists: impl Fn(BrokerId) -> bool, mut new_id: impl FnMut() -> RequestId) {
        let mut rows = Vec::new();
        self.brokers.retain(|&broker, metered| {
            let (account, pending) = (metered.account, std::mem::take(&mut metered.pending));
            let may_get_more = exists(broker) || !pending.is_empty();
            rows.extend(pending.into_iter().map(|(day, usage)| UsageRow { account, broker, day, usage }));
            may_get_more
        });
        self.batches.extend(rows.chunks(USAGE_ROWS_PER_COMMAND).map(|rows| (new_id(), rows.to_vec())));
    }

    /// The batches that the metadata may lack, the oldest first.
    pub fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.batches.iter()
    }

    pub fn on_committed(&mut self, request: RequestId) {
        self.batches.retain(|(id, _)| *id != request);
    }
}

impl Metered {
    fn add(&mut self, day: Day, usage: &Usage) {
        self.pending.entry(day).or_default().add_period(usage);
        if self.pending.len() > USAGE_DAYS {
            self.pending.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: BrokerId = BrokerId(1);
    const ACCOUNT: AccountId = AccountId(2);

    fn row(day: u64, usage: Usage) -> UsageRow {
        UsageRow { account: ACCOUNT, broker: BROKER, day: Day(day), usage }
    }

    fn messages(sent_messages: u64) -> Usage {
        Usage { sent_messages, ..Usage::default() }
    }

    #[test]
    fn a_batch_stays_unchanged_until_it_is_committed_also_for_a_deleted_broker() {
        let mut meter = Meter::default();
        for (day, count) in [(7, 1), (7, 2), (8, 4)] {
            meter.count(BROKER, Some(ACCOUNT), Day(day), &messages(count));
        }
        meter.make_batches(|_| false, || RequestId(1));
        meter.count(BROKER, None, Day(8), &messages(8));
        meter.make_batches(|_| false, || RequestId(2));
        let first = (RequestId(1), vec![row(7, messages(3)), row(8, messages(4))]);
        let second = (RequestId(2), vec![row(8, messages(8))]);
        assert_eq!(Vec::from_iter(meter.batches()), [&first, &second]);
        assert_eq!(Vec::from_iter(meter.traffic()), [(BROKER, messages(15))]);

        meter.on_committed(RequestId(1));
        meter.make_batches(|_| false, || RequestId(3));
        assert_eq!((Vec::from_iter(meter.batches()), meter.traffic().count()), (vec![&second], 0));
    }

    #[test]
    fn an_idle_fleet_has_no_activity_until_it_reaches_a_new_peak() {
        let mut meter = Meter::default();
        let connected = |connections| Usage { connections, ..messages(99) };
        meter.count(BROKER, Some(ACCOUNT), Day(7), &Usage { sent_bytes: 2, ..Usage::default() });
        meter.sample(row(7, connected(5)), connected(5));
        assert!(!meter.has_activity());
        meter.sample(row(7, connected(6)), connected(5));
        assert!(meter.has_activity());
        meter.make_batches(|_| true, || RequestId(1));
        let expected = row(7, Usage { sent_bytes: 2, connections: 6, ..Usage::default() });
        assert_eq!(meter.batches().next(), Some(&(RequestId(1), vec![expected])));
    }
}
