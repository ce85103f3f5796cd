//! The shapes of an index's filters: which of their levels are wildcards.

use std::hash::BuildHasher;

use crate::topics::{MAX_FILTER_LEVELS, Seeded};

/// A tree with a path for each shape. At each level, a path goes on by a name or by `+`.
#[derive(Debug, Default)]
pub(super) struct Shapes {
    /// How many filters end here.
    exact: usize,
    /// How many filters end here with `/#`.
    multi: usize,
    named: Option<Box<Shapes>>,
    single: Option<Box<Shapes>>,
}

/// One shape. Together with a topic, it spells one filter.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pattern {
    /// Levels before a final `#`.
    levels: usize,
    /// A bit for each of them that is `+`.
    single: [u64; MAX_FILTER_LEVELS.div_ceil(64)],
    multi: bool,
}

impl Pattern {
    fn and(mut self, single: bool) -> Self {
        self.single[self.levels / 64] |= u64::from(single) << (self.levels % 64);
        self.levels += 1;
        self
    }

    /// Whether `filter` is the one that has this shape and matches `topic`.
    pub(super) fn is(&self, filter: &str, topic: &str) -> bool {
        let is_single = |at: usize| self.single[at / 64] >> (at % 64) & 1 == 1;
        let levels = topic.split('/').take(self.levels).enumerate();
        let spelled = levels.map(|(at, level)| if is_single(at) { "+" } else { level });
        filter.split('/').eq(spelled.chain(self.multi.then_some("#")))
    }
}

/// The hash of a filter. It is computed level by level, so that shapes which begin alike share the work.
pub(super) fn hash_of(hasher: Seeded, filter: &str) -> u64 {
    filter.split('/').fold(0, |hash, level| extended(hasher, hash, level))
}

fn extended(hasher: Seeded, hash: u64, level: &str) -> u64 {
    hasher.hash_one((hash, level))
}

impl Shapes {
    /// Counts a filter.
    pub(super) fn add(&mut self, filter: &str) {
        let mut node = self;
        for level in filter.split('/') {
            node = match level {
                "#" => return node.multi += 1,
                "+" => node.single.get_or_insert_default(),
                _ => node.named.get_or_insert_default(),
            };
        }
        node.exact += 1;
    }

    /// Takes back [`Shapes::add`].
    pub(super) fn remove(&mut self, filter: &str) {
        self.remove_below(filter.split('/'));
    }

    fn remove_below<'a>(&mut self, mut levels: impl Iterator<Item = &'a str>) {
        let branch = match levels.next() {
            None => return self.exact -= 1,
            Some("#") => return self.multi -= 1,
            Some("+") => &mut self.single,
            Some(_) => &mut self.named,
        };
        if let Some(child) = branch {
            child.remove_below(levels);
        }
        branch.take_if(|child| child.is_empty());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.exact == 0 && self.multi == 0 && self.named.is_none() && self.single.is_none()
    }

    /// Calls `visit` for each shape that can match `topic`, with the hash of the filter that it spells.
    pub(super) fn for_each(&self, hasher: Seeded, topic: &str, visit: &mut impl FnMut(u64, Pattern)) {
        self.walk(hasher, Some(topic), (0, Pattern::default()), visit);
    }

    /// `rest`: the levels of the topic that are left. `hash` and `pattern` belong to the levels before them.
    fn walk(
        &self,
        hasher: Seeded,
        rest: Option<&str>,
        (hash, pattern): (u64, Pattern),
        visit: &mut impl FnMut(u64, Pattern),
    ) {
        // §4.7.2: a leading wildcard does not match a topic that begins with `$`.
        let wildcards = pattern.levels > 0 || !rest.is_some_and(|topic| topic.starts_with('$'));
        // `a/#` matches `a` too, so this comes before the check for the end of the topic.
        if self.multi > 0 && wildcards {
            visit(extended(hasher, hash, "#"), Pattern { multi: true, ..pattern });
        }
        let Some(rest) = rest else {
            if self.exact > 0 {
                visit(hash, pattern);
            }
            return;
        };
        let (level, rest) = rest.split_once('/').map_or((rest, None), |(level, rest)| (level, Some(rest)));
        if let Some(child) = &self.named {
            child.walk(hasher, rest, (extended(hasher, hash, level), pattern.and(false)), visit);
        }
        if let Some(child) = self.single.as_ref().filter(|_| wildcards) {
            child.walk(hasher, rest, (extended(hasher, hash, "+"), pattern.and(true)), visit);
        }
    }
}
