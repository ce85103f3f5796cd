//! The index from topic filters to their subscribers.

mod chunks;
mod fingerprints;
mod shapes;

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashTable;

pub use self::fingerprints::{Fingerprints, FingerprintsMut, has_fingerprint};
use self::shapes::{Pattern, STEP_BYTES, Shapes, hash_of};
use super::hash::Seeded;
use crate::small_map::SmallMap;

/// A map (filter, `K`) -> `V` that finds all entries whose filter matches a topic name.
///
/// All filters are in one hash table, which shares their text with the caller. Beside it, the index knows their
/// *shapes*: which levels are wildcards. A million filters `cmd/DEVICE/+` have one shape. For a given topic, each shape
/// has only one filter that can match, so a look-up asks the table once for each shape that fits the topic's number of
/// levels. It allocates nothing.
///
/// Filters (without the `$share` prefix) must have passed [`validate_filter`](super::validate_filter), which bounds
/// their depth.
#[derive(Debug)]
pub struct Index<K, V> {
    filters: HashTable<Filter<K, V>>,
    shapes: Shapes,
    /// How many filters begin with each level that begins with `$`.
    reserved: BTreeMap<Box<str>, usize>,
    len: usize,
    hasher: Seeded,
}

#[derive(Debug)]
struct Filter<K, V> {
    text: Arc<str>,
    /// Never empty.
    entries: SmallMap<K, V>,
}

impl<K: Ord, V> Index<K, V> {
    /// An empty index. `seed` keeps clients from choosing names that collide. It is random, one per process (fixed in
    /// tests).
    pub fn new(seed: u64) -> Self {
        let (filters, shapes, reserved) = Default::default();
        Self { filters, shapes, reserved, len: 0, hasher: Seeded::new(seed) }
    }

    /// Number of (filter, key) entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether some filter begins with this level, which begins with `$`.
    pub fn has_first_level(&self, level: &str) -> bool {
        self.reserved.contains_key(level)
    }

    /// Whether look-ups stay short with `filter`: the index has its shape, or has room for it. [`Index::insert`] takes
    /// other filters too, because other workers and nodes have accepted them.
    pub fn takes_shape(&self, filter: &str) -> bool {
        self.shapes.takes(filter)
    }

    /// Adds or replaces the entry of `key` under `filter`. Gives the old one.
    pub fn insert(&mut self, filter: Arc<str>, key: K, value: V) -> Option<V> {
        let hasher = self.hasher;
        let found =
            self.filters.entry(hash_of(hasher, &filter), |it| it.text == filter, |it| hash_of(hasher, &it.text));
        let mut found = found.or_insert_with(|| {
            self.shapes.add(hasher, &filter);
            if let Some(first) = reserved_level(&filter) {
                *self.reserved.entry(first.into()).or_default() += 1;
            }
            Filter { text: filter, entries: SmallMap::default() }
        });
        let replaced = found.get_mut().entries.insert(key, value);
        self.len += usize::from(replaced.is_none());
        replaced
    }

    /// Removes the entry of `key` under `filter`, and gives it.
    pub fn remove(&mut self, filter: &str, key: &K) -> Option<V> {
        let mut found = self.filters.find_entry(hash_of(self.hasher, filter), |it| *it.text == *filter).ok()?;
        let (_, removed) = found.get_mut().entries.remove(key)?;
        self.len -= 1;
        if found.get().entries.is_empty() {
            found.remove();
            self.forget(filter);
        }
        Some(removed)
    }

    /// The last entry of `filter` was removed.
    fn forget(&mut self, filter: &str) {
        self.shapes.remove(self.hasher, filter);
        if let Some(first) = reserved_level(filter)
            && let Some(count) = self.reserved.get_mut(first)
        {
            *count -= 1;
            if *count == 0 {
                self.reserved.remove(first);
            }
        }
        // An index that once had a million filters does not keep their table for ever.
        if self.filters.capacity() > 4 * self.filters.len() + 16 {
            let hasher = self.hasher;
            self.filters.shrink_to_fit(|it| hash_of(hasher, &it.text));
        }
    }

    /// The value of `key` under exactly `filter`.
    pub fn get(&self, filter: &str, key: &K) -> Option<&V> {
        self.filters.find(hash_of(self.hasher, filter), |it| *it.text == *filter)?.entries.get(key)
    }

    /// The first key under exactly `filter` that comes after `after`, or the first of all.
    pub fn key_after(&self, filter: &str, after: Option<&K>) -> Option<&K> {
        let found = self.filters.find(hash_of(self.hasher, filter), |it| *it.text == *filter)?;
        found.entries.after(after).next().map(|(key, _)| key)
    }

    /// Calls `visit` for every entry whose filter matches `topic`. Entries under one filter come in the order of their
    /// keys. A key under several matching filters comes once for each.
    ///
    /// Returns the work of finding the filters, in steps of about one hash and one probe of a table.
    pub fn for_each_match(&self, topic: &str, mut visit: impl FnMut(&K, &V)) -> usize {
        let mut compared = 0;
        let walked = self.shapes.for_each(self.hasher, topic, &mut |hash, pattern: Pattern| {
            if let Some(filter) = self.filters.find(hash, |it| pattern.is(&it.text, topic)) {
                compared += 1 + (topic.len() + filter.text.len()) / STEP_BYTES;
                filter.entries.iter().for_each(|(key, value)| visit(key, value));
            }
        });
        walked + compared
    }
}

/// The first level of a filter, if it begins with `$`.
fn reserved_level(filter: &str) -> Option<&str> {
    filter.starts_with('$').then(|| filter.split('/').next()).flatten()
}

#[cfg(test)]
mod tests;
