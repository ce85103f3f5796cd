//! A sorted set of hashes with tags, in 10 bytes each. A clone shares its memory, and a change copies only one chunk.

use std::sync::Arc;

use imbl::OrdMap;

/// A chunk with more entries is split.
const MOST: usize = 256;
/// A chunk with fewer entries joins the one before it.
const FEWEST: usize = 96;

/// A hash of 72 bits. The entries of a chunk have the same first part, so they do not store it.
pub(super) type Hash = (u8, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(C, packed(2))]
struct Entry {
    hash: u64,
    tag: u16,
}

/// Each chunk has the entries from its key up to the next key. None is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Chunks(OrdMap<Hash, Arc<[Entry]>>);

impl Chunks {
    /// The tags of a hash.
    pub(super) fn tags(&self, hash: Hash) -> impl Iterator<Item = u16> {
        let (_, chunk) = self.chunk_of(hash);
        let from = &chunk[chunk.partition_point(|it| it.hash < hash.1)..];
        from.iter().take_while(move |it| it.hash == hash.1).map(|it| it.tag)
    }

    /// Returns whether the entry is new.
    pub(super) fn insert(&mut self, hash: Hash, tag: u16) -> bool {
        let ((start, chunk), entry) = (self.chunk_of(hash), Entry { hash: hash.1, tag });
        let Err(at) = chunk.binary_search(&entry) else { return false };
        self.put(start, &[&chunk[..at], &[entry], &chunk[at..]].concat());
        true
    }

    /// Returns whether the entry was there.
    pub(super) fn remove(&mut self, hash: Hash, tag: u16) -> bool {
        let (start, chunk) = self.chunk_of(hash);
        let Ok(at) = chunk.binary_search(&Entry { hash: hash.1, tag }) else { return false };
        self.put(start, &[&chunk[..at], &chunk[at + 1..]].concat());
        true
    }

    /// Removes all entries with one of these tags. Reads the whole set.
    pub(super) fn clear(&mut self, tags: &[u16]) {
        for (start, chunk) in self.0.clone() {
            let left = Vec::from_iter(chunk.iter().copied().filter(|it| !tags.contains(&{ it.tag })));
            if left.len() < chunk.len() {
                self.put(start, &left);
            }
        }
    }

    /// The key and the entries of the chunk in which `hash` belongs. It may not exist yet.
    fn chunk_of(&self, hash: Hash) -> (Hash, &[Entry]) {
        let found = self.0.get_prev(&hash).filter(|(start, _)| start.0 == hash.0);
        found.map_or(((hash.0, 0), &[]), |(start, chunk)| (*start, chunk))
    }

    fn put(&mut self, start: Hash, entries: &[Entry]) {
        if entries.len() < FEWEST && start.1 > 0 {
            self.0.remove(&start);
            let (start, before) = self.chunk_of(start);
            return self.store(start, &[before, entries].concat());
        }
        self.store(start, entries);
    }

    fn store(&mut self, start: Hash, entries: &[Entry]) {
        // The entries of one hash stay together.
        let middle = (entries.len() > MOST).then(|| entries[entries.len() / 2].hash);
        match middle.map(|middle| entries.split_at(entries.partition_point(|it| it.hash < middle))) {
            Some((low @ [_, ..], high)) => self.0.extend([(start, low), ((start.0, high[0].hash), high)]),
            _ if entries.is_empty() => _ = self.0.remove(&start),
            _ => _ = self.0.insert(start, entries.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::topics::mix;

    #[test]
    fn splits_and_joins_lose_nothing_and_leave_clones_alone() {
        let (mut set, mut model) = (Chunks::default(), BTreeSet::new());
        let agree = |set: &Chunks, model: &BTreeSet<(Hash, u16)>| {
            let hashes = (0..2).flat_map(|first| (0..800).map(move |rest| (first, rest)));
            assert!(hashes.flat_map(|hash| set.tags(hash).map(move |tag| (hash, tag))).eq(model.iter().copied()));
        };
        for (round, adds_of_8) in (0..).zip([8, 7, 4, 1, 0, 7, 0]) {
            let before = (set.clone(), model.clone());
            for random in (0..6000).map(|step| mix(round << 32 | step)) {
                // One hash has more tags than a chunk has entries.
                let (rest, tags) = if random >> 61 == 0 { (400, 600) } else { (random % 800, 3) };
                let (hash, tag) = (((random >> 16) as u8 % 2, rest), (random >> 24) as u16 % tags);
                match (random >> 48) % 8 < adds_of_8 {
                    true => assert_eq!(set.insert(hash, tag), model.insert((hash, tag))),
                    false => assert_eq!(set.remove(hash, tag), model.remove(&(hash, tag))),
                }
            }
            set.clear(&[round as u16]);
            model.retain(|(_, tag)| *tag != round as u16);
            agree(&set, &model);
            agree(&before.0, &before.1);
        }
        set.clear(&Vec::from_iter(0..600));
        assert!(set.0.is_empty());
    }
}
