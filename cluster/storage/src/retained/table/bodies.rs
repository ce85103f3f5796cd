//! Where the bytes of a message are: in memory until they are written, then in the file, and perhaps in the cache.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::BrokerId;
use rookery_base::limits;

use super::Table;
use crate::retained::Record;
use crate::retained::digest::weight;
use crate::retained::scan::key;
use crate::retained::slot::{Content, Slot};

/// What an unwritten record takes besides its topic and its message, bytes.
const UNWRITTEN_BYTES: usize = 300;

/// A record, with its message if that is in memory.
#[derive(Clone, Debug)]
pub(in crate::retained) struct Stored {
    pub broker: BrokerId,
    pub topic: String,
    pub slot: Slot,
    pub message: Option<Bytes>,
    /// Whether it is to be written as a replacement, which wins over all earlier entries of its topic.
    pub replaces: bool,
}

impl Stored {
    /// `None` if the message is lost, or not in memory.
    pub fn record(&self) -> Option<Record> {
        let (expires, message) = match self.slot.content {
            Content::Message(body) => (body.expires, Some(self.message.clone()?)),
            Content::Tombstone { .. } => (None, None),
            Content::Lost { .. } => return None,
        };
        Some(Record { stamp: self.slot.stamp, expires, message })
    }

    /// The bytes to read from the file of this generation. `None` if nothing is missing.
    pub fn missing(&self, generation: u64) -> Option<std::ops::Range<u64>> {
        let body = self.slot.body().filter(|_| self.message.is_none())?;
        let start = body.offsets[side(generation)];
        Some(start..start + body.len as u64)
    }

    /// Takes the bytes that were read, unless they are damaged.
    pub fn fill(&mut self, bytes: &[u8]) {
        if self.slot.body().is_some_and(|body| body.weight == weight(&self.topic, self.slot.stamp, bytes)) {
            self.message = Some(Bytes::copy_from_slice(bytes));
        }
    }
}

fn side(generation: u64) -> usize {
    (generation % 2) as usize
}

/// Where a message was written.
#[derive(Clone, Copy, Debug)]
pub(in crate::retained) struct Offsets {
    /// In the file.
    pub current: Option<u64>,
    /// In the file that is to replace it.
    pub next: Option<u64>,
}

type Records = BTreeMap<(BrokerId, String), Queued>;

#[derive(Debug)]
struct Queued {
    slot: Slot,
    message: Option<Bytes>,
    /// See [`Stored::replaces`].
    replaces: bool,
}

/// Records that are not on disk yet. They are written in rounds, so a busy topic costs one entry for each round.
#[derive(Debug, Default)]
pub(super) struct Unwritten {
    round: Records,
    next: Records,
    bytes: usize,
}

fn size(topic: &str, slot: &Slot) -> usize {
    UNWRITTEN_BYTES + topic.len() + slot.body().map_or(0, |body| body.len)
}

impl Unwritten {
    pub fn add(&mut self, broker: BrokerId, topic: &str, slot: Slot, message: Option<Bytes>) {
        self.queue(broker, topic, Queued { slot, message, replaces: false });
    }

    pub fn add_replacement(&mut self, broker: BrokerId, topic: &str, slot: Slot, message: Option<Bytes>) {
        self.queue(broker, topic, Queued { slot, message, replaces: true });
    }

    fn queue(&mut self, broker: BrokerId, topic: &str, mut record: Queued) {
        self.bytes += size(topic, &record.slot);
        match self.next.entry((broker, topic.to_owned())) {
            Entry::Vacant(entry) => _ = entry.insert(record),
            Entry::Occupied(mut entry) => {
                record.replaces |= entry.get().replaces;
                self.bytes -= size(topic, &entry.insert(record).slot);
            }
        }
    }

    /// Drops the records that were not published in `epoch`.
    pub fn keep_published(&mut self, epoch: u64) {
        self.round.retain(|_, it| it.slot.epoch == epoch);
        self.next.retain(|_, it| it.slot.epoch == epoch);
        self.bytes = self.round.iter().chain(&self.next).map(|((_, topic), it)| size(topic, &it.slot)).sum();
    }
}

impl Table {
    pub(super) fn stored(&self, broker: BrokerId, topic: String, slot: Slot) -> Stored {
        let name = (broker, topic);
        let unwritten = self.unwritten.next.get(&name).or_else(|| self.unwritten.round.get(&name));
        let message = match unwritten.filter(|queued| queued.slot.rank() == slot.rank()) {
            Some(queued) => queued.message.clone(),
            None => self.cache.get(broker, &slot).cloned(),
        };
        Stored { broker, topic: name.1, slot, message, replaces: false }
    }

    pub(in crate::retained) fn get(&self, broker: BrokerId, topic: &str) -> Option<Stored> {
        Some(self.stored(broker, topic.to_owned(), self.slot(broker, topic)?))
    }

