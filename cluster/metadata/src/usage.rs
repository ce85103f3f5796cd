//! Daily totals of what each broker uses.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId};
use serde::{Deserialize, Serialize};

use super::apply::Answer;
use super::backup::Entry;
use super::outcome::Outcome;
use super::state::State;

/// How many days are kept for each broker. Days without usage do not count.
pub const USAGE_DAYS: usize = 100;
/// So many rows always fit into one command.
pub const USAGE_ROWS_PER_COMMAND: usize = 256;

const MILLIS_PER_DAY: u64 = 24 * 3600 * 1000;

/// A day in UTC, counted from 1970-01-01.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Day(pub u64);

impl Day {
    /// The day that contains this time.
    pub fn of(at: UnixMillis) -> Self {
        Self(at.0 / MILLIS_PER_DAY)
    }

    /// Its first moment.
    pub fn start(self) -> UnixMillis {
        UnixMillis(self.0.saturating_mul(MILLIS_PER_DAY))
    }
}

/// What a broker uses. The first four fields are counters. The others are gauges, of which a day keeps the peak.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub received_messages: u64,
    pub received_bytes: u64,
    pub sent_messages: u64,
    pub sent_bytes: u64,
    pub connections: u64,
    pub sessions: u64,
    pub queued_messages: u64,
    pub queued_bytes: u64,
    pub retained_messages: u64,
    pub retained_bytes: u64,
}

impl Usage {
    /// Adds another node, shard or broker at the same time.
    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    /// Adds another period of the same broker. Each gauge keeps its peak.
    pub fn add_period(&mut self, other: &Self) {
        self.combine(other, u64::max);
    }

    /// The same without the counters.
    #[must_use]
    pub fn gauges(self) -> Self {
        Self { received_messages: 0, received_bytes: 0, sent_messages: 0, sent_bytes: 0, ..self }
    }

    fn combine(&mut self, other: &Self, gauge: fn(u64, u64) -> u64) {
        *self = Self {
            received_messages: self.received_messages.saturating_add(other.received_messages),
            received_bytes: self.received_bytes.saturating_add(other.received_bytes),
            sent_messages: self.sent_messages.saturating_add(other.sent_messages),
            sent_bytes: self.sent_bytes.saturating_add(other.sent_bytes),
            connections: gauge(self.connections, other.connections),
            sessions: gauge(self.sessions, other.sessions),
            queued_messages: gauge(self.queued_messages, other.queued_messages),
            queued_bytes: gauge(self.queued_bytes, other.queued_bytes),
            retained_messages: gauge(self.retained_messages, other.retained_messages),
            retained_bytes: gauge(self.retained_bytes, other.retained_bytes),
        };
    }
}

/// Whose usage is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UsageOwner {
    Broker(BrokerId),
    /// All deleted brokers of an account. A tenant can neither erase its usage, nor fill the metadata by deleting brokers.
    DeletedBrokers(AccountId),
}

/// At most [`USAGE_DAYS`] totals.
pub type UsageDays = BTreeMap<Day, Usage>;

/// What a node adds to one day of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageRow {
    /// Needed if the broker has been deleted meanwhile.
    pub account: AccountId,
    pub broker: BrokerId,
    pub day: Day,
    pub usage: Usage,
}

impl State {
    /// The daily totals, if there has been any usage.
    pub fn usage_of(&self, owner: UsageOwner) -> Option<&UsageDays> {
        self.usage.get(&owner).map(Arc::as_ref)
    }

    /// The account that owns a broker.
    pub fn account_of(&self, broker: BrokerId) -> Option<AccountId> {
        Some(self.namespace(self.broker(broker)?.namespace)?.account)
    }
}

pub(super) fn record(state: &mut State, rows: &[UsageRow]) -> Answer {
    for row in rows {
        let owner = match state.broker(row.broker) {
            Some(_) => UsageOwner::Broker(row.broker),
            None => UsageOwner::DeletedBrokers(row.account),
        };
        change_day(state, owner, row.day, |total| total.add_period(&row.usage));
    }
    Ok(Outcome::Done)
}

/// Moves the totals of a broker that is being deleted to its account.
pub(super) fn move_to_account(state: &mut State, broker: BrokerId) {
    let Some(account) = state.account_of(broker) else { return };
    let Some(days) = state.usage.remove(&UsageOwner::Broker(broker)) else { return };
    for (day, usage) in days.iter() {
        change_day(state, UsageOwner::DeletedBrokers(account), *day, |total| total.add(usage));
    }
}

/// The totals of the accounts and brokers in a part of a backup.
pub(super) fn entries(state: &State, part: &[Entry]) -> Vec<Entry> {
    let owners = part.iter().filter_map(|entry| match entry {
        Entry::Account(account) => Some(UsageOwner::DeletedBrokers(account.id)),
        Entry::Broker(broker) => Some(UsageOwner::Broker(broker.id)),
        _ => None,
    });
    owners.filter_map(|owner| Some(Entry::Usage(owner, state.usage_of(owner)?.clone()))).collect()
}

pub(super) fn restore(state: &mut State, owner: UsageOwner, days: &UsageDays) {
    for (day, usage) in days {
        change_day(state, owner, *day, |total| *total = *usage);
    }
}

fn change_day(state: &mut State, owner: UsageOwner, day: Day, change: impl FnOnce(&mut Usage)) {
    let exists = match owner {
        UsageOwner::Broker(broker) => state.broker(broker).is_some(),
        UsageOwner::DeletedBrokers(account) => state.account(account).is_some(),
    };
    if !exists {
        return;
    }
    let days = Arc::make_mut(state.usage.entry(owner).or_default());
    change(days.entry(day).or_default());
    // By number and not by age, so that one wrong clock cannot erase the history.
    if days.len() > USAGE_DAYS {
        days.pop_first();
    }
}
