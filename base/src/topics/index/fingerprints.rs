//! An index that keeps a hash of each filter instead of its text.

use std::collections::BTreeMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use super::chunks::{Chunks, Hash};
use super::shapes::STEP_BYTES;
use crate::topics::{Seeded, mix};

/// Most levels of a filter with a `+` before its last level. A look-up tries every shape that fits its topic. This
/// limit keeps the number of shapes small.
const LEVELS_WITH_INNER: u8 = 8;

/// One version of a set of (filter, `K`). Versions share their memory, so all workers of a node need the set only once.
///
/// Two filters count as the same if 72 bits of their hashes are. Clients cannot cause that, because the seed is secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fingerprints<K> {
    entries: Chunks,
    /// By the tags of the entries.
    keys: Arc<Vec<Option<K>>>,
    /// How many keys have filters of each shape.
    shapes: Arc<BTreeMap<Shape, usize>>,
    hashers: [Seeded; 2],
}

/// Makes the versions of [`Fingerprints`], for up to 65,536 keys.
#[derive(Debug)]
pub struct FingerprintsMut<K> {
    current: Fingerprints<K>,
    /// The tag of each key, and how many filters of each shape it has.
    keys: BTreeMap<K, (u16, BTreeMap<Shape, usize>)>,
}

/// Together with a topic, a shape spells the only filter of that shape that can match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    /// The one of `levels` that is `+`.
    inner: Option<u8>,
    /// The levels before a final wildcard, or all.
    levels: u8,
    ending: Ending,
}

/// The last level of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    Name,
    Single,
    Multi,
}

impl Shape {
    fn of(filter: &str) -> Option<Self> {
        let ending = match filter.as_bytes() {
            [b'$', ..] => return None,
            [.., b'+'] => Ending::Single,
            [.., b'#'] => Ending::Multi,
            _ => Ending::Name,
        };
        let levels = u8::try_from(filter.matches('/').count() + usize::from(ending == Ending::Name)).ok()?;
        let mut wildcards = (0..levels).zip(filter.split('/')).filter(|(_, level)| *level == "+");
        let inner = wildcards.next().map(|(at, _)| at);
        (inner.is_none() || levels <= LEVELS_WITH_INNER && wildcards.next().is_none()).then_some(Self {
            inner,
            levels,
            ending,
        })
    }
}

/// Whether [`Fingerprints`] can keep a valid filter. It must not begin with `$`. It may have one `+` before its last
/// level if it has at most eight levels, not counting a final wildcard.
pub fn has_fingerprint(filter: &str) -> bool {
    Shape::of(filter).is_some()
}

impl<K> Fingerprints<K> {
    /// The keys that have filters. It stays the same `Arc` until they change.
    pub fn keys(&self) -> &Arc<Vec<Option<K>>> {
        &self.keys
    }

    /// For every entry whose filter matches `topic`, calls `visit` with the index of its key in [`Fingerprints::keys`].
    /// Returns the work, as [`Index::for_each_match`](super::Index::for_each_match) does.
    pub fn for_each_match(&self, topic: &str, mut visit: impl FnMut(usize)) -> usize {
        // §4.7.2: only filters that begin with `$` match such a topic.
        if topic.starts_with('$') {
            return 0;
        }
        let depth = u8::try_from(topic.split('/').count()).unwrap_or(u8::MAX);
        // Shapes with an inner `+` come last.
        let last = self.shapes.keys().next_back().and_then(|shape| shape.inner);
        let inners = (0..depth).map(Some).take_while(|inner| *inner <= last);
        [None].into_iter().chain(inners).map(|inner| self.try_shapes(inner, (topic, depth), &mut visit)).sum()
    }

    /// The same for the shapes with this inner `+`. Each goes on from the hash of the one before it.
    fn try_shapes(&self, inner: Option<u8>, (topic, depth): (&str, u8), visit: &mut impl FnMut(usize)) -> usize {
        let (mut steps, mut hashed, mut hash, mut levels) = (0, 0, [0; 2], topic.split('/'));
        let fitting =
            Shape { inner, levels: 0, ending: Ending::Name }..=Shape { inner, levels: depth, ending: Ending::Multi };
        for (shape, _) in self.shapes.range(fitting) {
            let wildcard = match (shape.ending, depth - shape.levels) {
                (Ending::Name, 0) => None,
                (Ending::Single, 1) => Some("+"),
                (Ending::Multi, _) => Some("#"),
                _ => continue,
            };
            for (at, level) in (hashed..shape.levels).zip(&mut levels) {
                hash = self.extended(hash, if inner == Some(at) { "+" } else { level });
                steps += level.len() / STEP_BYTES;
            }
            (hashed, steps) = (shape.levels, steps + 1);
            let whole = wildcard.map_or(hash, |wildcard| self.extended(hash, wildcard));
            self.entries.tags(shortened(whole)).for_each(|tag| visit(tag.into()));
        }
        steps
    }

    fn extended(&self, hash: [u64; 2], level: &str) -> [u64; 2] {
        [0, 1].map(|half| self.hashers[half].hash_one((hash[half], level)))
    }

    fn hash_of(&self, filter: &str) -> Hash {
        shortened(filter.split('/').fold([0; 2], |hash, level| self.extended(hash, level)))
    }
}

fn shortened([first, second]: [u64; 2]) -> Hash {
    (first as u8, second)
}

