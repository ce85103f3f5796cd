//! Tells this node's workers about changes of interest, in lists with tokens.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::{IN_FLIGHT, Interest, Output};
use crate::handle::{Holder, InterestChange, Need};
use crate::ids::WorkerId;

pub(super) struct Workers {
    /// Tokens that each worker has not seen yet, oldest first.
    unseen: Vec<VecDeque<u64>>,
    /// The last token.
    last: u64,
    /// Content of the next list: first, a `Clear` or a `Replace` for these holders.
    cleared: BTreeMap<Holder, InterestChange>,
    /// Then these filters changed. Only the last change of each filter counts.
    changed: BTreeMap<(Holder, Interest), Option<Need>>,
}

impl Workers {
    pub(super) fn new(count: u16) -> Self {
        Self {
            unseen: (0..count).map(|_| VecDeque::new()).collect(),
            last: 0,
            cleared: BTreeMap::new(),
            changed: BTreeMap::new(),
        }
    }

    /// The token of the list that contains all changes up to now.
    pub(super) fn due(&self) -> u64 {
        self.last + u64::from(self.waiting())
    }

    /// The last token that all workers have seen.
    pub(super) fn seen_through(&self) -> u64 {
        self.unseen.iter().filter_map(|tokens| tokens.front()).min().map_or(self.last, |first| first - 1)
    }

    pub(super) fn change(&mut self, holder: Holder, interest: Interest, need: Option<Need>) {
        // A worker knows its own filters. If it is the only one, nobody else must be told.
        if matches!(holder, Holder::Peer(_)) || self.unseen.len() > 1 {
            self.changed.insert((holder, interest), need);
        }
    }

    pub(super) fn clear(&mut self, holder: Holder) {
        self.changed.retain(|(of, _), _| *of != holder);
        self.cleared.insert(holder, InterestChange::Clear { holder });
    }

    /// The changes that follow are all filters of `holder`.
    pub(super) fn replace(&mut self, holder: Holder) {
        self.changed.retain(|(of, _), _| *of != holder);
        self.cleared.entry(holder).or_insert(InterestChange::Replace { holder });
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
        let cleared = std::mem::take(&mut self.cleared);
        let changed = std::mem::take(&mut self.changed);
        let mut list: Vec<(Holder, InterestChange)> = cleared.into_iter().collect();
        list.extend(changed.into_iter().map(|((holder, interest), need)| (holder, change(holder, interest, need))));
        let all: Arc<[InterestChange]> = list.iter().map(|(_, change)| change.clone()).collect();
        for (index, tokens) in self.unseen.iter_mut().enumerate() {
            let worker = WorkerId(index as u16);
            let own = Holder::Worker(worker);
            let changes = if list.iter().any(|(holder, _)| *holder == own) {
                list.iter().filter(|(holder, _)| *holder != own).map(|(_, change)| change.clone()).collect()
            } else {
                Arc::clone(&all)
            };
            if !changes.is_empty() {
                tokens.push_back(self.last);
                out.push(Output::Interest { worker, token: self.last, changes });
            }
        }
    }

    fn waiting(&self) -> bool {
        !self.cleared.is_empty() || !self.changed.is_empty()
    }
}

fn change(holder: Holder, Interest { broker, filter }: Interest, need: Option<Need>) -> InterestChange {
    match need {
        Some(need) => InterestChange::Add { holder, broker, filter, need },
        None => InterestChange::Remove { holder, broker, filter },
    }
}
