//! The filters that have subscribers on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdSet;
use rookery_base::ids::{BrokerId, WorkerId};
use rookery_shard::worker_api::Need;

use super::Interest;

/// The filters of a node, by broker and worker. Cloning copies no filters, so that a snapshot is taken under a lock and
/// encoded outside of it. Two of them are equal if they have the same filters, at whichever workers.
#[derive(Clone, Debug, Default)]
pub struct Interests(BTreeMap<BrokerId, ByWorker>);

/// Not empty, and no set in it is empty.
type ByWorker = BTreeMap<(WorkerId, Need), OrdSet<Arc<str>>>;

impl Interests {
    /// The need that includes those of all subscribers of the filter. `None` if it has none.
    pub(super) fn need(&self, interest: &Interest) -> Option<Need> {
        let all = self.0.get(&interest.broker)?.iter();
        all.filter(|(_, filters)| filters.contains(&interest.filter)).map(|((_, need), _)| *need).min()
    }

    /// Whether `worker` has the filter.
    pub(super) fn is_at(&self, worker: WorkerId, interest: &Interest) -> bool {
        let mut all = self.0.get(&interest.broker).into_iter().flatten();
        all.any(|((of, _), filters)| *of == worker && filters.contains(&interest.filter))
    }

    /// The workers that have filters of `broker`.
    pub(super) fn workers(&self, broker: BrokerId) -> Vec<WorkerId> {
        let mut workers = Vec::from_iter(self.0.get(&broker).into_iter().flatten().map(|((worker, _), _)| *worker));
        workers.dedup();
        workers
    }

    /// Adds a filter. Returns whether it is the worker's only one with this broker and need.
    pub(super) fn insert(&mut self, holder: (WorkerId, Need), interest: Interest) -> bool {
        let filters = self.0.entry(interest.broker).or_default().entry(holder).or_default();
        filters.insert(interest.filter).is_none() && filters.len() == 1
    }

    /// Removes a filter. Returns whether it was the worker's only one with this broker and need.
    pub(super) fn remove(&mut self, holder: (WorkerId, Need), interest: &Interest) -> bool {
        let Some(workers) = self.0.get_mut(&interest.broker) else { return false };
        let was_last =
            workers.get_mut(&holder).is_some_and(|it| it.remove(&interest.filter).is_some() && it.is_empty());
        if was_last {
            workers.remove(&holder);
        }
        if workers.is_empty() {
            self.0.remove(&interest.broker);
        }
        was_last
    }

    /// Each filter once, in order, with what its subscribers need.
    pub fn into_sorted(self) -> impl Iterator<Item = (Interest, Need)> + Send {
        self.0.into_iter().flat_map(|(broker, workers)| {
            let all = workers.into_iter().flat_map(|((_, need), set)| set.into_iter().map(move |it| (it, need)));
            let mut filters = Vec::from_iter(all);
            // This kind of sort only has to merge the workers' sorted sets.
            filters.sort();
            filters.dedup_by(|later, first| later.0 == first.0);
            filters.into_iter().map(move |(filter, need)| (Interest { broker, filter }, need))
        })
    }
}

impl FromIterator<(Interest, Need)> for Interests {
    fn from_iter<I: IntoIterator<Item = (Interest, Need)>>(interests: I) -> Self {
        let mut all = Self::default();
        interests.into_iter().for_each(|(interest, need)| _ = all.insert((WorkerId(0), need), interest));
        all
    }
}

impl PartialEq for Interests {
    fn eq(&self, other: &Self) -> bool {
        self.clone().into_sorted().eq(other.clone().into_sorted())
    }
}

impl Eq for Interests {}
