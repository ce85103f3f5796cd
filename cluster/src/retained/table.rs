//! All retained records of a node, in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::digest::{BUCKETS, Digests, bucket, weight};
use super::scan::{key, topic};
use super::{Record, Stamp, Time};
use crate::clock::{Moment, UnixMillis};
use crate::ids::BrokerId;
use crate::limits;
use crate::quota::Holder;

/// Messages that expire while the table is locked at one time.
pub(super) const EXPIRE_AT_ONCE: usize = 5000;
/// What a record takes besides its topic and its message, bytes.
const RECORD_BYTES: usize = 200;

mod read;
mod shares;

pub use read::{Cursor, Found, Page, Pages};
use shares::Shares;

/// The sort key of a topic.
type Key = Arc<str>;

/// The records of all brokers, by topic.
#[derive(Debug, Default)]
pub struct Table {
    brokers: BTreeMap<BrokerId, Topics>,
    /// Messages that expire, in the order of their expiry.
    expiring: BTreeSet<(UnixMillis, BrokerId, Key)>,
    /// Tombstones, numbered in the order of their arrival, from 1 on.
    tombstones: BTreeMap<u64, Tombstone>,
    /// The latest hybrid time of all records.
    latest: Time,
    totals: Totals,
    shares: Shares,
}

#[derive(Debug)]
struct Topics {
    slots: BTreeMap<Key, Slot>,
    digests: Box<Digests>,
    messages: usize,
    bytes: usize,
    /// Bytes that all records take, tombstones included.
    memory: usize,
}

#[derive(Debug)]
struct Slot {
    record: Record,
    source: Source,
    /// Whether the topic is queued to be written.
    queued: bool,
    /// The number of its tombstone; 0 for a message.
    tombstone: u64,
}

#[derive(Debug)]
struct Tombstone {
    broker: BrokerId,
    key: Key,
    stamp: Stamp,
    arrived: Moment,
}

/// How a record reached this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// With its publish, which live subscribers received.
    Published,
    /// From a peer's table or from the disk. Live subscribers did not receive it.
    Copied,
}

/// Size of a table, or of one broker's part of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of messages.
    pub messages: usize,
    /// Number of records, including tombstones.
    pub records: usize,
    /// Bytes of messages and topics.
    pub bytes: usize,
}

/// Limits of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// Topics with a message.
    pub messages: usize,
    /// Bytes of messages and topics.
    pub bytes: usize,
    /// Topics with a message or a tombstone.
    pub records: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        let (messages, bytes) = (limits::RETAINED_MESSAGES, limits::RETAINED_BYTES);
        Self { messages, bytes, records: 2 * messages }
    }
}

impl Bounds {
    /// The limits of a broker: its own ones (0: none), but never more than any broker may have.
    pub fn of(messages: u32, bytes: u64) -> Self {
        let least = |limit: u64, bound: usize| match usize::try_from(limit) {
            Ok(limit) if limit > 0 => limit.min(bound),
            _ => bound,
        };
        let any = Self::default();
        Self { messages: least(messages.into(), any.messages), bytes: least(bytes, any.bytes), ..any }
    }
}

/// The broker has reached its limit, or its namespace has its share of the node's. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the limit of retained messages is reached")]
pub struct RetainedFull;

impl Default for Topics {
    fn default() -> Self {
        Self { slots: BTreeMap::new(), digests: Box::new([0; BUCKETS]), messages: 0, bytes: 0, memory: 0 }
    }
}

impl Topics {
    /// Adds a record to the totals and digests, or removes it.
    fn count(&mut self, totals: &mut Totals, name: &str, record: &Record, adds: bool) {
        let bytes = name.len() + record.bytes();
        self.memory = if adds { self.memory + RECORD_BYTES + bytes } else { self.memory - RECORD_BYTES - bytes };
        if record.message.is_none() {
            return;
        }
        let sum = &mut self.digests[bucket(name)];
        if adds {
            *sum = sum.wrapping_add(weight(name, record));
            (self.messages, self.bytes) = (self.messages + 1, self.bytes + bytes);
            (totals.messages, totals.bytes) = (totals.messages + 1, totals.bytes + bytes);
        } else {
            *sum = sum.wrapping_sub(weight(name, record));
            (self.messages, self.bytes) = (self.messages - 1, self.bytes - bytes);
            (totals.messages, totals.bytes) = (totals.messages - 1, totals.bytes - bytes);
        }
    }
}

/// Adds a tombstone, and returns its number.
fn append(tombstones: &mut BTreeMap<u64, Tombstone>, tombstone: Tombstone) -> u64 {
    let number = tombstones.last_key_value().map_or(1, |(last, _)| last + 1);
    tombstones.insert(number, tombstone);
    number
}

