//! The filters that have subscribers on this node.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdSet;

use super::Interest;
use crate::ids::{BrokerId, WorkerId};

/// The filters of a node, by broker and worker. Cloning copies no filters, so that a snapshot is taken under a lock and
/// encoded outside of it. Two of them are equal if they have the same filters, at whichever workers.
#[derive(Clone, Debug, Default)]
pub struct Interests(BTreeMap<BrokerId, ByWorker>);

/// Not empty, and no set in it is empty.
type ByWorker = BTreeMap<WorkerId, OrdSet<Arc<str>>>;

impl Interests {
    /// Whether any worker has the filter.
    pub(super) fn contains(&self, interest: &Interest) -> bool {
        self.0.get(&interest.broker).is_some_and(|workers| workers.values().any(|set| set.contains(&interest.filter)))
    }

    /// The workers that have filters of `broker`.
    pub(super) fn workers(&self, broker: BrokerId) -> Vec<WorkerId> {
        self.0.get(&broker).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    /// Adds a filter. Returns the worker's new number of filters for that broker, or `None` for a duplicate.
    pub(super) fn insert(&mut self, worker: WorkerId, interest: Interest) -> Option<usize> {
        let filters = self.0.entry(interest.broker).or_default().entry(worker).or_default();
        filters.insert(interest.filter).is_none().then(|| filters.len())
    }

    /// Removes a filter. Returns the worker's new number of filters for that broker, or `None` if it was not there.
    pub(super) fn remove(&mut self, worker: WorkerId, interest: &Interest) -> Option<usize> {
        let workers = self.0.get_mut(&interest.broker)?;
        let filters = workers.get_mut(&worker)?;
        filters.remove(&interest.filter)?;
        let left = filters.len();
        if left == 0 {
            workers.remove(&worker);
        }
        if workers.is_empty() {
            self.0.remove(&interest.broker);
        }
        Some(left)
    }

    /// Each filter once, in order.
    pub fn into_sorted(self) -> impl Iterator<Item = Interest> + Send {
        self.0.into_iter().flat_map(|(broker, workers)| {
            let mut filters: Vec<Arc<str>> = workers.into_values().flatten().collect();
            // This kind of sort only has to merge the workers' sorted sets.
            filters.sort();
            filters.dedup();
            filters.into_iter().map(move |filter| Interest { broker, filter })
        })
    }
}

impl FromIterator<Interest> for Interests {
    fn from_iter<I: IntoIterator<Item = Interest>>(interests: I) -> Self {
        let mut all = Self::default();
        interests.into_iter().for_each(|interest| _ = all.insert(WorkerId(0), interest));
        all
    }
}

impl PartialEq for Interests {
    fn eq(&self, other: &Self) -> bool {
        self.clone().into_sorted().eq(other.clone().into_sorted())
    }
}

impl Eq for Interests {}
