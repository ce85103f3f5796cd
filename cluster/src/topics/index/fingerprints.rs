//! An index that keeps a hash of each filter instead of its text.

use std::hash::BuildHasher;

use hashbrown::HashTable;

use super::shapes::{extended, hash_of};
use crate::topics::Seeded;

/// A set of (filter, `K`) for the usual filters of a fleet, such as `cmd/DEVICE` and `cmd/DEVICE/#`: see
/// [`Fingerprints::takes`]. An entry has 16 bytes if `K` has two.
///
/// A look-up never misses a filter. It compares 64 bits of the hash, so a collision could give a false match. Adding
/// and removing compare 96 bits. Clients cannot cause collisions on purpose, because the seed is secret.
#[derive(Debug)]
pub struct Fingerprints<K> {
    entries: HashTable<Entry<K>>,
    /// How many entries have each [`Shape::ending`], by [`Shape::names`].
    shapes: Vec<[usize; 3]>,
    hasher: Seeded,
    checker: Seeded,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry<K> {
    hash: u64,
    /// More bits, of another hash.
    check: u32,
    shape: Shape,
    key: K,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shape {
    /// The levels before the wildcard, or all.
    names: u8,
    ending: Ending,
}

/// The last level of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    Name,
    Single,
    Multi,
}

impl Shape {
    fn of(filter: &str) -> Option<Self> {
        let (before, last) = filter.rsplit_once('/').unwrap_or(("", filter));
        if filter.starts_with('$') || before.contains('+') {
            return None;
        }
        let ending = match last {
            "+" => Ending::Single,
            "#" => Ending::Multi,
            _ => Ending::Name,
        };
        let names = filter.matches('/').count() + usize::from(ending == Ending::Name);
        Some(Self { names: names.try_into().ok()?, ending })
    }
}

impl<K: Copy + Eq> Fingerprints<K> {
    /// An empty set. See [`Index::new`](super::Index::new) for `seed`.
    pub fn new(seed: u64) -> Self {
        Self { entries: HashTable::new(), shapes: Vec::new(), hasher: Seeded::new(seed), checker: Seeded::new(!seed) }
    }

    /// Whether a valid filter can be kept here: it does not begin with `$`, and only its last level may be a wildcard.
    pub fn takes(&self, filter: &str) -> bool {
        Shape::of(filter).is_some()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Adds an entry. Ignores duplicates, and filters that [`Fingerprints::takes`] rejects.
    pub fn insert(&mut self, filter: &str, key: K) {
        let Some(entry) = self.entry(filter, key) else { return };
        self.entries.entry(entry.hash, |known| *known == entry, |known| known.hash).or_insert_with(|| {
            let names = usize::from(entry.shape.names);
            self.shapes.resize(self.shapes.len().max(names + 1), [0; 3]);
            self.shapes[names][entry.shape.ending as usize] += 1;
            entry
        });
    }

    /// Removes an entry, if it is there.
    pub fn remove(&mut self, filter: &str, key: K) {
        let Some(entry) = (!self.is_empty()).then(|| self.entry(filter, key)).flatten() else { return };
        if let Ok(found) = self.entries.find_entry(entry.hash, |known| *known == entry) {
            found.remove();
            self.shapes[usize::from(entry.shape.names)][entry.shape.ending as usize] -= 1;
            self.shrink();
        }
    }

    /// Removes all entries of `key`.
    pub fn clear(&mut self, key: K) {
        for Entry { shape, .. } in self.entries.extract_if(|entry| entry.key == key) {
            self.shapes[usize::from(shape.names)][shape.ending as usize] -= 1;
        }
        self.shrink();
    }

    /// Calls `visit` for every entry whose filter matches `topic`.
    pub fn for_each_match(&self, topic: &str, mut visit: impl FnMut(K)) {
        // §4.7.2: only filters that begin with `$` match such a topic.
        if topic.starts_with('$') {
            return;
        }
        let mut probe = |hash| self.entries.iter_hash(hash).filter(|it| it.hash == hash).for_each(|it| visit(it.key));
        let (mut hash, mut levels) = (0, topic.split('/').peekable());
        for &[name, single, multi] in &self.shapes {
            if multi > 0 {
                probe(extended(self.hasher, hash, "#"));
            }
            let Some(level) = levels.next() else {
                if name > 0 {
                    probe(hash);
                }
                return;
            };
            if single > 0 && levels.peek().is_none() {
                probe(extended(self.hasher, hash, "+"));
            }
            hash = extended(self.hasher, hash, level);
        }
    }

    fn entry(&self, filter: &str, key: K) -> Option<Entry<K>> {
        let shape = Shape::of(filter)?;
        Some(Entry { hash: hash_of(self.hasher, filter), check: self.checker.hash_one(filter) as u32, shape, key })
    }

    fn shrink(&mut self) {
        while self.shapes.last() == Some(&[0; 3]) {
            self.shapes.pop();
        }
        if self.entries.capacity() > 4 * self.entries.len() + 16 {
            self.entries.shrink_to_fit(|entry| entry.hash);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::topics::{matches, validate_filter};

    fn path(levels: &'static [&'static str]) -> impl Strategy<Value = String> {
        proptest::collection::vec(select(levels), 1..4).prop_map(|levels| levels.join("/"))
    }

    #[test]
    fn the_filters_of_a_fleet_take_16_bytes_each() {
        let set = Fingerprints::<u16>::new(1);
        assert!(["cmd/d", "cmd/d/+", "cmd/d/#", "#", "+", "a/$b"].iter().all(|filter| set.takes(filter)));
        assert!(!["cmd/+/d", "+/#", "$SYS/a", "$share/g/a"].iter().any(|filter| set.takes(filter)));
        assert_eq!(size_of::<Entry<u16>>(), 16);
    }

    proptest! {
        #[test]
        fn p08_finds_what_the_filters_match(
            steps in proptest::collection::vec((0..8, path(&["", "a", "b", "$a", "+", "#"]), 0u16..3), 0..60),
            topics in proptest::collection::vec(path(&["", "a", "b", "$a"]), 8),
        ) {
            let (mut set, mut model) = (Fingerprints::new(7), BTreeSet::new());
            for (action, filter, key) in steps {
                if validate_filter(&filter).is_err() || !set.takes(&filter) {
                    continue;
                }
                match action {
                    0 => {
                        set.clear(key);
                        model.retain(|(_, of)| *of != key);
                    }
                    1 | 2 => {
                        set.remove(&filter, key);
                        model.remove(&(filter, key));
                    }
                    _ => {
                        set.insert(&filter, key);
                        model.insert((filter, key));
                    }
                }
                for topic in &topics {
                    let mut found = Vec::new();
                    set.for_each_match(topic, |key| found.push(key));
                    let mut wanted: Vec<u16> = model.iter().filter(|it| matches(&it.0, topic)).map(|it| it.1).collect();
                    found.sort_unstable();
                    wanted.sort_unstable();
                    prop_assert_eq!(found, wanted, "{}", topic);
                }
            }
            model.iter().for_each(|(filter, key)| set.remove(filter, *key));
            prop_assert!(set.is_empty() && set.shapes.is_empty());
        }
    }
}
