//! Pages of lists. The rows of a page are chosen among references into the metadata, so only these rows are copied and
//! formatted.

use std::fmt;

use super::error::ApiError;

/// The part of a list that a caller asks for. By default, that is all of it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Page<'a> {
    /// The `next` of the previous page; empty: from the beginning.
    pub after: &'a str,
    /// How many rows to leave out from there on.
    pub skip: usize,
    /// Most rows; 0: all.
    pub most: usize,
}

/// A page of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed<T> {
    /// The rows, in the order of the list.
    pub rows: Vec<T>,
    /// Where the next page begins; empty after the last one.
    pub next: String,
    /// How many rows the whole list has.
    pub total: usize,
}

/// Where a row stands in its list: rows are sorted by these fields, and no two have the same. So a caller who reads page
/// by page gets each row once, even if others are added or deleted meanwhile.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position<'a> {
    pub time: u64,
    pub namespace: &'a str,
    pub name: &'a str,
    pub id: u128,
}

impl<'a> Position<'a> {
    /// In a list whose names are unique.
    pub fn named(name: &'a str) -> Self {
        Self { name, ..Self::default() }
    }

    /// Reverses `to_string`. The name of a namespace has no dot.
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.splitn(4, '.');
        let (time, id) = (u64::from_str_radix(parts.next()?, 16).ok()?, u128::from_str_radix(parts.next()?, 16).ok()?);
        Some(Self { time, id, namespace: parts.next()?, name: parts.next()? })
    }
}

impl fmt::Display for Position<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}.{:x}.{}.{}", self.time, self.id, self.namespace, self.name)
    }
}

impl<'a> Page<'a> {
    /// At most `most` rows behind the position `after`.
    pub fn after(after: &'a str, most: u32) -> Self {
        Self { after, skip: 0, most: most as usize }
    }

    /// This page of the rows `all`, which may come in any order.
    pub(super) fn of<'r, R>(self, all: impl Iterator<Item = (Position<'r>, R)>) -> Result<Listed<R>, ApiError> {
        let (after, mut total) = (self.start()?, 0);
        let mut rows: Vec<_> = all.inspect(|_| total += 1).filter(|(at, _)| Some(*at) > after).collect();
        // One more row shows whether there is another page.
        let last = self.skip.saturating_add(self.length());
        if last < rows.len() {
            rows.select_nth_unstable_by_key(last, |(at, _)| *at);
            rows.truncate(last + 1);
        }
        rows.sort_unstable_by_key(|(at, _)| *at);
        Ok(self.of_sorted(rows.into_iter(), total))
    }

    /// This page of a list of `total` rows. `following` are those behind [`Page::start`], in their order.
    pub(super) fn of_sorted<'r, R>(
        self,
        following: impl Iterator<Item = (Position<'r>, R)>,
        total: usize,
    ) -> Listed<R> {
        let mut following = following.skip(self.skip).fuse();
        let (positions, rows): (Vec<_>, Vec<_>) = following.by_ref().take(self.length()).unzip();
        let next = following.next().and(positions.last()).map(ToString::to_string).unwrap_or_default();
        Listed { rows, next, total }
    }

    /// The position of the last row before this page, unless it is the first page.
    pub(super) fn start(self) -> Result<Option<Position<'a>>, ApiError> {
        let wrong = || ApiError::invalid("after must be the `next` of an answer");
        if self.after.is_empty() { Ok(None) } else { Position::parse(self.after).map(Some).ok_or_else(wrong) }
    }

    fn length(self) -> usize {
        if self.most == 0 { usize::MAX } else { self.most }
    }
}

impl<T> Listed<T> {
    /// The same page, with each row converted.
    pub(super) fn map<U>(self, convert: impl FnMut(T) -> U) -> Listed<U> {
        Listed { rows: self.rows.into_iter().map(convert).collect(), next: self.next, total: self.total }
    }

    /// As [`Listed::map`], if no conversion fails.
    pub(super) fn try_map<U>(self, convert: impl FnMut(T) -> Result<U, ApiError>) -> Result<Listed<U>, ApiError> {
        let rows = self.rows.into_iter().map(convert).collect::<Result<_, _>>()?;
        Ok(Listed { rows, next: self.next, total: self.total })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page<'a>(page: Page<'_>, names: &[&'a str]) -> Listed<&'a str> {
        page.of(names.iter().map(|name| (Position::named(name), *name))).unwrap()
    }

    #[test]
    fn a_list_goes_on_behind_a_row_that_was_deleted() {
        let first = page(Page::after("", 2), &["d", "b.x", "c", "a"]);
        assert_eq!((first.rows, first.total), (vec!["a", "b.x"], 4));
        let second = page(Page::after(&first.next, 2), &["d", "b", "c"]);
        assert_eq!((second.rows, second.next), (vec!["c", "d"], String::new()));
        assert!(Page::after("b", 2).of([(Position::default(), ())].into_iter()).is_err());
    }

    #[test]
    fn numbered_pages_and_the_whole_list() {
        let names = ["c", "a", "b"];
        assert_eq!(page(Page::default(), &names).rows, ["a", "b", "c"]);
        assert_eq!(page(Page { after: "", skip: 1, most: 1 }, &names).rows, ["b"]);
        assert_eq!(page(Page { after: "", skip: usize::MAX, most: 2 }, &names).rows, [""; 0]);
    }
}