    /// Bytes of memory that wait for the disk.
    pub(in crate::retained) fn backlog(&self) -> usize {
        self.unwritten.bytes
    }

    /// Drops a broker's records from the next round.
    pub(in crate::retained) fn forget_unwritten(&mut self, broker: BrokerId) {
        let Unwritten { next, bytes, .. } = &mut self.unwritten;
        next.retain(|(of, topic), queued| {
            if *of == broker {
                *bytes -= size(topic, &queued.slot);
            }
            *of != broker
        });
    }

    /// Begins a round with all unwritten records.
    pub(in crate::retained) fn begin_round(&mut self) {
        self.unwritten.round.append(&mut self.unwritten.next);
    }

    /// The first records of the round, with about `most` bytes, and whether they are its last.
    pub(in crate::retained) fn batch(&self, most: usize) -> (Vec<Stored>, bool) {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for ((broker, topic), Queued { slot, message, replaces }) in &self.unwritten.round {
            if bytes >= most {
                return (batch, false);
            }
            bytes += size(topic, slot);
            batch.push(Stored {
                broker: *broker,
                topic: topic.clone(),
                slot: *slot,
                message: message.clone(),
                replaces: *replaces,
            });
        }
        (batch, true)
    }

    /// A record of the round is on disk.
    pub(in crate::retained) fn written(&mut self, record: &Stored, offsets: Offsets) {
        if self.place(record, offsets) {
            self.cache(record);
        } else {
            // It was replaced on its way to the disk.
            self.count_obsolete(record.broker, &record.topic, record.slot);
        }
        let old = self.unwritten.round.remove(&(record.broker, record.topic.clone()));
        self.unwritten.bytes -= old.map_or(0, |old| size(&record.topic, &old.slot));
    }

    /// Notes where a message is. False if it is not the topic's current record.
    pub(in crate::retained) fn place(&mut self, record: &Stored, offsets: Offsets) -> bool {
        let Some(topics) = self.brokers.get_mut(&record.broker) else { return false };
        let side = side(self.generation);
        let [old, new] = Arc::make_mut(topics).tree.update(&key(&record.topic), |slot| {
            let mut slot = slot?;
            if slot.rank() == record.slot.rank()
                && let Content::Message(body) = &mut slot.content
            {
                body.offsets[side] = offsets.current.unwrap_or(body.offsets[side]);
                body.offsets[1 - side] = offsets.next.unwrap_or(0);
            }
            Some(slot)
        });
        old != new
    }

    /// Forgets a topic's record, before its replacement is replayed.
    pub(in crate::retained) fn forget(&mut self, broker: BrokerId, topic: &str) {
        self.update(broker, topic, |_| None);
    }

    /// Stores a record of the file, whose message is at `offset`.
    pub(in crate::retained) fn replay(
        &mut self,
        now: Moment,
        broker: BrokerId,
        topic: String,
        record: Record,
        offset: u64,
    ) {
        self.latest = self.latest.max(record.stamp.time);
        let mut slot = Slot::of(&topic, &record, 0, self.arrivals.stamp(now));
        if let Content::Message(body) = &mut slot.content {
            body.offsets[side(self.generation)] = offset;
        }
        // An equal record wins, too: a snapshot lacks the offsets of the round with which it began.
        if self.update(broker, &topic, |old| old.filter(|old| old.rank() > slot.rank()).or(Some(slot))) {
            self.cache(&Stored { broker, topic, slot, message: record.message, replaces: false });
        }
    }

    pub(in crate::retained) fn cache(&mut self, record: &Stored) {
        if let Some(message) = &record.message {
            self.cache.add(record.broker, &record.slot, message.clone());
        }
    }

    /// The message is damaged in the current file. It leaves the sums, so that the next comparison brings a copy. False
    /// if it was replaced meanwhile.
    pub(in crate::retained) fn lose(&mut self, now: Moment, cluster: UnixMillis, record: &Stored) -> bool {
        let missing = record.missing(self.generation);
        let until = UnixMillis(cluster.0.saturating_add(limits::RETAINED_REPAIR_WAIT.as_millis() as u64));
        let lost = Slot { content: Content::Lost { arrived: self.arrivals.stamp(now), until }, ..record.slot };
        self.get(record.broker, &record.topic).is_some_and(|current| current.missing(self.generation) == missing)
            && self.update(record.broker, &record.topic, |_| Some(lost))
    }

    pub(super) fn is_in_file(&self, slot: Slot) -> bool {
        slot.body().is_some_and(|body| body.offsets[side(self.generation)] != 0)
    }

    pub(in crate::retained) fn generation(&self) -> u64 {
        self.generation
    }

    /// The next file has replaced the current one.
    pub(in crate::retained) fn next_generation(&mut self) {
        self.generation += 1;
        self.obsolete_anonymous.clear();
    }
}