impl Table {
    /// An empty table. Its namespaces share `bytes` of memory.
    pub fn within(bytes: usize) -> Self {
        Self { shares: Shares::new(bytes as u64), ..Self::default() }
    }

    /// Stores a record if it wins over the topic's current one. True if it did.
    pub fn merge(&mut self, now: Moment, broker: BrokerId, name: &str, record: Record, source: Source) -> bool {
        self.latest = self.latest.max(record.stamp.time);
        let topics = self.brokers.entry(broker).or_default();
        let key = key(name);
        let (key, queued) = match topics.slots.get_key_value(key.as_str()) {
            Some((_, old)) if !record.beats(&old.record) => return false,
            Some((known, old)) => (known.clone(), old.queued),
            None => (Key::from(key), false),
        };
        let (stamp, expires, gone) = (record.stamp, record.expires, record.message.is_none());
        topics.count(&mut self.totals, name, &record, true);
        let tombstone = || Tombstone { broker, key: key.clone(), stamp, arrived: now };
        let tombstone = if gone { append(&mut self.tombstones, tombstone()) } else { 0 };
        let old = topics.slots.insert(key.clone(), Slot { record, source, queued, tombstone });
        if let Some(old) = old {
            self.tombstones.remove(&old.tombstone);
            topics.count(&mut self.totals, name, &old.record, false);
            if let Some(at) = old.record.expires {
                self.expiring.remove(&(at, broker, key.clone()));
            }
        } else {
            self.totals.records += 1;
        }
        self.shares.set(broker, topics.memory);
        if let Some(at) = expires.filter(|_| !gone) {
            self.expiring.insert((at, broker, key));
        }
        true
    }

    /// Checks that the broker may store a message of this size on this topic.
    ///
    /// # Errors
    /// [`RetainedFull`].
    pub fn room(&self, broker: BrokerId, name: &str, bytes: usize, bounds: Bounds) -> Result<(), RetainedFull> {
        let topics = self.brokers.get(&broker);
        let old = topics.and_then(|topics| topics.slots.get(key(name).as_str()));
        let had = old.filter(|old| old.record.message.is_some()).map(|old| name.len() + old.record.bytes());
        let held = self.totals_of(broker);
        let fits = held.bytes - had.unwrap_or(0) + name.len() + bytes <= bounds.bytes
            && (had.is_some() || held.messages < bounds.messages)
            && (old.is_some() || held.records < bounds.records);
        let more = old.map_or(RECORD_BYTES + name.len() + bytes, |old| bytes.saturating_sub(old.record.bytes()));
        if fits && self.shares.has_room(broker, more) { Ok(()) } else { Err(RetainedFull) }
    }

    /// The broker's messages count for this namespace's share of the node.
    pub fn assign(&mut self, broker: BrokerId, namespace: Holder) {
        self.shares.assign(broker, namespace);
    }

    /// Whether to store a tombstone for the topic. Unknown topics get none if the broker has no room for it.
    pub fn remembers(&self, broker: BrokerId, name: &str, bounds: Bounds) -> bool {
        self.get(broker, name).is_some()
            || self.totals_of(broker).records < bounds.records
                && self.shares.has_room(broker, RECORD_BYTES + name.len())
    }

    /// Whether `record` is a message that is later than this node's record of the topic.
    pub fn lacks(&self, broker: BrokerId, name: &str, record: &Record) -> bool {
        record.message.is_some() && self.get(broker, name).is_none_or(|ours| record.beats(ours))
    }

    /// Whether this node has a tombstone that deletes the message `record`.
    pub fn removes(&self, broker: BrokerId, name: &str, record: &Record) -> bool {
        record.message.is_some()
            && self.get(broker, name).is_some_and(|ours| ours.message.is_none() && ours.beats(record))
    }

    /// Replaces expired messages by tombstones, at most [`EXPIRE_AT_ONCE`]. Gives their number.
    pub fn expire(&mut self, now: Moment, cluster: UnixMillis) -> usize {
        let mut gone = 0;
        while gone < EXPIRE_AT_ONCE && self.expiring.first().is_some_and(|(at, ..)| *at <= cluster) {
            let Some((_, broker, key)) = self.expiring.pop_first() else { break };
            let Some(topics) = self.brokers.get_mut(&broker) else { continue };
            let Some(mut slot) = topics.slots.remove(&key) else { continue };
            topics.count(&mut self.totals, &topic(&key), &slot.record, false);
            slot.record.message = None;
            topics.count(&mut self.totals, &topic(&key), &slot.record, true);
            self.shares.set(broker, topics.memory);
            let tombstone = Tombstone { broker, key: key.clone(), stamp: slot.record.stamp, arrived: now };
            slot.tombstone = append(&mut self.tombstones, tombstone);
            topics.slots.insert(key, slot);
            gone += 1;
        }
        gone
    }

