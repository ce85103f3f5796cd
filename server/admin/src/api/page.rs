//! Pages of lists. Only the rows of the page are looked at, copied and formatted.

use rookery_metadata::{List, Position, State, Within};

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

/// The `next` of a page whose last row stands `at` this position. No two rows have the same. So a caller who reads page by
/// page gets each row once, even if others are added or deleted meanwhile.
fn cursor(at: &Position) -> String {
    format!("{:x}.{:x}.{}.{}", at.time, at.id, at.namespace, at.name)
}

/// Reverses [`cursor`]. The name of a namespace has no dot.
fn position(cursor: &str) -> Option<Position> {
    let mut parts = cursor.splitn(4, '.');
    let (time, id) = (u64::from_str_radix(parts.next()?, 16).ok()?, u128::from_str_radix(parts.next()?, 16).ok()?);
    Some(Position { time, id, namespace: parts.next()?.into(), name: parts.next()?.into() })
}

impl<'a> Page<'a> {
    /// At most `most` rows behind the position `after`.
    pub fn after(after: &'a str, most: u32) -> Self {
        Self { after, skip: 0, most: most as usize }
    }

    /// This page of a list of the metadata. `record` finds the record with an ID.
    pub(crate) fn of_list<R>(
        self,
        state: &State,
        (list, within): (List, Within),
        record: impl Fn(u128) -> Option<R>,
    ) -> Result<Listed<R>, ApiError> {
        let (following, total) = state.list(list, within, self.start()?);
        let Listed { rows, next, total } = self.of_sorted(following, total, |at| (*at).clone());
        Ok(Listed { rows: rows.into_iter().filter_map(|at| record(at.id)).collect(), next, total })
    }

    /// This page of a short list whose rows have unique names, and may come in any order.
    pub(crate) fn of_few<R>(
        self,
        all: impl Iterator<Item = R>,
        name: impl Fn(&R) -> &str,
    ) -> Result<Listed<R>, ApiError> {
        let (after, mut all) = (self.start()?.unwrap_or_default().name, all.collect::<Vec<_>>());
        all.sort_unstable_by(|a, b| name(a).cmp(name(b)));
        let total = all.len();
        Ok(self.of_sorted(all.into_iter().filter(|it| *name(it) > *after), total, |it| Position::named(name(it), 0)))
    }

    /// This page of a long list whose rows may come in any order. It looks at all rows, but keeps only a few.
    pub(crate) fn of_unsorted<R>(
        self,
        all: impl Iterator<Item = (Position, R)>,
        reverse: bool,
    ) -> Result<Listed<R>, ApiError> {
        let after = self.start()?;
        let compare = |a: &Position, b: &Position| if reverse { b.cmp(a) } else { a.cmp(b) };
        let needed = self.skip.saturating_add(self.length()).saturating_add(1);
        let mut first = Vec::new();
        let mut total = 0;
        for row in all {
            total += 1;
            if after.as_ref().is_none_or(|after| compare(after, &row.0).is_lt()) {
                first.push(row);
            }
            if first.len() / 2 > needed {
                first.select_nth_unstable_by(needed, |a, b| compare(&a.0, &b.0));
                first.truncate(needed);
            }
        }
        first.sort_unstable_by(|a, b| compare(&a.0, &b.0));
        Ok(self.of_sorted(first.into_iter(), total, |row| row.0.clone()).map(|row| row.1))
    }

    /// This page of a list of `total` rows. `following` are those behind [`Page::start`], in their order.
    pub(crate) fn of_sorted<R>(
        self,
        following: impl Iterator<Item = R>,
        total: usize,
        position: impl Fn(&R) -> Position,
    ) -> Listed<R> {
        let mut following = following.skip(self.skip).fuse();
        let rows: Vec<_> = following.by_ref().take(self.length()).collect();
        let next = following.next().and(rows.last()).map(|last| cursor(&position(last))).unwrap_or_default();
        Listed { rows, next, total }
    }

    /// The position of the last row before this page, unless it is the first page.
    pub(crate) fn start(self) -> Result<Option<Position>, ApiError> {
        let wrong = || ApiError::invalid("after must be the `next` of a response");
        if self.after.is_empty() { Ok(None) } else { position(self.after).map(Some).ok_or_else(wrong) }
    }

    fn length(self) -> usize {
        if self.most == 0 { usize::MAX } else { self.most }
    }
}

impl<T> Default for Listed<T> {
    fn default() -> Self {
        Self { rows: Vec::new(), next: String::new(), total: 0 }
    }
}

impl<T> Listed<T> {
    /// The same page, with each row converted.
    pub(crate) fn map<U>(self, convert: impl FnMut(T) -> U) -> Listed<U> {
        Listed { rows: self.rows.into_iter().map(convert).collect(), next: self.next, total: self.total }
    }

    /// As [`Listed::map`], if no conversion fails.
    pub(crate) fn try_map<U>(self, convert: impl FnMut(T) -> Result<U, ApiError>) -> Result<Listed<U>, ApiError> {
        let rows = self.rows.into_iter().map(convert).collect::<Result<_, _>>()?;
        Ok(Listed { rows, next: self.next, total: self.total })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page<'a>(page: Page<'_>, names: &[&'a str]) -> Listed<&'a str> {
        page.of_few(names.iter().copied(), |name| name).unwrap()
    }

    #[test]
    fn a_list_goes_on_behind_a_row_that_was_deleted() {
        let first = page(Page::after("", 2), &["d", "b.x", "c", "a"]);
        assert_eq!((first.rows, first.total), (vec!["a", "b.x"], 4));
        let second = page(Page::after(&first.next, 2), &["d", "b", "c"]);
        assert_eq!((second.rows, second.next), (vec!["c", "d"], String::new()));
        assert!(Page::after("b", 2).start().is_err());
    }

    #[test]
    fn a_page_looks_at_its_rows_and_one_more() {
        let mut seen = 0;
        let all = (0..1000).inspect(|_| seen += 1);
        let page = Page::after("", 3).of_sorted(all, 1000, |id| Position::named("", *id));
        assert_eq!((page.rows, position(&page.next), seen), (vec![0, 1, 2], Some(Position::named("", 2)), 4));
    }

    #[test]
    fn numbered_pages_and_the_whole_list() {
        let names = ["c", "a", "b"];
        assert_eq!(page(Page::default(), &names).rows, ["a", "b", "c"]);
        assert_eq!(page(Page { after: "", skip: 1, most: 1 }, &names).rows, ["b"]);
        assert_eq!(page(Page { after: "", skip: usize::MAX, most: 2 }, &names).rows, [""; 0]);
    }
}
