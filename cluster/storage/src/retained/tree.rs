//! The index of one broker: a B+ tree from sort keys to slots.
//!
//! Each subtree has a [`Summary`]. So the sum of any range, and the records that are due, are found without a walk over
//! everything. A clone shares its nodes with the original until one of the two changes them.

mod leaf;

use std::sync::Arc;

use self::leaf::Entries;
use super::slot::{Content, Slot};

/// A leaf is split when it has more bytes than this, and more than [`LEAF_RECORDS`].
const LEAF_BYTES: usize = 2560;
const LEAF_RECORDS: usize = 16;
/// Most children of an inner node.
const CHILDREN: usize = 32;

/// Totals and extremes of some records. A time is `u64::MAX` if no record has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    pub records: usize,
    /// The wrapping sum of the messages' weights.
    pub sum: u64,
    /// The first expiry of a message.
    pub expires: u64,
    /// The first arrival of a record without a message.
    pub arrived: u64,
    /// The cluster time of the oldest tombstone.
    pub deleted: u64,
    /// No record has a later epoch.
    pub epoch: u64,
}

impl Default for Summary {
    fn default() -> Self {
        Self { records: 0, sum: 0, expires: u64::MAX, arrived: u64::MAX, deleted: u64::MAX, epoch: 0 }
    }
}

impl Summary {
    fn of(slot: Slot) -> Self {
        let one = Self { records: 1, epoch: slot.epoch, ..Self::default() };
        match slot.content {
            Content::Message(body) => {
                Self { sum: body.weight, expires: body.expires.map_or(u64::MAX, |at| at.0), ..one }
            }
            Content::Tombstone { arrived } => Self { arrived, deleted: slot.stamp.time.wall().0, ..one },
            Content::Lost { arrived, .. } => Self { arrived, ..one },
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            sum: self.sum.wrapping_add(other.sum),
            expires: self.expires.min(other.expires),
            arrived: self.arrived.min(other.arrived),
            deleted: self.deleted.min(other.deleted),
            epoch: self.epoch.max(other.epoch),
        }
    }

