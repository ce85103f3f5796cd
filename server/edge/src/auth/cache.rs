//! A bounded cache, for tokens, external logins and passwords that were checked before.
//!
//! Its keys are hashes of credentials. So a look-up takes the same time however close a guess is to a real credential.

use std::collections::HashMap;
use std::hash::Hash;

/// Approximate size of a cached token or login without its strings, in bytes.
pub(super) const OVERHEAD: usize = 256;

/// A value in a [`Cache`], and the bounds of that cache.
pub(crate) trait Entry: Clone {
    /// Maximum number of entries in each of the two generations.
    const GENERATION: usize = 16_384;
    /// Maximum size of each of the two generations, in bytes. With usual claims, the number is reached first.
    const GENERATION_BYTES: usize = 8 << 20;

    /// Its approximate size in memory.
    fn bytes(&self) -> usize;
}

/// Two generations of entries. When the young generation is full, it replaces the old one.
#[derive(Debug)]
pub(crate) struct Cache<K, V> {
    young: HashMap<K, V>,
    young_bytes: usize,
    old: HashMap<K, V>,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self { young: HashMap::new(), young_bytes: 0, old: HashMap::new() }
    }
}

impl<K: Eq + Hash, V: Entry> Cache<K, V> {
    /// Looks an entry up without evicting any other.
    pub(super) fn peek(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    /// Looks an entry up and moves it to the young generation, so that entries in use stay.
    pub(crate) fn get(&mut self, key: &K) -> Option<V> {
        if let Some(value) = self.young.get(key) {
            return Some(value.clone());
        }
        let (key, value) = self.old.remove_entry(key)?;
        self.insert(key, value.clone());
        Some(value)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        let bytes = value.bytes();
        if self.young.len() >= V::GENERATION || self.young_bytes + bytes > V::GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += bytes;
        if let Some(replaced) = self.young.insert(key, value) {
            self.young_bytes -= replaced.bytes();
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.young.len() + self.old.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Entry for &str {
        const GENERATION_BYTES: usize = 6;

        fn bytes(&self) -> usize {
            self.len()
        }
    }

    #[test]
    fn a_replaced_entry_counts_once_and_hides_its_older_value() {
        let mut cache = Cache::default();
        cache.insert(1, "one");
        cache.insert(2, "two");
        for _ in 0..10 {
            cache.insert(1, "new");
        }
        assert_eq!(cache.peek(&1), Some(&"new"));
        assert_eq!(cache.peek(&2), Some(&"two"));
    }
}
