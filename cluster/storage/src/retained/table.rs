//! The index of all retained records of a node, and the messages that are in memory.

mod bodies;
mod cache;
mod identities;
mod imports;
mod read;
mod shares;
mod snapshot;
pub(super) mod unstored;
mod upkeep;

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::clock::Moment;
use rookery_base::ids::BrokerId;
use rookery_base::limits;
use rookery_base::quota::{Holder, reserve};

use self::bodies::Unwritten;
pub(super) use self::bodies::{Offsets, Stored};
use self::cache::Cache;
pub use self::identities::AnonymousLimit;
use self::identities::Identities;
pub use self::read::{Cursor, Found, Page, Pages};
use self::shares::Shares;
pub(super) use self::snapshot::Piece;
use self::upkeep::Arrivals;
use super::digest::{BUCKETS, Digests, bucket};
use super::scan::key;
use super::slot::{Content, Slot};
use super::tree::Tree;
use super::{CopyEffect, Record, Time};

/// Most records that a long job changes while the table is locked at one time.
pub(super) const CHANGES_AT_ONCE: usize = 256;
/// What a record takes besides its topic and its message, in the index and on disk, bytes.
const RECORD_BYTES: usize = 64;
/// A namespace that cannot take this much more has exhausted its share, in bytes.
const EXHAUSTED_BYTES: usize = 64 << 10;

/// The records of all brokers, by topic.
#[derive(Debug)]
pub struct Table {
    brokers: BTreeMap<BrokerId, Arc<Topics>>,
    unwritten: Unwritten,
    cache: Cache,
    /// The latest hybrid time of all records.
    latest: Time,
    /// Rises with each incarnation of the node. Records that were published in an earlier one count as copied.
    epoch: u64,
    /// Rises when a new file replaces the old one.
    generation: u64,
    arrivals: Arrivals,
    totals: Totals,
    memory: Shares,
    disk: Shares,
    /// The bytes in the current file of each broker's anonymous messages that were replaced or deleted.
    obsolete_anonymous: BTreeMap<BrokerId, u64>,
}

/// The records of one broker. Freeing millions of them takes long, so do that without a lock.
#[derive(Clone, Debug)]
pub(super) struct Topics {
    tree: Tree,
    digests: Digests,
    identities: Identities,
    totals: Totals,
}

/// The bytes that the tenants of a table share.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    /// For the index.
    pub memory: usize,
    /// For the current records.
    pub disk: usize,
    pub cache: usize,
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
    /// Bytes that the records count for in the index.
    pub memory: usize,
    /// Bytes that the records count for on disk.
    pub disk: usize,
}

impl Totals {
    /// Of one record. `message` is the size of its message, if it has one.
    fn of(topic: &str, message: Option<usize>) -> Self {
        let (memory, bytes) = (RECORD_BYTES + topic.len(), message.map_or(0, |len| topic.len() + len));
        Self { messages: message.is_some().into(), records: 1, bytes, memory, disk: memory + message.unwrap_or(0) }
    }

    fn of_slot(topic: &str, slot: Option<Slot>) -> Self {
        slot.map(|slot| Self::of(topic, slot.body().map(|body| body.len))).unwrap_or_default()
    }

    fn replace(&mut self, old: Self, new: Self) {
        self.messages = self.messages + new.messages - old.messages;
        self.records = self.records + new.records - old.records;
        self.bytes = self.bytes + new.bytes - old.bytes;
        self.memory = self.memory + new.memory - old.memory;
        self.disk = self.disk + new.disk - old.disk;
    }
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
    /// Whether a part of the namespace's share of the node must stay free for other identities.
    pub leaves_reserve: bool,
    /// Several identities may exceed `messages` together, but not this.
    pub messages_ceiling: usize,
    /// Several identities may exceed `bytes` together, but not this.
    pub bytes_ceiling: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        let (messages, bytes) = (limits::RETAINED_MESSAGES, limits::RETAINED_BYTES);
        Self {
            messages,
            bytes,
            records: 2 * messages,
            leaves_reserve: false,
            messages_ceiling: usize::MAX,
            bytes_ceiling: usize::MAX,
        }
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

/// Why a message has no room. Nothing was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedFull {
    /// The broker has reached its limit.
    Limit,
    /// Its namespace has its share of the node's memory for retained messages.
    Memory,
    /// The same for the disk.
    Disk,
    /// The broker's anonymous clients have used up their part of the free space above the disk's low watermark.
    DiskForAnonymous,
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            tree: Tree::default(),
            digests: [0; BUCKETS],
            identities: Identities::default(),
            totals: Totals::default(),
        }
    }
}

