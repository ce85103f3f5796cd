//! PURE. Collections that stay empty for most clients.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Deref;

use rookery_base::shrink::Shrink;

/// A collection that takes 8 bytes until something is added to it.
#[derive(Debug, Default)]
pub struct Rare<T>(Option<Box<T>>);

/// A collection that can be read without having been allocated.
pub trait Empty: Default + 'static {
    /// The empty one.
    const EMPTY: &'static Self;
}

impl<T: Empty> Rare<T> {
    /// The default, for constants.
    pub const NONE: Self = Self(None);

    /// The collection, to add something. Allocates it if needed.
    pub fn made(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }

    /// The collection, to change or remove something. `None` if nothing was added yet.
    pub fn existing(&mut self) -> Option<&mut T> {
        self.0.as_deref_mut()
    }

    /// Frees it if `is_unused` says so.
    pub fn free_if(&mut self, is_unused: impl FnOnce(&T) -> bool) {
        self.0.take_if(|all| is_unused(all));
    }

    /// Takes the collection out, and frees its memory here.
    pub fn take(&mut self) -> T {
        self.0.take().map_or_else(T::default, |all| *all)
    }
}

impl<T: Ord + 'static> Rare<BTreeSet<T>> {
    /// Removes `item`. Returns whether it was there.
    pub fn remove(&mut self, item: &T) -> bool {
        self.existing().is_some_and(|set| set.remove(item))
    }
}

impl<T: Shrink> Shrink for Rare<T>
where
    for<'a> &'a T: IntoIterator,
{
    fn shrink(&mut self) {
        self.0.take_if(|all| (&**all).into_iter().next().is_none());
        self.0.iter_mut().for_each(|all| all.shrink());
    }
}

impl<T: Empty> Deref for Rare<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.0.as_deref().unwrap_or(T::EMPTY)
    }
}

impl<T: Empty + Extend<Item>, Item> FromIterator<Item> for Rare<T> {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Self {
        let mut all = Self::default();
        items.into_iter().for_each(|item| all.made().extend([item]));
        all
    }
}

impl<T: 'static> Empty for Vec<T> {
    const EMPTY: &'static Self = &Self::new();
}

impl<T: 'static> Empty for VecDeque<T> {
    const EMPTY: &'static Self = &Self::new();
}

impl<T: 'static> Empty for BTreeSet<T> {
    const EMPTY: &'static Self = &Self::new();
}

impl<K: 'static, V: 'static> Empty for BTreeMap<K, V> {
    const EMPTY: &'static Self = &Self::new();
}
