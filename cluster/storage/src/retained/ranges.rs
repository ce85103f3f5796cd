//! Finds the topics of a broker in which two nodes differ, by the sums of ever smaller ranges.

use rookery_base::limits::RETAINED_CHUNK_BYTES;
use serde::{Deserialize, Serialize};

use super::Record;
use super::scan::key;
use super::tree::{Summary, Tree};

/// Most parts into which a range is divided.
const PARTS: usize = 16;
/// Most ranges in one request.
const RANGES_AT_ONCE: usize = 4096;
/// Most ranges that wait in a search. The search is depth-first, so only one answer waits at each depth.
const OPEN_RANGES: usize = 1 << 18;

/// A range of sort keys. The default has all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The first key in it.
    pub from: String,
    /// The first key after it, if it has an end.
    pub to: Option<String>,
}

/// A part of a range. It ends where the next part begins, or with the range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// The first sort key in it.
    pub from: String,
    /// The sum of its messages.
    pub sum: u64,
}

/// A peer's answer for a range in which the sums differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// All records that the peer has before the first part, with their topics.
    pub records: Vec<(String, Record)>,
    /// The parts that are yet to be compared.
    pub parts: Vec<Part>,
}

impl Difference {
    /// The part of the `asked` range for which the answer has all records.
    pub fn covered(&self, asked: Range) -> Range {
        Range { from: asked.from, to: self.parts.first().map(|part| part.from.clone()).or(asked.to) }
    }
}

impl Range {
    /// All topics after this one.
    pub(super) fn after(topic: Option<&str>) -> Self {
        Self { from: topic.map(|topic| key(topic) + "\0").unwrap_or_default(), to: None }
    }

    pub(super) fn ends_after(&self, key: &str) -> bool {
        self.to.as_deref().is_none_or(|to| key < to)
    }

    /// The summaries of the records before its start and before its end.
    fn ends(&self, tree: &Tree) -> (Summary, Summary) {
        (tree.before(&self.from), self.to.as_ref().map_or(tree.summary(), |to| tree.before(to)))
    }

    pub(super) fn sum(&self, tree: &Tree) -> u64 {
        let (start, end) = self.ends(tree);
        end.sum.wrapping_sub(start.sum)
    }

    /// Up to `most` ranges that together are this one, each with its sum. They have equally many records, unless their
    /// keys would not fit into one request.
    pub(super) fn split(&self, tree: &Tree, most: usize) -> Vec<(Self, u64)> {
        let Some(parts) = self.divide_into(tree, most) else { return vec![(self.clone(), self.sum(tree))] };
        let ends = parts.iter().skip(1).map(|part| Some(part.from.clone())).chain([self.to.clone()]);
        parts.iter().zip(ends).map(|(part, to)| (Self { from: part.from.clone(), to }, part.sum)).collect()
    }

    /// Parts with equally many records. `None` if it has fewer than two.
    pub(super) fn divide(&self, tree: &Tree) -> Option<Vec<Part>> {
        self.divide_into(tree, PARTS)
    }

    fn divide_into(&self, tree: &Tree, most: usize) -> Option<Vec<Part>> {
        let (start, end) = self.ends(tree);
        let records = end.records.checked_sub(start.records).filter(|records| *records > 1)?;
        let count = records.min(most);
        let mut bytes = 0;
        let (mut parts, mut from, mut before) = (Vec::new(), self.from.as_str(), start.sum);
        for part in 1..count {
            let to = tree.key_at(start.records + records * part / count)?;
            bytes += to.len();
            if 2 * bytes > RETAINED_CHUNK_BYTES {
                break;
            }
            let through = tree.before(to).sum;
            parts.push(Part { from: from.to_owned(), sum: through.wrapping_sub(before) });
            (from, before) = (to, through);
        }
        parts.push(Part { from: from.to_owned(), sum: end.sum.wrapping_sub(before) });
        Some(parts)
    }
}

/// The ranges of a broker that may still differ.
#[derive(Debug, Default)]
pub struct Search {
    /// The ranges of the last request, in order, with the peer's sums if they are known.
    asked: Vec<(Range, Option<u64>)>,
    /// The later ones, in reverse order.
    open: Vec<(Range, Option<u64>)>,
}

impl Search {
    /// A search whose first request has these ranges, in order. Small ranges save round trips.
    pub fn within(ranges: &[(Range, u64)]) -> Self {
        Self { asked: ranges.iter().map(|(range, _)| (range.clone(), None)).collect(), open: Vec::new() }
    }

    /// Begins with another broker, and gives the range to ask for.
    pub fn begin(&mut self) -> Range {
        *self = Self { asked: vec![Default::default()], open: Vec::new() };
        Range::default()
    }

    /// Handles the answers for the first ranges of the last request, and gives the next request, which is empty at the
    /// end. `None` if an answer does not narrow its range down.
    pub fn next(&mut self, answers: &[Vec<Part>], ours: impl Fn(&Range) -> u64) -> Option<Vec<(Range, u64)>> {
        if answers.is_empty() || answers.len() > self.asked.len() || self.open.len() > OPEN_RANGES {
            return None;
        }
        // If the peer's answers fill up early, a long request would be sent again and again.
        let growth = if answers.len() == self.asked.len() { PARTS } else { 2 };
        let most = RANGES_AT_ONCE.min(answers.len() * growth);
        self.open.extend(self.asked.drain(answers.len()..).rev());
        for ((whole, _), parts) in self.asked.drain(..).zip(answers).rev() {
            let mut to = whole.to.clone();
            for Part { from, sum } in parts.iter().rev() {
                let part = Range { from: from.clone(), to: to.replace(from.clone()) };
                if part == whole || part.from < whole.from || !part.ends_after(from) {
                    return None;
                }
                self.open.push((part, Some(*sum)));
            }
        }
        let (mut request, mut bytes) = (Vec::new(), 0);
        while request.len() < most
            && bytes < RETAINED_CHUNK_BYTES
            && let Some((range, theirs)) = self.open.pop()
        {
            let sum = ours(&range);
            if Some(sum) != theirs {
                bytes += range.from.len() + range.to.as_ref().map_or(0, String::len);
                request.push((range.clone(), sum));
                self.asked.push((range, theirs));
            }
        }
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_must_narrow_its_range_down() {
        let answer = |keys: &[&str]| Vec::from_iter(keys.iter().map(|key| Part { from: (*key).into(), sum: 1 }));
        let is_taken = |answers: &[Vec<Part>]| {
            let mut search = Search::default();
            search.begin();
            search.next(&[answer(&["b", "e"])], |_| 0).unwrap();
            search.next(answers, |_| 0).is_some()
        };
        assert!(is_taken(&[answer(&["b", "c"])]) && is_taken(&[answer(&["c"]), answer(&[])]));
        for keys in [&["b"][..], &["a", "c"], &["d", "c"], &["c", "e"]] {
            assert!(!is_taken(&[answer(keys)]), "{keys:?}");
        }
        assert!(!is_taken(&[]) && !is_taken(&[vec![], vec![], vec![]]));
    }
}
