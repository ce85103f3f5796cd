//! Reads a table: pages of messages for subscribers, and records and digests for other nodes.

use std::ops::Bound;

use bytes::Bytes;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::BrokerId;
use rookery_base::limits::RETAINED_CHUNK_BYTES;
use serde::{Deserialize, Serialize};

use super::{Stored, Table};
use crate::retained::digest::{BUCKETS, Digests, bucket};
use crate::retained::scan::{Filter, Verdict, key, topic};
use crate::retained::slot::{Content, Slot};
use crate::retained::{Part, Range, Stamp};

/// The position at which a page begins.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cursor {
    key: String,
}

/// Limits of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pages {
    /// Number of messages.
    pub messages: usize,
    /// Bytes of messages. The last one may exceed it.
    pub bytes: usize,
    /// Number of topics that are checked, so that no page takes long.
    pub steps: usize,
}

impl Pages {
    /// Limits of one answer to another node. A step is a topic that is checked, or a part of a range.
    pub const ANSWER: Self = Self { messages: 4096, bytes: RETAINED_CHUNK_BYTES, steps: 16_384 };
}

/// A message that matches a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    topic: String,
    /// When and where it was written.
    pub stamp: Stamp,
    /// When it expires.
    pub expires: Option<UnixMillis>,
    /// The message, encoded by the broker.
    pub message: Bytes,
}

/// Some of the messages that match a filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Sorted by topic.
    pub found: Vec<Found>,
    /// Position of the next page. `None` after the last one.
    pub next: Option<Cursor>,
    /// The cluster's time when it was read, which decides which messages have expired.
    pub read_at: UnixMillis,
    /// Whether the message at `next` cannot be read at the moment. Ask for it after a pause.
    pub delayed: bool,
}

impl Page {
    /// An empty page that asks for another try.
    pub(in crate::retained) fn retry(filter: &str, after: Option<Cursor>) -> Self {
        let next = after.unwrap_or_else(|| Cursor { key: Filter::new(filter).start() });
        Self { next: Some(next), delayed: true, ..Self::default() }
    }

    /// A page that ends before the first record whose message is not in memory.
    pub(in crate::retained) fn of(records: Vec<Stored>, next: Option<Cursor>, read_at: UnixMillis) -> Self {
        let mut found = Vec::with_capacity(records.len());
        for record in records {
            match Found::of(record) {
                Ok(message) => found.push(message),
                Err(next) => return Self { found, next: Some(next), read_at, delayed: true },
            }
        }
        Self { found, next, read_at, delayed: false }
    }
}

impl Found {
    /// Gives the record's position instead if its message is not in memory.
    fn of(Stored { topic, slot, message, .. }: Stored) -> Result<Self, Cursor> {
        let message = message.ok_or_else(|| Cursor { key: key(&topic) })?;
        Ok(Self { topic, stamp: slot.stamp, expires: slot.body().and_then(|body| body.expires), message })
    }
}

/// Whether subscribers get the slot's message, or wait for it.
fn is_due(slot: &Slot, now: UnixMillis) -> bool {
    match slot.content {
        Content::Message(body) => body.expires.is_none_or(|at| now < at),
        Content::Lost { until, .. } => now < until,
        Content::Tombstone { .. } => false,
    }
}

impl Table {
    /// A page of the messages that match `filter`, which is valid and has no `$share` prefix. It is delayed at the first
    /// message that is not in memory.
    pub fn page(&self, broker: BrokerId, filter: &str, after: Option<Cursor>, now: UnixMillis, most: Pages) -> Page {
        let (records, next) = self.matching(broker, filter, after, now, most, |record| record.message.is_none());
        Page::of(records, next, now)
    }

    /// The records of a page, and the position of the next one. The page also ends after a record that `is_last`.
    pub(in crate::retained) fn matching(
        &self,
        broker: BrokerId,
        filter: &str,
        after: Option<Cursor>,
        now: UnixMillis,
        most: Pages,
        is_last: fn(&Stored) -> bool,
    ) -> (Vec<Stored>, Option<Cursor>) {
        let (mut records, mut steps, mut bytes) = (Vec::new(), 0, 0);
        let Some(tree) = self.tree(broker) else { return (records, None) };
        let filter = Filter::new(filter);
        let mut ahead = tree.from(&after.map_or_else(|| filter.start(), |cursor| cursor.key));
        while let Some((key, slot)) = ahead.next() {
            let is_full = steps >= most.steps || records.len() >= most.messages || bytes >= most.bytes;
            if is_full || records.last().is_some_and(is_last) {
                return (records, Some(Cursor { key: key.to_owned() }));
            }
            steps += 1;
            match filter.judge(key) {
                Verdict::End => break,
                Verdict::Seek(next) => ahead = tree.from(&next),
                Verdict::Match if is_due(&slot, now) => {
                    bytes += slot.body().map_or(0, |body| body.len);
                    records.push(self.stored(broker, topic(key), slot));
                }
                Verdict::Match => {}
            }
        }
        (records, None)
    }

