//! What has become of messages in a shard. A worker of the leader's node counts, reports and traces them.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use rookery_base::ids::{ClientId, QueueId};

/// Most reports in one [`QueueReports`], and most bytes of their bodies. Further messages are only counted.
const REPORTS: usize = 4096;
const BODY_BYTES: usize = 4 << 20;

/// What has become of a message for a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// It is in the queue. Reported only for traces.
    Queued,
    /// It was dropped, because the queue was full.
    QueueFull,
    /// It was the oldest one of a full queue, and was dropped for a new one.
    Displaced,
    /// It was dropped, because the broker's queues together were full.
    BrokerFull,
    /// It has waited for too long.
    Expired,
    /// Its session has ended.
    SessionEnded,
    /// Its shared subscription has lost all members.
    NoMember,
    /// It was assigned to a member of a shared subscription, whose session has ended.
    MemberEnded,
    /// An administrator has removed it.
    Removed,
}

/// The messages of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReportedMessages {
    /// One message, see `sessions::QueuedMessage`.
    Body(Bytes),
    /// These messages of a queue. The store has them until the shard's next snapshot.
    Stored(QueueId, Range<u64>),
}

/// What has become of some messages for one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueReport {
    /// The client, or the whole filter of a shared subscription.
    pub owner: ClientId,
    /// What has become of them.
    pub fate: Fate,
    /// The messages.
    pub messages: ReportedMessages,
}

/// What has become of messages of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueReports {
    /// The numbers of messages that are not counted yet.
    pub counts: BTreeMap<Fate, u64>,
    /// Reports about the first of them.
    pub reports: Vec<QueueReport>,
    /// The number of dropped messages that have no report.
    pub omitted: u64,
    body_bytes: usize,
}

impl ReportedMessages {
    /// Their number.
    pub fn count(&self) -> u64 {
        match self {
            Self::Body(_) => 1,
            Self::Stored(_, positions) => positions.end - positions.start,
        }
    }
}

impl QueueReports {
    /// Whether a further report is kept.
    pub fn has_room(&self) -> bool {
        self.reports.len() < REPORTS && self.body_bytes < BODY_BYTES
    }

    /// Counts messages. Makes their report only if it is kept.
    pub fn add(&mut self, fate: Fate, count: u64, report: impl FnOnce() -> QueueReport) {
        *self.counts.entry(fate).or_default() += count;
        match self.has_room() {
            true => self.keep(report()),
            false => self.omit(fate, count),
        }
    }

    /// Adds the report of messages that are counted already.
    pub fn keep(&mut self, report: QueueReport) {
        if !self.has_room() {
            return self.omit(report.fate, report.messages.count());
        }
        if let ReportedMessages::Body(body) = &report.messages {
            self.body_bytes += body.len();
        }
        self.reports.push(report);
    }

    fn omit(&mut self, fate: Fate, count: u64) {
        self.omitted += if fate == Fate::Queued { 0 } else { count };
    }

    /// Adds later ones.
    pub fn merge(&mut self, later: Self) {
        later.counts.into_iter().for_each(|(fate, count)| *self.counts.entry(fate).or_default() += count);
        later.reports.into_iter().for_each(|report| self.keep(report));
        self.omitted += later.omitted;
    }
}