    /// Removes tombstones that all other members have, and returns how many. A tombstone qualifies if it arrived before
    /// `since` (see [`super::CatchUp::confirmed`]), and so long ago that no earlier message can still be on its way.
    /// Very old tombstones are removed in any case: a member that was away for so long copies everything again.
    /// `cluster` is the cluster's time.
    pub fn forget_tombstones(&mut self, since: Option<Moment>, now: Moment, cluster: UnixMillis) -> usize {
        let mut gone = 0;
        let written =
            |tombstone: &Tombstone| Duration::from_millis(cluster.0.saturating_sub(tombstone.stamp.time.wall().0));
        while let Some((_, tombstone)) = self.tombstones.first_key_value() {
            let here = now.since(tombstone.arrived);
            let known = here >= limits::TOMBSTONE_LEAST && since.is_some_and(|since| tombstone.arrived < since);
            if !known && here.max(written(tombstone)) < limits::TOMBSTONE_MOST {
                break;
            }
            let Some((_, tombstone)) = self.tombstones.pop_first() else { break };
            let Some(topics) = self.brokers.get_mut(&tombstone.broker) else { continue };
            if let Some(slot) = topics.slots.remove(&tombstone.key) {
                topics.count(&mut self.totals, &topic(&tombstone.key), &slot.record, false);
                self.shares.set(tombstone.broker, topics.memory);
                self.totals.records -= 1;
                gone += 1;
            }
            if topics.slots.is_empty() {
                self.brokers.remove(&tombstone.broker);
            }
        }
        gone
    }

    /// Deletes all records that did not arrive with their publishes.
    pub fn forget_copied(&mut self, now: Moment) {
        let before = std::mem::take(self);
        (self.latest, self.shares) = (before.latest, before.shares);
        for (broker, topics) in before.brokers {
            self.shares.set(broker, 0);
            for (key, slot) in topics.slots.into_iter().filter(|(_, slot)| slot.source == Source::Published) {
                self.merge(now, broker, &topic(&key), slot.record, Source::Published);
            }
        }
    }

    /// Treats all records as if they had been read from the disk.
    pub fn mark_copied(&mut self) {
        let slots = self.brokers.values_mut().flat_map(|topics| topics.slots.values_mut());
        slots.for_each(|slot| slot.source = Source::Copied);
    }

    /// Deletes all records of a broker. False if it had none.
    pub fn remove(&mut self, broker: BrokerId) -> bool {
        self.shares.remove(broker);
        let Some(topics) = self.brokers.remove(&broker) else { return false };
        self.totals.messages -= topics.messages;
        self.totals.records -= topics.slots.len();
        self.totals.bytes -= topics.bytes;
        self.expiring.retain(|(_, of, _)| *of != broker);
        self.tombstones.retain(|_, tombstone| tombstone.broker != broker);
        true
    }

    /// The brokers that have records.
    pub fn brokers(&self) -> impl Iterator<Item = BrokerId> {
        self.brokers.keys().copied()
    }

    /// Size of the table.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Size of a broker's part.
    pub fn totals_of(&self, broker: BrokerId) -> Totals {
        self.brokers.get(&broker).map_or(Totals::default(), |topics| Totals {
            messages: topics.messages,
            records: topics.slots.len(),
            bytes: topics.bytes,
        })
    }

    /// The latest hybrid time of all records that ever arrived.
    pub fn latest(&self) -> Time {
        self.latest
    }

    /// The record of a topic.
    pub fn get(&self, broker: BrokerId, name: &str) -> Option<&Record> {
        Some(&self.brokers.get(&broker)?.slots.get(key(name).as_str())?.record)
    }

    /// Marks the topic as queued to be written. False if it was queued already, or has no record.
    pub fn queue(&mut self, broker: BrokerId, name: &str) -> bool {
        let slot = self.brokers.get_mut(&broker).and_then(|topics| topics.slots.get_mut(key(name).as_str()));
        slot.is_some_and(|slot| !std::mem::replace(&mut slot.queued, true))
    }

    /// Removes the mark, and gives the record to write.
    pub fn unqueue(&mut self, broker: BrokerId, name: &str) -> Option<Record> {
        let slot = self.brokers.get_mut(&broker)?.slots.get_mut(key(name).as_str())?;
        slot.queued = false;
        Some(slot.record.clone())
    }
}
