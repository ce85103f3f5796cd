//! Tells this node's workers about changes of interest, in lists with tokens.

use std::collections::{BTreeMap, VecDeque};

use rookery_base::ids::WorkerId;
use rookery_shard::worker_api::{Holder, InterestChange, Need};

use super::{Changes, IN_FLIGHT, Interest, Interests, Output};

pub(super) struct Workers {
    /// Tokens that each worker has not seen yet, oldest first.
    unseen: Vec<VecDeque<u64>>,
    /// The last token.
    last: u64,
    next: List,
}

/// Changes for the workers. The messages of peers stay whole in it, so their size costs the exchange nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List(BTreeMap<Holder, Update>);

/// What has changed at one holder, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Update {
    /// A `Clear` or a `Replace`.
    reset: Option<InterestChange>,
    snapshot: Interests,
    changes: Vec<Changes>,
}

impl List {
    /// The number of changes; `None` if one of them clears a holder.
    pub fn count(&self) -> Option<usize> {
        self.0.values().map(|it| it.reset.is_none().then(|| it.changes.iter().map(Changes::len).sum::<usize>())).sum()
    }

    /// The changes, in order.
    pub fn into_changes(self) -> impl Iterator<Item = InterestChange> + Send {
        self.0.into_iter().flat_map(|(holder, Update { reset, snapshot, changes })| {
            let all = snapshot.into_sorted().map(|(it, need)| (it, Some(need))).chain(changes.into_iter().flatten());
            reset.into_iter().chain(all.map(move |(interest, need)| change(holder, interest, need)))
        })
    }
}

impl Workers {
    pub(super) fn new(count: u16) -> Self {
        Self { unseen: (0..count).map(|_| VecDeque::new()).collect(), last: 0, next: List::default() }
    }

    /// The token of the list that contains all changes up to now.
    pub(super) fn due(&self) -> u64 {
        self.last + u64::from(self.waiting())
    }

    /// The last token that all workers have seen.
    pub(super) fn seen_through(&self) -> u64 {
        self.unseen.iter().filter_map(|tokens| tokens.front()).min().map_or(self.last, |first| first - 1)
    }

    /// Only the last change of each filter is kept.
    pub(super) fn change_own(&mut self, worker: WorkerId, interest: Interest, need: Option<Need>) {
        // A worker knows its own filters. If it is the only one, nobody else must be told.
        if self.unseen.len() > 1 {
            let changes = &mut self.next.0.entry(Holder::Worker(worker)).or_default().changes;
            changes.resize_with(1, Changes::new);
            changes[0].insert(interest, need);
        }
    }

    pub(super) fn change(&mut self, holder: Holder, changes: Changes) {
        let all = &mut self.next.0.entry(holder).or_default().changes;
        // A peer has no more unacknowledged messages, unless new links repeat them.
        let earlier = if all.len() as u64 >= IN_FLIGHT { all.pop() } else { None };
        all.push(changes.union(earlier.unwrap_or_default()));
    }

    pub(super) fn clear(&mut self, holder: Holder) {
        self.next.0.insert(holder, Update { reset: Some(InterestChange::Clear { holder }), ..Update::default() });
    }

    /// `snapshot` has all filters of `holder`.
    pub(super) fn replace(&mut self, holder: Holder, snapshot: Interests) {
        let reset = self.next.0.remove(&holder).and_then(|it| it.reset).or(Some(InterestChange::Replace { holder }));
        self.next.0.insert(holder, Update { reset, snapshot, changes: Vec::new() });
    }

    pub(super) fn seen(&mut self, worker: WorkerId, token: u64) {
        let Some(tokens) = self.unseen.get_mut(usize::from(worker.0)) else { return };
        while tokens.front().is_some_and(|first| *first <= token) {
            tokens.pop_front();
        }
    }

    /// Posts the collected changes, unless the slowest worker has too many unseen lists.
    pub(super) fn flush(&mut self, out: &mut Vec<Output>) {
        if !self.waiting() || self.last - self.seen_through() >= IN_FLIGHT {
            return;
        }
        self.last += 1;
        let list = std::mem::take(&mut self.next);
        let has_news = |worker: &WorkerId| list.0.keys().any(|holder| *holder != Holder::Worker(*worker));
        let workers = Vec::from_iter((0..self.unseen.len() as u16).map(WorkerId).filter(has_news));
        workers.iter().for_each(|worker| self.unseen[usize::from(worker.0)].push_back(self.last));
        out.push(Output::Interest { workers, token: self.last, list });
    }

    fn waiting(&self) -> bool {
        !self.next.0.is_empty()
    }
}

fn change(holder: Holder, Interest { broker, filter }: Interest, need: Option<Need>) -> InterestChange {
    match need {
        Some(need) => InterestChange::Add { holder, broker, filter, need },
        None => InterestChange::Remove { holder, broker, filter },
    }
}
