//! The entries under one filter of an index.

use std::collections::BTreeMap;

/// A sorted map that allocates nothing for a single entry. Most filters have one subscriber, and a B-tree would take
/// the memory of eleven for it.
#[derive(Debug)]
pub(super) enum Entries<K, V> {
    One(K, V),
    /// Any other number, also none.
    Many(BTreeMap<K, V>),
}

impl<K, V> Default for Entries<K, V> {
    fn default() -> Self {
        Self::Many(BTreeMap::new())
    }
}

impl<K: Ord, V> Entries<K, V> {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Many(all) if all.is_empty())
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        match self {
            Self::One(only, value) => (only == key).then_some(value),
            Self::Many(all) => all.get(key),
        }
    }

    /// Returns the value that `key` had before.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (entries, replaced) = match std::mem::take(self) {
            Self::One(only, old) if only == key => (Self::One(key, value), Some(old)),
            Self::Many(all) if all.is_empty() => (Self::One(key, value), None),
            others => {
                let mut all = others.into_map();
                let replaced = all.insert(key, value);
                (Self::Many(all), replaced)
            }
        };
        *self = entries;
        replaced
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (entries, removed) = match std::mem::take(self) {
            Self::One(only, value) if only == *key => (Self::default(), Some(value)),
            other @ Self::One(..) => (other, None),
            Self::Many(mut all) => {
                let removed = all.remove(key);
                let last = if all.len() == 1 { all.pop_first() } else { None };
                (last.map_or(Self::Many(all), |(key, value)| Self::One(key, value)), removed)
            }
        };
        *self = entries;
        removed
    }

    /// In the order of the keys.
    #[inline]
    pub(super) fn for_each(&self, visit: &mut impl FnMut(&K, &V)) {
        match self {
            Self::One(key, value) => visit(key, value),
            Self::Many(all) => all.iter().for_each(|(key, value)| visit(key, value)),
        }
    }

    fn into_map(self) -> BTreeMap<K, V> {
        match self {
            Self::One(key, value) => {
                let mut all = BTreeMap::new();
                all.insert(key, value);
                all
            }
            Self::Many(all) => all,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_map_and_keeps_a_single_entry_inline(
            steps in proptest::collection::vec((0u8..4, any::<Option<u8>>()), 0..40),
        ) {
            let (mut entries, mut map) = (Entries::default(), BTreeMap::new());
            for (key, value) in steps {
                match value {
                    Some(value) => prop_assert_eq!(entries.insert(key, value), map.insert(key, value)),
                    None => prop_assert_eq!(entries.remove(&key), map.remove(&key)),
                }
                let mut all = Vec::new();
                entries.for_each(&mut |key, value| all.push((*key, *value)));
                prop_assert_eq!(all, Vec::from_iter(map.clone()));
                prop_assert!((0..4).all(|key| entries.get(&key) == map.get(&key)));
                prop_assert_eq!((entries.is_empty(), matches!(entries, Entries::One(..))), (map.is_empty(), map.len() == 1));
            }
        }
    }
}