impl<K: Copy + Ord> FingerprintsMut<K> {
    /// An empty set. See [`Index::new`](super::Index::new) for `seed`.
    pub fn new(seed: u64) -> Self {
        let ((entries, keys, shapes), hashers) = (Default::default(), [seed, mix(seed)].map(Seeded::new));
        Self { current: Fingerprints { entries, keys, shapes, hashers }, keys: BTreeMap::new() }
    }

    /// The current version.
    pub fn current(&self) -> &Fingerprints<K> {
        &self.current
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Adds an entry. Ignores duplicates, and filters that [have no fingerprint](has_fingerprint).
    pub fn insert(&mut self, filter: &str, key: K) {
        let Some(shape) = Shape::of(filter) else { return };
        let (tag, shapes) = self.keys.entry(key).or_insert_with(|| {
            let keys = Arc::make_mut(&mut self.current.keys);
            let free = keys.iter().position(Option::is_none).unwrap_or(keys.len());
            keys.resize(keys.len().max(free + 1), None);
            keys[free] = Some(key);
            (free as u16, BTreeMap::new())
        });
        if self.current.entries.insert(self.current.hash_of(filter), *tag) && count_up(shapes, shape) {
            count_up(Arc::make_mut(&mut self.current.shapes), shape);
        }
    }

    /// Removes an entry, if it is there.
    pub fn remove(&mut self, filter: &str, key: K) {
        if let Some((tag, shapes)) = self.keys.get_mut(&key)
            && let Some(shape) = Shape::of(filter)
            && self.current.entries.remove(self.current.hash_of(filter), *tag)
            && count_down(shapes, shape)
        {
            count_down(Arc::make_mut(&mut self.current.shapes), shape);
            if shapes.is_empty() {
                self.forget(key);
            }
        }
    }

    /// Removes all entries of these keys. Returns whether there were any; then it has read the whole set.
    pub fn clear(&mut self, keys: &[K]) -> bool {
        let tags = Vec::from_iter(keys.iter().filter_map(|key| self.forget(*key)));
        if !tags.is_empty() {
            self.current.entries.clear(&tags);
        }
        !tags.is_empty()
    }

    /// Frees the tag of a key, and returns it.
    fn forget(&mut self, key: K) -> Option<u16> {
        let (tag, shapes) = self.keys.remove(&key)?;
        shapes.into_keys().for_each(|shape| _ = count_down(Arc::make_mut(&mut self.current.shapes), shape));
        Arc::make_mut(&mut self.current.keys)[usize::from(tag)] = None;
        Some(tag)
    }
}

/// Returns whether the shape is new.
fn count_up(counts: &mut BTreeMap<Shape, usize>, shape: Shape) -> bool {
    *counts.entry(shape).and_modify(|count| *count += 1).or_insert(1) == 1
}

/// Returns whether the shape is gone.
fn count_down(counts: &mut BTreeMap<Shape, usize>, shape: Shape) -> bool {
    *counts.entry(shape).and_modify(|count| *count -= 1).or_default() == 0 && counts.remove(&shape).is_some()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;
    use crate::topics::{matches, validate_filter};

    fn path(levels: &'static [&'static str]) -> impl Strategy<Value = String> {
        proptest::collection::vec(select(levels), 1..5).prop_map(|levels| levels.join("/"))
    }

    #[test]
    fn the_filters_of_a_fleet_have_fingerprints() {
        assert!(["cmd/d", "cmd/d/+", "cmd/d/#", "#", "+", "a/$b", "+/d/+"].into_iter().all(has_fingerprint));
        assert!(!["+/+/d", "+/1/2/3/4/5/6/7/d", "$SYS/a", "$share/g/a"].into_iter().any(has_fingerprint));
    }

    #[test]
    fn p12_the_shapes_of_one_client_cost_the_topics_of_others_little() {
        let mut set = FingerprintsMut::new(1);
        for (levels, inner) in (1..40).flat_map(|levels| (0..=levels).map(move |inner| (levels, inner))) {
            let filter = String::from_iter((0..levels).map(|at| if at == inner { "+/" } else { "me/" }));
            ["x", "+", "#"].iter().for_each(|last| set.insert(&format!("{filter}{last}"), ()));
        }
        let steps = |levels| set.current.for_each_match(&vec!["t"; levels].join("/"), |_| {});
        assert!(steps(3) <= 20 && (1..50).all(|levels| steps(levels) <= 60 + levels));
    }

    proptest! {
        #[test]
        fn p08_finds_what_the_filters_match(
            steps in proptest::collection::vec((0..8, path(&["", "a", "b", "$a", "+", "#"]), 0u16..3), 0..60),
            topics in proptest::collection::vec(path(&["", "a", "b", "$a"]), 8),
        ) {
            let (mut set, mut model) = (FingerprintsMut::new(7), BTreeSet::new());
            for (action, filter, key) in steps {
                if validate_filter(&filter).is_err() || !has_fingerprint(&filter) {
                    continue;
                }
                match action {
                    0 => {
                        set.clear(&[key]);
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
                    set.current.for_each_match(topic, |at| found.push(set.current.keys[at].unwrap()));
                    let mut wanted: Vec<u16> = model.iter().filter(|it| matches(&it.0, topic)).map(|it| it.1).collect();
                    found.sort_unstable();
                    wanted.sort_unstable();
                    prop_assert_eq!(found, wanted, "{}", topic);
                }
            }
            model.iter().for_each(|(filter, key)| set.remove(filter, *key));
            prop_assert!(set.is_empty() && set.current.shapes.is_empty());
        }
    }
}
