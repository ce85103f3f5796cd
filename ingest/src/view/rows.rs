//! From the records of a segment to the rows of a view.

use super::document::Document;
use super::expr::{Expr, Function, Input, Meta};
use super::times::{ANY_FORMAT, Times};
use super::{Budget, Rejected, Value, View};
use crate::json;
use crate::record::{Form, Record, Segment};
use crate::split::trimmed;

/// Most bytes of the texts in one row.
const MAX_ROW_BYTES: usize = 16 << 20;

/// What a row is made of: a record, or an item of an array in a record.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// For an item, its payload is only that item.
    pub record: Record<'a>,
    /// The position of the item, from 0.
    pub index: Option<usize>,
}

/// The values of [`View::all_columns`]. `None`: the view's condition leaves the source out, or its array is empty.
pub type Outcome<'r, 'v> = Result<Option<&'r [Value<'r>]>, Rejected<'v>>;

/// One view at work on one segment.
struct Run<'a, 'v> {
    view: &'v View,
    budget: &'a Budget,
    /// The positions of the columns that read the source, each with the first expression that does.
    readers: Vec<(usize, &'v Expr)>,
    row: Vec<Value<'a>>,
    each: &'a mut dyn FnMut(&Source<'_>, Outcome<'_, 'v>),
}

impl View {
    /// Calls `each` at least once for each record of `segment`.
    pub fn run<'v>(&'v self, segment: &Segment, each: &mut dyn FnMut(&Source<'_>, Outcome<'_, 'v>)) {
        let with = |is| self.all_columns().enumerate().filter_map(move |(at, it)| Some((at, it.expr.find(is)?)));
        let mut readers: Vec<_> = with(|it| matches!(it, Expr::Item(_))).collect();
        if readers.is_empty() {
            readers.extend(with(|it| matches!(it, Expr::Path(_) | Expr::Meta(Meta::Payload))));
        }
        let budget = &Budget::of(segment.bytes().len());
        let mut run = Run { view: self, budget, readers, row: Vec::new(), each };
        segment.records().for_each(|record| run.record(record));
    }
}

impl<'a, 'v: 'a> Run<'a, 'v> {
    fn record(&mut self, record: Record<'a>) {
        let (whole, may_split) = (Source { record, index: None }, self.view.splits_arrays && record.form == Form::Json);
        match json::items(trimmed(record.payload)).filter(|_| may_split) {
            Some(items) => self.each_item(&whole, items, Self::reading),
            None => self.reading(&whole),
        }
    }

    fn each_item(
        &mut self,
        of: &Source<'a>,
        items: impl Iterator<Item = &'a [u8]>,
        mut work: impl FnMut(&mut Self, &Source<'a>),
    ) {
        let mut items = items.enumerate().peekable();
        if items.peek().is_none() {
            (self.each)(of, Ok(None));
        }
        for (index, payload) in items {
            work(self, &Source { record: Record { payload, ..of.record }, index: Some(index) });
        }
    }

    /// A record, or an item that counts as one.
    fn reading(&mut self, source: &Source<'a>) {
        let document = Document::of(&source.record, self.budget);
        let Some(path) = &self.view.unnest else { return self.emit(source, &document, &document) };
        let document = document.cached(self.view.paths);
        let items = document.find(path).and_then(|found| {
            let items = found.and_then(|json| json::items(if json == "null" { b"[]" } else { json.as_bytes() }));
            items.ok_or_else(|| format!("the record has no array at {}", path.text))
        });
        match items {
            Ok(items) => self.each_item(source, items, |run, item| {
                run.emit(item, &document, &Document::of(&item.record, run.budget));
            }),
            // The condition may leave it out anyway.
            Err(error) => self.emit(source, &document, &Document::of_json(Err(error), self.budget)),
        }
    }

    fn emit(&mut self, source: &Source<'a>, document: &Document<'a>, item: &Document<'a>) {
        let (Source { record, index }, budget) = (source, self.budget);
        let times = Times { format: &ANY_FORMAT, arrival: record.time };
        let is_kept = self.fill_row(&Input { record, document, item, index: *index, times, budget });
        (self.each)(source, is_kept.map(|is_kept| is_kept.then_some(&self.row[..])));
    }

    /// Returns whether the condition keeps the row.
    fn fill_row(&mut self, input: &Input<'_, 'a>) -> Result<bool, Rejected<'v>> {
        let (view, of_record) = (self.view, |error| Rejected { column: None, error });
        self.budget.spend(1).map_err(of_record)?;
        if let Some(filter) = &view.filter
            && filter.truth(input).map_err(of_record)? != Some(true)
        {
            return Ok(false);
        }
        let not_json = input.item.json().err();
        if let Some(error) = not_json.clone().filter(|_| self.readers.is_empty() || view.unnest.is_some()) {
            return Err(of_record(error));
        }
        let read = if matches!(self.readers[..], [(_, Expr::Item(_)), ..]) { input.item } else { input.document };
        read.has_matched.set(false);
        self.fill_columns(input)
            .map_err(|it| if not_json.as_ref() == Some(&it.error) { of_record(it.error) } else { it })?;
        if let [(_, Expr::Path(first) | Expr::Item(first)), ..] = self.readers[..]
            && !read.has_matched.get()
            && self.is_empty_row()
        {
            return Err(of_record(format!("the payload has none of the view's fields, such as {}", first.text)));
        }
        Ok(true)
    }

    /// For a source without any of the fields: whether that leaves a column null, and none has a default.
    fn is_empty_row(&self) -> bool {
        let is_null = |at: usize| self.row[at] == Value::Null;
        let has_default = |at: usize| {
            let is_default = |it: &Expr| matches!(it, Expr::Call(Function::Coalesce, _) | Expr::Meta(Meta::Payload));
            !is_null(at) && self.view.all_columns().nth(at).is_some_and(|column| column.expr.find(is_default).is_some())
        };
        self.readers.iter().any(|(at, _)| is_null(*at)) && !self.readers.iter().any(|(at, _)| has_default(*at))
    }

    fn fill_columns(&mut self, input: &Input<'_, 'a>) -> Result<(), Rejected<'v>> {
        let mut bytes = 0;
        self.row.clear();
        for column in self.view.all_columns() {
            let rejected = |error| Rejected { column: Some(&column.name), error };
            let times = Times { format: &column.format, ..input.times };
            let value = column.expr.value(&Input { times, ..*input }).and_then(|it| it.cast(column.kind, times));
            if let Ok(Value::Text(text)) = &value {
                bytes += text.len();
            }
            if bytes > MAX_ROW_BYTES {
                return Err(rejected(format!("the row has more than {} MiB", MAX_ROW_BYTES >> 20)));
            }
            self.row.push(value.map_err(rejected)?);
        }
        Ok(())
    }
}
