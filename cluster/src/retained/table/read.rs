//! Reads a table: pages of messages for subscribers, and records and digests for other nodes.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Key, Slot, Source, Table, Topics};
use crate::clock::UnixMillis;
use crate::ids::BrokerId;
use crate::retained::digest::{BUCKETS, Digests, bucket};
use crate::retained::scan::{Filter, Verdict, key, topic};
use crate::retained::{Record, Stamp};

/// Position of a page's end, and whether the record at this position was part of the page.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cursor {
    key: String,
    seen: bool,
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

/// A message that matches a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    key: Key,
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
}

impl Topics {
    fn from(&self, cursor: &Cursor) -> impl Iterator<Item = (&Key, &Slot)> + use<'_> {
        let from = cursor.key.as_str();
        let from = if cursor.seen { Bound::Excluded(from) } else { Bound::Included(from) };
        self.slots.range::<str, _>((from, Bound::Unbounded))
    }
}

impl Table {
    /// A page of the messages that match `filter`, which is valid and has no `$share` prefix.
    pub fn page(&self, broker: BrokerId, filter: &str, after: Option<Cursor>, now: UnixMillis, most: Pages) -> Page {
        let mut page = Page { read_at: now, ..Page::default() };
        let Some(topics) = self.brokers.get(&broker) else { return page };
        let filter = Filter::new(filter);
        let mut at = after.unwrap_or_else(|| Cursor { key: filter.start(), seen: false });
        let (mut steps, mut bytes) = (0, 0);
        let mut ahead = topics.from(&at);
        loop {
            let Some((key, slot)) = ahead.next() else { return page };
            if steps >= most.steps || page.found.len() >= most.messages || bytes >= most.bytes {
                page.next = Some(Cursor { key: key.to_string(), seen: false });
                return page;
            }
            steps += 1;
            match filter.judge(key) {
                Verdict::End => return page,
                Verdict::Seek(next) => {
                    at = Cursor { key: next, seen: false };
                    ahead = topics.from(&at);
                }
                Verdict::Match if slot.record.gone(now) => {}
                Verdict::Match => {
                    bytes += slot.record.bytes();
                    page.found.extend(found(key, &slot.record));
                }
            }
        }
    }

    /// Updates a page that was read earlier. If a message was replaced since by one that live subscribers received with
    /// its publish, it is removed from the page. If they did not receive the new one, it takes the old one's place.
    pub fn renew(&self, broker: BrokerId, page: &mut Page) {
        let topics = self.brokers.get(&broker);
        page.found.retain_mut(|found| {
            let Some(slot) = topics.and_then(|topics| topics.slots.get(&found.key)) else { return false };
            if slot.record.stamp == found.stamp {
                return slot.record.message.is_some();
            }
            match (slot.source, super::read::found(&found.key, &slot.record)) {
                (Source::Copied, Some(successor)) => {
                    *found = successor;
                    true
                }
                _ => false,
            }
        });
    }

    /// The digests of at most `most` brokers after `after`.
    pub fn digests(&self, after: Option<BrokerId>, most: usize) -> Vec<(BrokerId, Digests)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.brokers.range((from, Bound::Unbounded)).take(most).map(|(id, topics)| (*id, *topics.digests)).collect()
    }

    /// The digests of one broker.
    pub fn digests_of(&self, broker: BrokerId) -> Digests {
        self.brokers.get(&broker).map_or([0; BUCKETS], |topics| *topics.digests)
    }

    /// Records of a broker, including tombstones, in the buckets of `mask` and after the topic `after`. Also gives the
    /// topic at which to continue, if there are more.
    pub fn records(
        &self,
        broker: BrokerId,
        mask: u64,
        after: Option<&str>,
        most: Pages,
    ) -> (Vec<(String, Record)>, Option<String>) {
        let mut records = Vec::new();
        let Some(topics) = self.brokers.get(&broker) else { return (records, None) };
        let at = Cursor { key: after.map(key).unwrap_or_default(), seen: after.is_some() };
        let (mut bytes, mut last) = (0, None);
        for (steps, (key, slot)) in topics.from(&at).enumerate() {
            if steps >= most.steps || records.len() >= most.messages || bytes >= most.bytes {
                return (records, last);
            }
            let name = topic(key);
            if mask >> bucket(&name) & 1 == 1 {
                bytes += name.len() + slot.record.bytes();
                records.push((name.clone(), slot.record.clone()));
            }
            last = Some(name);
        }
        (records, None)
    }

    /// All records, sorted by broker and topic.
    pub fn all(&self) -> impl Iterator<Item = (BrokerId, String, &Record)> {
        self.brokers
            .iter()
            .flat_map(|(broker, topics)| topics.slots.iter().map(|(key, slot)| (*broker, topic(key), &slot.record)))
    }
}

fn found(key: &Key, record: &Record) -> Option<Found> {
    let message = record.message.clone()?;
    Some(Found { key: key.clone(), stamp: record.stamp, expires: record.expires, message })
}