impl Default for Table {
    fn default() -> Self {
        let memory = limits::RETAINED_NODE_BYTES;
        Self::within(Space { memory, disk: memory, cache: limits::RETAINED_CACHE_BYTES })
    }
}

impl Table {
    pub(super) fn within(space: Space) -> Self {
        Self {
            brokers: BTreeMap::new(),
            unwritten: Unwritten::default(),
            cache: Cache::new(space.cache),
            latest: Time::default(),
            epoch: 1,
            generation: 0,
            arrivals: Arrivals::default(),
            totals: Totals::default(),
            memory: Shares::new(space.memory as u64),
            disk: Shares::new(space.disk as u64),
            obsolete_anonymous: BTreeMap::new(),
        }
    }

    /// Stores a record if it wins over the topic's current one, and queues it for the disk. True if it did.
    pub fn merge(&mut self, now: Moment, broker: BrokerId, name: &str, record: Record, source: Source) -> bool {
        self.latest = self.latest.max(record.stamp.time);
        let epoch = if source == Source::Published { self.epoch } else { 0 };
        let slot = Slot::of(name, &record, epoch, self.arrivals.stamp(now));
        let wins = self.update(broker, name, |old| old.filter(|old| old.rank() >= slot.rank()).or(Some(slot)));
        if wins {
            self.unwritten.add(broker, name, slot, record.message);
        }
        wins
    }

    /// Replaces a topic's slot by the result of `change`, and keeps all that depends on it in step. True if it differs.
    fn update(&mut self, broker: BrokerId, name: &str, change: impl FnOnce(Option<Slot>) -> Option<Slot>) -> bool {
        let topics = Arc::make_mut(self.brokers.entry(broker).or_default());
        let [old, new] = topics.tree.update(&key(name), change);
        let weight = |slot: Option<Slot>| slot.and_then(|slot| Some(slot.body()?.weight)).unwrap_or(0);
        let sum = &mut topics.digests[bucket(name)];
        *sum = sum.wrapping_sub(weight(old)).wrapping_add(weight(new));
        topics.identities.replace(name, old, new);
        let before = topics.totals;
        topics.totals.replace(Totals::of_slot(name, old), Totals::of_slot(name, new));
        let after = topics.totals;
        self.resize(broker, before, after);
        if after.records == 0 {
            self.brokers.remove(&broker);
        }
        if let Some(old) = old.filter(|_| weight(old) != weight(new)) {
            self.cache.remove(broker, &old);
            if self.is_in_file(old) {
                self.count_obsolete(broker, name, old);
            }
        }
        old != new
    }

    fn resize(&mut self, broker: BrokerId, before: Totals, after: Totals) {
        if before != after {
            self.totals.replace(before, after);
            self.memory.set(broker, after.memory);
            self.disk.set(broker, after.disk);
        }
    }

    /// Checks that the broker may store a message of this size on this topic.
    ///
    /// # Errors
    /// [`RetainedFull`].
    pub fn room(&self, broker: BrokerId, name: &str, bytes: usize, bounds: Bounds) -> Result<(), RetainedFull> {
        let (held, new) = (self.totals_of(broker), Totals::of(name, Some(bytes)));
        let replaces = |old: Totals| {
            let is_within_limits = (new.bytes <= old.bytes || held.bytes - old.bytes + new.bytes <= bounds.bytes)
                && (old.messages > 0 || held.messages < bounds.messages)
                && (old.records > 0 || held.records < bounds.records);
            if !is_within_limits {
                return Err(RetainedFull::Limit);
            }
            self.check_share(broker, old, new, if bounds.leaves_reserve { held } else { Totals::default() })
        };
        // Far from the limits, the topic need not be looked up.
        replaces(Totals::default()).or_else(|_| replaces(Totals::of_slot(name, self.slot(broker, name))))
    }