    /// `None` if `part` has one of the first times, because the next one is unknown.
    fn minus(self, part: Self) -> Option<Self> {
        let stays = |first: u64, time: u64| time == u64::MAX || first < time;
        (stays(self.expires, part.expires) && stays(self.arrived, part.arrived) && stays(self.deleted, part.deleted))
            .then(|| Self { records: self.records - part.records, sum: self.sum.wrapping_sub(part.sum), ..self })
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Tree {
    /// The lower bound of the keys in this subtree. A first child also takes all lower keys.
    first: Box<[u8]>,
    summary: Summary,
    node: Arc<Node>,
}

#[derive(Clone, Debug)]
enum Node {
    Leaf(Vec<u8>),
    /// Never empty.
    Inner(Vec<Tree>),
}

impl Default for Node {
    fn default() -> Self {
        Self::Leaf(Vec::new())
    }
}

impl Node {
    fn summary(&self) -> Summary {
        match self {
            Self::Leaf(leaf) => Entries(leaf).slots().map(Summary::of).fold(Summary::default(), Summary::plus),
            Self::Inner(children) => total(children),
        }
    }
}

fn total(trees: &[Tree]) -> Summary {
    trees.iter().fold(Summary::default(), |sum, tree| sum.plus(tree.summary))
}

fn child_for(children: &[Tree], key: &[u8]) -> usize {
    children[1..].partition_point(|child| *child.first <= *key)
}

impl Tree {
    fn new(node: Node) -> Self {
        let first = match &node {
            Node::Leaf(leaf) => Entries(leaf).next().unwrap_or_default().0.into(),
            Node::Inner(children) => children[0].first.clone(),
        };
        Self { first, summary: node.summary(), node: Arc::new(node) }
    }

    /// The tree whose leaves [`Tree::into_leaves`] gave.
    pub fn from_leaves(leaves: Vec<Vec<u8>>) -> Self {
        let mut level = Vec::from_iter(leaves.into_iter().map(|leaf| Self::new(Node::Leaf(leaf))));
        while level.len() > 1 {
            level = level.chunks(CHILDREN).map(|children| Self::new(Node::Inner(children.to_vec()))).collect();
        }
        level.pop().unwrap_or_default()
    }

    /// The leaves in order. Each node is released as soon as it is passed.
    pub fn into_leaves(self) -> impl Iterator<Item = Vec<u8>> {
        let mut ahead = vec![self.node];
        std::iter::from_fn(move || {
            loop {
                match &*ahead.pop()? {
                    Node::Leaf(leaf) if leaf.is_empty() => {}
                    Node::Leaf(leaf) => return Some(leaf.clone()),
                    Node::Inner(children) => ahead.extend(children.iter().rev().map(|child| child.node.clone())),
                }
            }
        })
    }

    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// The leaf for `key`, and the key at which the next leaf begins.
    fn leaf_for(&self, key: &[u8]) -> (&[u8], Option<&[u8]>) {
        let (mut tree, mut next) = (self, None);
        loop {
            match &*tree.node {
                Node::Leaf(leaf) => return (leaf, next),
                Node::Inner(children) => {
                    let at = child_for(children, key);
                    next = children.get(at + 1).map(|child| &*child.first).or(next);
                    tree = &children[at];
                }
            }
        }
    }

    pub fn get(&self, key: &str) -> Option<Slot> {
        let key = key.as_bytes();
        let (_, slot) = Entries::from(self.leaf_for(key).0, key).next().filter(|(found, _)| *found == key)?;
        Slot::parse(slot)
    }

    /// The records from `key` on.
    pub fn from<'a>(&'a self, key: &str) -> impl Iterator<Item = (&'a str, Slot)> + use<'a> {
        let (leaf, next) = self.leaf_for(key.as_bytes());
        let first = (Entries::from(leaf, key.as_bytes()).0, next);
        std::iter::successors(Some(first), |(_, next)| next.map(|key| self.leaf_for(key)))
            .flat_map(|(leaf, _)| Entries(leaf).parsed())
    }

    /// The summary of the records before `key`.
    pub fn before(&self, key: &str) -> Summary {
        match &*self.node {
            Node::Leaf(leaf) => {
                let end = leaf.len() - Entries::from(leaf, key.as_bytes()).0.len();
                Entries(&leaf[..end]).slots().map(Summary::of).fold(Summary::default(), Summary::plus)
            }
            Node::Inner(children) => {
                let at = child_for(children, key.as_bytes());
                total(&children[..at]).plus(children[at].before(key))
            }
        }
    }

    /// The key that has `before` records before it.
    pub fn key_at(&self, mut before: usize) -> Option<&str> {
        match &*self.node {
            Node::Leaf(leaf) => str::from_utf8(Entries(leaf).nth(before)?.0).ok(),
            Node::Inner(children) => {
                for child in children {
                    if before < child.summary.records {
                        return child.key_at(before);
                    }
                    before -= child.summary.records;
                }
                None
            }
        }
    }

    /// Adds records that are `wanted` to `out`, until it has `most`. Skips subtrees whose summary is not wanted.
    pub fn find(&self, wanted: &impl Fn(Summary) -> bool, most: usize, out: &mut Vec<(String, Slot)>) {
        if out.len() >= most || !wanted(self.summary) {
            return;
        }
        match &*self.node {
            Node::Leaf(leaf) => {
                let found = Entries(leaf).parsed().filter(|(_, slot)| wanted(Summary::of(*slot)));
                out.extend(found.take(most - out.len()).map(|(key, slot)| (key.to_owned(), slot)));
            }
            Node::Inner(children) => children.iter().for_each(|child| child.find(wanted, most, out)),
        }
    }

    /// Replaces the slot of `key` by the result of `change`. Gives the old slot and the new one.
    pub fn update(&mut self, key: &str, change: impl FnOnce(Option<Slot>) -> Option<Slot>) -> [Option<Slot>; 2] {
        let slots = self.update_below(key.as_bytes(), change);
        if let Some(right) = self.split() {
            *self = Self::new(Node::Inner(vec![std::mem::take(self), right]));
        } else if let Node::Inner(children) = &*self.node
            && let [only] = &children[..]
        {
            *self = only.clone();
        }
        slots
    }

    fn update_below(&mut self, key: &[u8], change: impl FnOnce(Option<Slot>) -> Option<Slot>) -> [Option<Slot>; 2] {
        let slots = match Arc::make_mut(&mut self.node) {
            Node::Leaf(leaf) => leaf::update(leaf, key, change),
            Node::Inner(children) => {
                let mut at = child_for(children, key);
                let slots = children[at].update_below(key, change);
                if children.len() > 1 && children[at].is_small() {
                    at = at.saturating_sub(1);
                    let right = children.remove(at + 1);
                    children[at].join(&right);
                }
                if let Some(right) = children[at].split() {
                    children.reserve_exact(1);
                    children.insert(at + 1, right);
                }
                slots
            }
        };
        let [old, new] = slots.map(|slot| slot.map(Summary::of).unwrap_or_default());
        if old != new {
            self.summary = self.summary.minus(old).map_or_else(|| self.node.summary(), |rest| rest.plus(new));
        }
        slots
    }

    fn is_small(&self) -> bool {
        match &*self.node {
            Node::Leaf(_) => self.summary.records < LEAF_RECORDS / 2,
            Node::Inner(children) => children.len() < CHILDREN / 4,
        }
    }

    fn join(&mut self, right: &Self) {
        self.summary = self.summary.plus(right.summary);
        self.node = Arc::new(match (&*self.node, &*right.node) {
            (Node::Leaf(left), Node::Leaf(right)) => Node::Leaf([&left[..], right].concat()),
            (Node::Inner(left), Node::Inner(right)) => Node::Inner([&left[..], right].concat()),
            _ => unreachable!("all leaves have the same depth"),
        });
    }

    /// Takes the second half off a node that is too large.
    fn split(&mut self) -> Option<Self> {
        let [left, right] = match &*self.node {
            Node::Leaf(leaf) if leaf.len() > LEAF_BYTES && self.summary.records > LEAF_RECORDS => {
                let mut rest = Entries(leaf);
                rest.nth(self.summary.records / 2 - 1);
                [&leaf[..leaf.len() - rest.0.len()], rest.0].map(|half| Node::Leaf(half.to_vec()))
            }
            Node::Inner(children) if children.len() > CHILDREN => {
                let (left, right) = children.split_at(children.len() / 2);
                [left, right].map(|half| Node::Inner(half.to_vec()))
            }
            _ => return None,
        };
        (self.summary, self.node) = (left.summary(), Arc::new(left));
        Some(Self::new(right))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;

    use rookery_base::clock::UnixMillis;

    use super::*;
    use crate::retained::Record;
    use crate::retained::tests::{dice, put, stamp};

    fn expiring(at: u64) -> Slot {
        Slot::of("t", &Record { expires: Some(UnixMillis(at)), ..put(stamp(at, 1), "x") }, 0, 0)
    }

    fn assert_same(tree: &Tree, model: &BTreeMap<String, Slot>) {
        assert!(tree.from("").eq(model.iter().map(|(key, slot)| (key.as_str(), *slot))));
        let mut before = Summary::default();
        for (key, slot) in model {
            assert_eq!((tree.before(key), tree.key_at(before.records)), (before, Some(key.as_str())));
            assert_eq!((tree.get(key), tree.from(key).next()), (Some(*slot), Some((key.as_str(), *slot))));
            before = before.plus(Summary::of(*slot));
        }
        assert_eq!(tree.summary(), before);
    }

    #[test]
    fn a_tree_grows_and_shrinks_like_a_map_and_its_clones_stay_as_they_were() {
        let (mut tree, mut model, mut roll) = (Tree::default(), BTreeMap::new(), dice(1));
        for (round, percent) in [90, 50, 0, 0, 90, 20, 0, 0].into_iter().enumerate() {
            let (clone, earlier) = (tree.clone(), model.clone());
            for _ in 0..2000 {
                let (key, mut slot) = (format!("{:150}", roll(1200)), expiring(roll(1 << 30)));
                if roll(4) == 0 {
                    slot.content = Content::Tombstone { arrived: roll(1000) };
                }
                let new = (roll(100) < percent).then_some(slot);
                let old = if new.is_some() { model.insert(key.clone(), slot) } else { model.remove(&key) };
                assert_eq!(tree.update(&key, |_| new), [old, new]);
            }
            assert_same(&clone, &earlier);
            let leaves = Vec::from_iter(tree.clone().into_leaves());
            assert!(leaves.len() <= model.len() / 8 + 1, "small leaves are joined");
            if round % 3 == 1 {
                tree = Tree::from_leaves(leaves);
            }
        }
    }

    #[test]
    fn a_due_record_is_found_without_a_walk() {
        let (mut tree, looks, mut found) = (Tree::default(), Cell::new(0), Vec::new());
        (0..3000).for_each(|n| _ = tree.update(&n.to_string(), |_| Some(expiring(3000 - n))));
        let due = |summary: Summary| {
            looks.set(looks.get() + 1);
            summary.expires <= 1
        };
        tree.find(&due, 10, &mut found);
        assert_eq!(found, [("2999".to_owned(), expiring(1))]);
        assert!(looks.get() < 150, "{looks:?}");
    }
}
