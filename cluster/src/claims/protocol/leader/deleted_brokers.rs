//! Has the shards remove what deleted brokers left.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_base::clock::Moment;
use rookery_base::ids::{BrokerId, GroupId};
use rookery_shard::Tally;
use tracing::info;

use super::{Action, LedShards, Metadata};

/// Time between two searches.
const SEARCH_EVERY: Duration = Duration::from_secs(5);
/// Most results of one search. The next one finds the others.
const MAX_FOUND: usize = 256;

/// The brokers that have something in a shard but are not in the metadata of this node.
#[derive(Debug, Default)]
pub struct DeletedBrokers {
    searched: Moment,
    /// Handled one after the other. First the metadata group must confirm that they are deleted.
    found: VecDeque<(GroupId, BrokerId)>,
}

impl DeletedBrokers {
    /// Searches the shards, unless the results of the last search are still being handled.
    pub fn find(&mut self, now: Moment, led: &LedShards, meta: &impl Metadata) -> Option<Action> {
        if now.since(self.searched) < SEARCH_EVERY || !self.found.is_empty() {
            return None;
        }
        self.searched = now;
        for (group, view) in led {
            let kept = view.tallies.iter().filter(|(_, tally)| Tally::keeps(tally)).map(|(broker, _)| *broker);
            self.found.extend(kept.filter(|broker| !meta.has_broker(*broker)).map(|broker| (*group, broker)));
        }
        self.found.truncate(MAX_FOUND);
        let brokers: Vec<BrokerId> = self.found.iter().map(|(_, broker)| *broker).collect();
        (!brokers.is_empty()).then_some(Action::FindDeleted(brokers))
    }

    /// The metadata group does not have these brokers. A broker is created before a shard has anything of it, so they
    /// are not new but deleted.
    pub fn found(&mut self, deleted: &[BrokerId], led: &LedShards) -> Option<Action> {
        self.found.retain(|(_, broker)| deleted.contains(broker));
        for (group, broker) in &self.found {
            info!(%group, %broker, "a shard forgets a deleted broker");
        }
        self.next(led)
    }

    /// A shard has removed a part of what a broker left. If `committed` is false, the next search finds the rest.
    pub fn forgotten(&mut self, committed: bool, led: &LedShards) -> Option<Action> {
        if !committed {
            self.found.pop_front();
        }
        self.next(led)
    }

    fn next(&mut self, led: &LedShards) -> Option<Action> {
        while let Some((group, broker)) = self.found.front() {
            if led.get(group).and_then(|view| view.tallies.get(broker)).is_some_and(Tally::keeps) {
                return Some(Action::ForgetBroker(*group, *broker));
            }
            self.found.pop_front();
        }
        None
    }
}
