//! The filters of all workers, peers and shards, as fingerprints.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_base::ids::BrokerId;
use rookery_base::topics::{FingerprintsMut, has_fingerprint};

use super::{Holder, InterestChange, Need};

/// A node has one table, and its workers get versions of it.
#[derive(Debug)]
pub struct InterestTable {
    seed: u64,
    brokers: BTreeMap<BrokerId, FingerprintsMut<(Holder, Need)>>,
}

impl InterestTable {
    /// An empty table. `seed` is a secret.
    pub fn new(seed: u64) -> Self {
        Self { seed, brokers: BTreeMap::new() }
    }

    /// Returns what workers must apply instead of `changes`: one [`InterestChange::Hashed`] for each broker stands for all
    /// of its filters that have fingerprints.
    pub fn apply(&mut self, changes: impl IntoIterator<Item = InterestChange>) -> Arc<[InterestChange]> {
        let (mut for_workers, mut changed) = (Vec::new(), BTreeMap::<BrokerId, bool>::new());
        for change in changes {
            match &change {
                InterestChange::Add { holder, broker, filter, need } if has_fingerprint(filter) => {
                    self.set(*broker, *holder, filter, Some(*need));
                    *changed.entry(*broker).or_default() |= change.is_new_here();
                }
                InterestChange::Remove { holder, broker, filter } if has_fingerprint(filter) => {
                    self.set(*broker, *holder, filter, None);
                    changed.entry(*broker).or_default();
                }
                InterestChange::Clear { holder } | InterestChange::Replace { holder } => {
                    for (broker, filters) in &mut self.brokers {
                        if filters.clear(&Need::ALL.map(|need| (*holder, need))) {
                            changed.entry(*broker).or_default();
                        }
                    }
                    for_workers.push(change);
                }
                _ => for_workers.push(change),
            }
        }
        for (broker, is_new_here) in changed {
            let filters = &self.brokers[&broker];
            for_workers.push(InterestChange::Hashed { broker, filters: filters.current().clone(), is_new_here });
            if filters.is_empty() {
                self.brokers.remove(&broker);
            }
        }
        for_workers.into()
    }

    fn set(&mut self, broker: BrokerId, holder: Holder, filter: &str, need: Option<Need>) {
        let filters = self.brokers.entry(broker).or_insert_with(|| FingerprintsMut::new(self.seed));
        for each in Need::ALL {
            match need == Some(each) {
                true => filters.insert(filter, (holder, each)),
                false => filters.remove(filter, (holder, each)),
            }
        }
    }
}
