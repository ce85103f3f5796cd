//! PURE. Tracks subscriptions that a shard is about to commit. The leader sends their filters to all nodes during the
//! commit, so the SUBACK comes one round trip sooner
//! ([why this is safe](../../../docs/internals/feeds.md#early-filters)).
//!
//! An expectation may be dropped at any time. Its SUBACK then waits until all nodes have the committed version.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::ids::Incarnation;
use rookery_shard::QueuedFilters;
use rookery_shard::dispatch::LinkId;

use super::wire::{Announced, Filter, Reply};

/// Most subscriptions that a shard expects at a time.
const MOST_EXPECTED: usize = 64;
/// Most filters of one of them, and most bytes of each filter.
const MOST_FILTERS: usize = 16;
const FILTER_BYTES: usize = 256;

/// Whether a subscription to these filters may be expected.
pub(super) fn fits(filters: &[Filter]) -> bool {
    (1..=MOST_FILTERS).contains(&filters.len()) && filters.iter().all(|(_, filter)| filter.len() <= FILTER_BYTES)
}

#[derive(Debug, Default)]
pub(super) struct Expectations {
    /// By their numbers, which rise.
    pending: BTreeMap<u64, Expectation>,
    last: u64,
    links: BTreeMap<LinkId, Told>,
}

#[derive(Debug)]
struct Expectation {
    link: LinkId,
    ticket: u64,
    filters: Vec<Filter>,
}

/// What was sent on a link.
#[derive(Debug, Default)]
struct Told {
    node: Incarnation,
    /// The filters that the node has besides those of its version.
    early: BTreeSet<Filter>,
    /// The number of the last expectation that was sent, and of the last one that the node has confirmed.
    sent: u64,
    seen: u64,
}

impl Expectations {
    /// Drops all expectations: a node that reconnects discards its early filters, even those that it has confirmed.
    pub(super) fn begin_link(&mut self, link: LinkId, node: Incarnation) {
        self.pending.clear();
        self.links.insert(link, Told { node, ..Told::default() });
    }

    pub(super) fn end_link(&mut self, link: LinkId) {
        self.links.remove(&link);
        self.pending.retain(|_, it| it.link != link);
    }

    pub(super) fn expect(&mut self, link: LinkId, ticket: u64, filters: Vec<Filter>) {
        if self.pending.len() < MOST_EXPECTED {
            self.last += 1;
            self.pending.insert(self.last, Expectation { link, ticket, filters });
        }
    }

    pub(super) fn forget(&mut self, link: LinkId, ticket: u64) {
        self.pending.retain(|_, it| (it.link, it.ticket) != (link, ticket));
    }

    pub(super) fn seen(&mut self, link: LinkId, number: u64) {
        self.links.entry(link).and_modify(|told| told.seen = told.seen.max(number));
    }

    /// The links whose nodes wait for [`Reply::Announced`].
    pub(super) fn waiting(&self) -> impl Iterator<Item = LinkId> {
        self.pending.values().map(|it| it.link)
    }

    /// The version `now` is sent on a link, after the version `before`.
    pub(super) fn on_version(&mut self, link: LinkId, before: &QueuedFilters, now: &QueuedFilters) {
        self.pending.retain(|_, it| it.filters.iter().all(|filter| now.queues(filter) || !before.queues(filter)));
        self.links.entry(link).and_modify(|told| told.early.retain(|filter| !now.queues(filter)));
    }

    /// The changes of a link's early filters. `sent` is its version, and `now` that of the shard.
    pub(super) fn next_early(&mut self, link: LinkId, sent: &QueuedFilters, now: &QueuedFilters) -> Option<Reply> {
        let told = self.links.get_mut(&link)?;
        let is_wanted =
            |filter: &Filter| now.queues(filter) || self.pending.values().any(|it| it.filters.contains(filter));
        let unwanted = Vec::from_iter(told.early.iter().filter(|filter| !is_wanted(filter)).cloned());
        let mut changes = Vec::new();
        for filter in unwanted {
            told.early.remove(&filter);
            changes.push((filter, false));
        }
        let before = told.sent;
        for (number, expectation) in self.pending.range(before + 1..) {
            let new = expectation.filters.iter().filter(|it| !sent.queues(it) && told.early.insert((*it).clone()));
            changes.extend(new.map(|filter| (filter.clone(), true)));
            told.sent = *number;
        }
        (told.sent > before || !changes.is_empty()).then_some(Reply::Early(told.sent, changes))
    }

    /// Answers the expectations of a link whose filters are committed in `now`, and confirmed on every link.
    pub(super) fn next_announced(&mut self, link: LinkId, now: &QueuedFilters) -> Vec<Reply> {
        let confirmed = self.links.values().map(|told| told.seen).min().unwrap_or(0);
        let mut replies = Vec::new();
        self.pending.retain(|number, it| {
            let is_met = it.link == link && *number <= confirmed && it.filters.iter().all(|filter| now.queues(filter));
            if is_met {
                let nodes = self.links.values().map(|told| told.node).collect();
                replies.push(Reply::Announced(it.ticket, Announced { version: now.version, nodes }));
            }
            !is_met
        });
        replies
    }
}
