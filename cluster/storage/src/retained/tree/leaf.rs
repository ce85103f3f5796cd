//! A leaf of the tree: sorted keys and their slots, packed into one allocation.

use crate::retained::slot::{Slot, put_numbers, take_number};

/// The keys and encoded slots of a leaf. Each of the two follows its length.
pub(super) struct Entries<'a>(pub &'a [u8]);

impl<'a> Iterator for Entries<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        Some((self.field()?, self.field()?))
    }
}

impl<'a> Entries<'a> {
    /// The entries from `key` on.
    pub fn from(leaf: &'a [u8], key: &[u8]) -> Self {
        let mut entries = Self(leaf);
        loop {
            let rest = entries.0;
            if entries.next().is_none_or(|(found, _)| found >= key) {
                return Self(rest);
            }
        }
    }

    fn field(&mut self) -> Option<&'a [u8]> {
        let len = take_number(&mut self.0)? as usize;
        let (field, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(field)
    }

    pub fn slots(self) -> impl Iterator<Item = Slot> {
        self.filter_map(|(_, slot)| Slot::parse(slot))
    }

    pub fn parsed(self) -> impl Iterator<Item = (&'a str, Slot)> {
        self.filter_map(|(key, slot)| Some((str::from_utf8(key).ok()?, Slot::parse(slot)?)))
    }
}

/// Replaces the slot of `key` by the result of `change`. Gives the old slot and the new one.
pub(super) fn update(
    leaf: &mut Vec<u8>,
    key: &[u8],
    change: impl FnOnce(Option<Slot>) -> Option<Slot>,
) -> [Option<Slot>; 2] {
    let mut entries = Entries::from(leaf, key);
    let start = leaf.len() - entries.0.len();
    let old = entries.next().filter(|(found, _)| *found == key).and_then(|(_, slot)| Slot::parse(slot));
    let end = if old.is_some() { leaf.len() - entries.0.len() } else { start };
    let new = change(old);
    if new != old {
        let entry = new.map(|slot| entry(key, &slot)).unwrap_or_default();
        if entry.len() == end - start {
            leaf[start..end].copy_from_slice(&entry);
        } else {
            // A vector that grows by itself would leave up to half of its memory unused.
            *leaf = [&leaf[..start], &entry, &leaf[end..]].concat();
        }
    }
    [old, new]
}

fn entry(key: &[u8], slot: &Slot) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + 64);
    put_numbers(&mut out, &[key.len() as u64]);
    out.extend_from_slice(key);
    out.push(0);
    let start = out.len();
    slot.put(&mut out);
    out[start - 1] = (out.len() - start) as u8;
    out
}
