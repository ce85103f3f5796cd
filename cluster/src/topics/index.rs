//! The index from topic filters to their subscribers.

use std::collections::HashMap;

use super::entries::Entries;
use super::hash::Seeded;

/// A map (filter, `K`) -> `V` that finds all entries whose filter matches a topic name.
///
/// It is a trie of levels. A look-up takes one or two steps per level for each branch that matches, however many
/// filters there are, and allocates nothing. Filters (without the `$share` prefix) must have passed
/// [`validate_filter`](super::validate_filter) and topics [`validate_topic`](super::validate_topic), which bound the
/// depth.
#[derive(Debug)]
pub struct Index<K, V> {
    root: Node<K, V>,
    len: usize,
    hasher: Seeded,
}

#[derive(Debug)]
struct Node<K, V> {
    /// Entries of the filter that ends here.
    exact: Entries<K, V>,
    /// Entries of the filter that ends here with `/#`.
    multi: Entries<K, V>,
    /// The child for the level `+`.
    single: Option<Box<Node<K, V>>>,
    /// The other children. They are never iterated while matching, so their order has no effect.
    children: HashMap<Box<str>, Node<K, V>, Seeded>,
}

impl<K: Ord, V> Index<K, V> {
    /// An empty index. `seed` keeps clients from choosing names that collide. It is random, one per process (fixed in
    /// tests).
    pub fn new(seed: u64) -> Self {
        let hasher = Seeded::new(seed);
        Self { root: Node::new(hasher), len: 0, hasher }
    }

    /// Number of (filter, key) entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Whether some filter begins with this level, which is no wildcard.
    pub fn has_first_level(&self, level: &str) -> bool {
        self.root.children.contains_key(level)
    }

    /// Adds or replaces the entry of `key` under `filter`. Gives the old one.
    pub fn insert(&mut self, filter: &str, key: K, value: V) -> Option<V> {
        let hasher = self.hasher;
        let mut node = &mut self.root;
        let (path, multi) = split_multi(filter);
        for level in levels(path) {
            node = match level {
                "+" => node.single.get_or_insert_with(|| Box::new(Node::new(hasher))),
                name => node.children.entry(name.into()).or_insert_with(|| Node::new(hasher)),
            };
        }
        let replaced = node.entries_mut(multi).insert(key, value);
        self.len += usize::from(replaced.is_none());
        replaced
    }

    /// Removes the entry of `key` under `filter`, and gives it.
    pub fn remove(&mut self, filter: &str, key: &K) -> Option<V> {
        let (path, multi) = split_multi(filter);
        let removed = self.root.remove(path, multi, key);
        self.len -= usize::from(removed.is_some());
        removed
    }

    /// The value of `key` under exactly `filter`.
    pub fn get(&self, filter: &str, key: &K) -> Option<&V> {
        let (path, multi) = split_multi(filter);
        let mut node = &self.root;
        for level in levels(path) {
            node = if level == "+" { node.single.as_deref()? } else { node.children.get(level)? };
        }
        if multi { node.multi.get(key) } else { node.exact.get(key) }
    }

    /// Calls `visit` for every entry whose filter matches `topic`. Entries under one filter come in the order of their
    /// keys. A key under several matching filters comes once for each.
    pub fn for_each_match(&self, topic: &str, mut visit: impl FnMut(&K, &V)) {
        // §4.7.2: a leading wildcard does not match a topic that begins with `$`.
        if topic.starts_with('$') {
            let (first, rest) = split_level(topic);
            if let Some(child) = self.root.children.get(first) {
                child.visit(rest, &mut visit);
            }
        } else {
            self.root.visit(Some(topic), &mut visit);
        }
    }

    /// All filters with at least one entry, sorted.
    pub fn filters(&self) -> Vec<String> {
        let mut found = Vec::new();
        self.root.collect(&mut Vec::new(), &mut found);
        found.sort_unstable();
        found
    }
}

impl<K: Ord, V> Node<K, V> {
    fn new(hasher: Seeded) -> Self {
        Self {
            exact: Entries::default(),
            multi: Entries::default(),
            single: None,
            children: HashMap::with_hasher(hasher),
        }
    }

    fn entries_mut(&mut self, multi: bool) -> &mut Entries<K, V> {
        if multi { &mut self.multi } else { &mut self.exact }
    }

    fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.multi.is_empty() && self.single.is_none() && self.children.is_empty()
    }

    fn visit(&self, rest: Option<&str>, visit: &mut impl FnMut(&K, &V)) {
        // `a/#` matches `a` too, so this comes before the check for the end of the name.
        self.multi.for_each(visit);
        let Some(rest) = rest else {
            self.exact.for_each(visit);
            return;
        };
        let (level, rest) = split_level(rest);
        if let Some(child) = self.children.get(level) {
            child.visit(rest, visit);
        }
        if let Some(child) = &self.single {
            child.visit(rest, visit);
        }
    }

    fn remove(&mut self, path: Option<&str>, multi: bool, key: &K) -> Option<V> {
        let Some(path) = path else {
            return self.entries_mut(multi).remove(key);
        };
        let (level, rest) = split_level(path);
        if level == "+" {
            let removed = self.single.as_mut()?.remove(rest, multi, key);
            self.single.take_if(|child| child.is_empty());
            return removed;
        }
        let child = self.children.get_mut(level)?;
        let removed = child.remove(rest, multi, key);
        if child.is_empty() {
            self.children.remove(level);
            // A level that once had a million children does not keep their table for ever.
            if self.children.capacity() > 4 * self.children.len() + 16 {
                self.children.shrink_to_fit();
            }
        }
        removed
    }

    fn collect<'a>(&'a self, path: &mut Vec<&'a str>, found: &mut Vec<String>) {
        if !self.exact.is_empty() {
            found.push(path.join("/"));
        }
        if !self.multi.is_empty() {
            path.push("#");
            found.push(path.join("/"));
            path.pop();
        }
        let single = self.single.iter().map(|child| ("+", &**child));
        for (level, child) in single.chain(self.children.iter().map(|(level, child)| (&**level, child))) {
            path.push(level);
            child.collect(path, found);
            path.pop();
        }
    }
}

/// The first level, and the rest.
fn split_level(path: &str) -> (&str, Option<&str>) {
    match path.split_once('/') {
        Some((level, rest)) => (level, Some(rest)),
        None => (path, None),
    }
}

/// The path without a final level `#`, and whether it had one.
fn split_multi(filter: &str) -> (Option<&str>, bool) {
    match filter.strip_suffix('#') {
        Some("") => (None, true),
        Some(path) => (Some(path.strip_suffix('/').unwrap_or(path)), true),
        None => (Some(filter), false),
    }
}

fn levels(path: Option<&str>) -> impl Iterator<Item = &str> {
    path.into_iter().flat_map(|path| path.split('/'))
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
