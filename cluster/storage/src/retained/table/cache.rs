//! Copies of messages that are on disk. When the cache is full, the broker that holds the most gives way.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use rookery_base::ids::BrokerId;

use crate::retained::Time;
use crate::retained::slot::Slot;

/// What an entry takes besides its message, bytes.
const ENTRY_BYTES: usize = 160;

/// The weight and the time of a message.
type Key = (u64, Time);

#[derive(Debug)]
pub(super) struct Cache {
    most: usize,
    bytes: usize,
    brokers: BTreeMap<BrokerId, Held>,
    by_size: BTreeSet<(usize, BrokerId)>,
}

#[derive(Debug, Default)]
struct Held {
    bytes: usize,
    messages: BTreeMap<Key, Bytes>,
}

fn key(slot: &Slot) -> Option<Key> {
    Some((slot.body()?.weight, slot.stamp.time))
}

fn size(message: &Bytes) -> usize {
    ENTRY_BYTES + message.len()
}

impl Cache {
    pub fn new(most: usize) -> Self {
        Self { most, bytes: 0, brokers: BTreeMap::new(), by_size: BTreeSet::new() }
    }

    pub fn get(&self, broker: BrokerId, slot: &Slot) -> Option<&Bytes> {
        self.brokers.get(&broker)?.messages.get(&key(slot)?)
    }

    pub fn add(&mut self, broker: BrokerId, slot: &Slot, message: Bytes) {
        let Some(key) = key(slot).filter(|_| size(&message) <= self.most) else { return };
        while self.bytes + size(&message) > self.most
            && let Some((largest, victim)) = self.victim(key)
        {
            self.set(largest, victim, None);
        }
        self.set(broker, key, Some(message));
    }

    /// Keys are hashes, so the one after `near` is a random choice. That needs no bookkeeping by readers.
    fn victim(&self, near: Key) -> Option<(BrokerId, Key)> {
        let (_, largest) = self.by_size.last()?;
        let messages = &self.brokers.get(largest)?.messages;
        Some((*largest, *messages.range(near..).chain(messages).next()?.0))
    }

    pub fn remove(&mut self, broker: BrokerId, slot: &Slot) {
        if let Some(key) = key(slot).filter(|_| self.get(broker, slot).is_some()) {
            self.set(broker, key, None);
        }
    }

    pub fn remove_broker(&mut self, broker: BrokerId) {
        if let Some(held) = self.brokers.remove(&broker) {
            self.by_size.remove(&(held.bytes, broker));
            self.bytes -= held.bytes;
        }
    }

    fn set(&mut self, broker: BrokerId, key: Key, message: Option<Bytes>) {
        let held = self.brokers.entry(broker).or_default();
        let (more, old) = match message {
            Some(message) => (size(&message), held.messages.insert(key, message)),
            None => (0, held.messages.remove(&key)),
        };
        let less = old.as_ref().map_or(0, size);
        self.by_size.remove(&(held.bytes, broker));
        (held.bytes, self.bytes) = (held.bytes + more - less, self.bytes + more - less);
        if held.bytes == 0 {
            self.brokers.remove(&broker);
        } else {
            self.by_size.insert((held.bytes, broker));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retained::tests::{put, stamp};

    #[test]
    fn a_busy_broker_fills_the_cache_but_does_not_push_out_a_small_one() {
        let mut cache = Cache::new(20 * (ENTRY_BYTES + 1));
        let slot = |n| Slot::of("t", &put(stamp(n, 1), "x"), 0, 0);
        for (broker, messages) in [(1, 0..100), (2, 0..5), (1, 100..500)] {
            messages.for_each(|n| cache.add(BrokerId(broker), &slot(n), "x".into()));
        }
        let held = |broker| (0..500).filter(|n| cache.get(BrokerId(broker), &slot(*n)).is_some()).count();
        assert_eq!((held(1), held(2)), (15, 5));
    }
}