    /// Checks that `new` may replace `old`. If it is larger, it must also leave the [`reserve`] of `held` free.
    fn check_share(&self, broker: BrokerId, old: Totals, new: Totals, held: Totals) -> Result<(), RetainedFull> {
        let fits =
            |shares: &Shares, more: usize, held: usize| more == 0 || shares.has_room(broker, more + reserve(held));
        if !fits(&self.memory, new.memory - old.memory, held.memory) {
            Err(RetainedFull::Memory)
        } else if !fits(&self.disk, new.disk.saturating_sub(old.disk), held.disk) {
            Err(RetainedFull::Disk)
        } else {
            Ok(())
        }
    }

    /// The largest of the brokers whose namespace has nearly used up its share of the memory.
    pub fn short_of_memory(&self) -> Option<BrokerId> {
        let is_short = |broker, held| !self.memory.has_room(broker, EXHAUSTED_BYTES + reserve(held));
        let all = self.brokers.iter().map(|(broker, topics)| (topics.totals.memory, *broker));
        all.filter(|(held, broker)| is_short(*broker, *held)).max().map(|(_, broker)| broker)
    }

    /// The broker's messages count for this namespace's share of the node.
    pub fn assign(&mut self, broker: BrokerId, namespace: Holder) {
        self.memory.assign(broker, namespace);
        self.disk.assign(broker, namespace);
    }

    pub(super) fn namespace(&self, broker: BrokerId) -> Holder {
        self.memory.holder(broker)
    }

    /// Whether to store a tombstone for the topic. Unknown topics get none if the broker has no room for it.
    pub fn remembers(&self, broker: BrokerId, name: &str, bounds: Bounds) -> bool {
        self.totals_of(broker).records < bounds.records
            && self.check_share(broker, Totals::default(), Totals::of(name, None), Totals::default()).is_ok()
            || self.slot(broker, name).is_some()
    }

    /// The effect that a peer's record would have.
    pub fn effect_of(&self, broker: BrokerId, name: &str, record: &Record) -> CopyEffect {
        if record.message.is_none() {
            return CopyEffect::NONE;
        }
        match self.slot(broker, name).filter(|ours| ours.rank() >= Slot::of(name, record, 0, 0).rank()) {
            Some(ours) => CopyEffect { agrees: !matches!(ours.content, Content::Tombstone { .. }), gained: None },
            None => CopyEffect { agrees: true, gained: Some(record.stamp.time) },
        }
    }

    /// Deletes all records of a broker, and gives them.
    pub(super) fn remove(&mut self, broker: BrokerId) -> Option<Arc<Topics>> {
        self.totals.replace(self.totals_of(broker), Totals::default());
        self.memory.remove(broker);
        self.disk.remove(broker);
        self.cache.remove_broker(broker);
        self.obsolete_anonymous.remove(&broker);
        self.brokers.remove(&broker)
    }

    /// The brokers that have records, from `first` on.
    pub fn brokers(&self, first: BrokerId) -> impl Iterator<Item = BrokerId> {
        self.brokers.range(first..).map(|(broker, _)| *broker)
    }

    /// Size of the table.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Size of a broker's part.
    pub fn totals_of(&self, broker: BrokerId) -> Totals {
        self.brokers.get(&broker).map(|topics| topics.totals).unwrap_or_default()
    }

    /// The latest hybrid time of all records that ever arrived.
    pub fn latest(&self) -> Time {
        self.latest
    }

    fn tree(&self, broker: BrokerId) -> Option<&Tree> {
        self.brokers.get(&broker).map(|topics| &topics.tree)
    }

    fn slot(&self, broker: BrokerId, name: &str) -> Option<Slot> {
        self.tree(broker)?.get(&key(name))
    }
}