    /// Updates a page that was read earlier. If a message was replaced since by one that live subscribers received with
    /// its publish, it is removed from the page. If they did not receive the new one, it takes the old one's place, or
    /// the next page begins with it.
    pub fn renew(&self, broker: BrokerId, page: &mut Page) {
        for found in std::mem::take(&mut page.found) {
            let Some(slot) = self.slot(broker, &found.topic).filter(|slot| is_due(slot, page.read_at)) else {
                continue;
            };
            if slot.stamp == found.stamp {
                page.found.push(found);
            } else if slot.epoch != self.epoch {
                match Found::of(self.stored(broker, found.topic, slot)) {
                    Ok(successor) => page.found.push(successor),
                    Err(next) => return page.next = Some(next),
                }
            }
        }
    }

    /// The digests of at most `most` brokers after `after`.
    pub fn digests(&self, after: Option<BrokerId>, most: usize) -> Vec<(BrokerId, Digests)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.brokers.range((from, Bound::Unbounded)).take(most).map(|(id, topics)| (*id, topics.digests)).collect()
    }

    /// The digests of one broker.
    pub fn digests_of(&self, broker: BrokerId) -> Digests {
        self.brokers.get(&broker).map_or([0; BUCKETS], |topics| topics.digests)
    }

    /// The sum of the messages in a range.
    pub fn sum(&self, broker: BrokerId, range: &Range) -> u64 {
        self.tree(broker).map_or(0, |tree| range.sum(tree))
    }

    /// Splits `range` into up to `most` ranges with equally many records, each with its sum.
    pub fn split(&self, broker: BrokerId, range: &Range, most: usize) -> Vec<(Range, u64)> {
        self.tree(broker).map_or_else(|| vec![(range.clone(), 0)], |tree| range.split(tree, most))
    }

    /// Answers a peer whose messages in `range` have the sum `theirs`. Gives records that it may lack, and the parts
    /// of the range that it has yet to compare.
    pub(in crate::retained) fn answer(
        &self,
        broker: BrokerId,
        range: &Range,
        theirs: u64,
        most: Pages,
    ) -> (Vec<Stored>, Vec<Part>) {
        let Some(tree) = self.tree(broker).filter(|tree| range.sum(tree) != theirs) else { return Default::default() };
        // A peer without messages in the range needs all of them.
        if theirs != 0
            && let Some(parts) = range.divide(tree)
        {
            return (Vec::new(), parts);
        }
        let (records, last) = self.records(broker, u64::MAX, range, most);
        let rest = last.map(|last| Range { to: range.to.clone(), ..Range::after(Some(&last)) });
        (records, Vec::from_iter(rest.map(|rest| Part { sum: rest.sum(tree), from: rest.from })))
    }

    /// Records of a broker, including tombstones, in `range` and in the buckets of `mask`. Also gives the topic after
    /// which to continue, if there are more.
    pub(in crate::retained) fn records(
        &self,
        broker: BrokerId,
        mask: u64,
        range: &Range,
        most: Pages,
    ) -> (Vec<Stored>, Option<String>) {
        let (mut records, mut bytes, mut last) = (Vec::new(), 0, None);
        let Some(tree) = self.tree(broker) else { return (records, None) };
        for (steps, (key, slot)) in tree.from(&range.from).take_while(|(key, _)| range.ends_after(key)).enumerate() {
            if steps >= most.steps || records.len() >= most.messages || bytes >= most.bytes {
                return (records, last.map(topic));
            }
            let name = topic(key);
            if mask >> bucket(&name) & 1 == 1 {
                bytes += name.len() + slot.body().map_or(0, |body| body.len);
                records.push(self.stored(broker, name, slot));
            }
            last = Some(key);
        }
        (records, None)
    }
}
