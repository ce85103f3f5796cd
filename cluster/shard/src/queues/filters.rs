//! The filters whose messages a shard queues. Every node needs them, to send the shard only those publishes.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use rookery_base::ids::{BrokerId, SessionId};
use rookery_base::level::Level;
use rookery_base::topics::validate_filter;
use serde::{Deserialize, Serialize};

use super::queued::Delivery;
use crate::{Outcome, ShardState};

/// What a shard wants workers to do with the messages of a filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Demand {
    /// Send them to the shard. A shared filter stands for a shared queue.
    Queue,
    /// Refuse them, because a queue is full. The filter may [have exceptions](rookery_base::topics::FilterWithExceptions).
    Refuse,
    /// Send few of them at a time, because each goes into up to so many queues.
    Fanout(u32),
    /// Make links wait, because a queue is full and its client is reading. Since level 14.
    Pace,
}

impl Demand {
    /// The demand for a filter that so many queues have. Their number is rounded up to a power of four, so that the
    /// shard seldom has to announce a change.
    fn fanout(queues: u32) -> Option<Self> {
        (queues > SMALL_FANOUT).then(|| Self::Fanout(4_u32.saturating_pow((queues - 1).ilog(4) + 1)))
    }
}

/// Up to so many queues behind a filter, a message costs its shard little more than its bytes.
const SMALL_FANOUT: u32 = 16;

/// The number of queues behind each filter and demand.
pub(crate) type FilterCounts = OrdMap<(BrokerId, Arc<str>, Demand), u32>;

/// A filter, and whether the shard has the demand for it now.
pub type FilterChange = ((BrokerId, Arc<str>, Demand), bool);

/// The filters of a shard at one time. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueuedFilters {
    /// Rises with every change, and is the same on all replicas.
    pub version: u64,
    pub(crate) counts: FilterCounts,
}

impl QueuedFilters {
    /// A version in which one queue has each of these filters.
    pub fn of_queues(version: u64, filters: impl IntoIterator<Item = (BrokerId, Arc<str>)>) -> Self {
        let counts = filters.into_iter().map(|(broker, filter)| ((broker, filter, Demand::Queue), 1_u32)).collect();
        Self { version, counts }
    }

    /// Whether the shard wants the messages of this filter.
    pub fn queues(&self, (broker, filter): &(BrokerId, Arc<str>)) -> bool {
        self.counts.contains_key(&(*broker, filter.clone(), Demand::Queue))
    }

    /// What differs from `earlier`. If this was made from `earlier`, the time follows the number of changes.
    pub fn changes_since(&self, earlier: &Self) -> Vec<FilterChange> {
        let changes = earlier.counts.diff(&self.counts).filter_map(|change| match change {
            DiffItem::Add(filter, _) => Some((filter.clone(), true)),
            DiffItem::Remove(filter, _) => Some((filter.clone(), false)),
            DiffItem::Update { .. } => None,
        });
        changes.collect()
    }
}

/// Whether a subscription with these options gets messages through its session's queue.
pub fn is_queued(filter: &str, options: Option<u64>) -> bool {
    options.is_some_and(|options| Delivery::by(options).qos > 0)
        && validate_filter(filter).is_ok_and(|parsed| parsed.share.is_none())
}

impl ShardState {
    pub(crate) fn has_queues(&self) -> bool {
        self.level >= Level::REPLICATED_QUEUES
    }

    pub(crate) fn has_work_queues(&self) -> bool {
        self.level >= Level::WORK_QUEUES
    }

    /// The options of a session's subscription have changed. `None` stands for no subscription.
    pub(crate) fn note_subscription(
        &mut self,
        (broker, session): (BrokerId, SessionId),
        filter: &Arc<str>,
        (before, now): (Option<u64>, Option<u64>),
    ) {
        if !self.has_queues() {
            return;
        }
        self.subscribers.set(broker, session, filter, now);
        self.notes.set_filter(session, filter, now.is_some());
        let is_queued_now = is_queued(filter, now);
        if is_queued(filter, before) != is_queued_now {
            self.count_filter((broker, filter, Demand::Queue), is_queued_now);
            if let Some(demand) = self.announced_demand(session.into()) {
                for part in self.restrictions.narrow(session.into(), filter) {
                    self.count_filter((broker, &part, demand), is_queued_now);
                }
            }
        }
    }

    /// One more queue has this demand, or one less.
    pub(crate) fn count_filter(&mut self, (broker, filter, demand): (BrokerId, &Arc<str>, Demand), is_more: bool) {
        let key = (broker, filter.clone(), demand);
        let before = self.filter_counts.get(&key).copied().unwrap_or(0);
        let count = if is_more { before + 1 } else { before.saturating_sub(1) };
        match count {
            0 => self.filter_counts.remove(&key),
            count => self.filter_counts.insert(key, count),
        };
        if count == u32::from(is_more) {
            self.queues.filters_version = self.queues.filters_version.wrapping_add(1);
            self.queues.news.filters.push((self.queues.filters_version, ((broker, filter.clone(), demand), is_more)));
        }
        let [was, is] = [before, count].map(Demand::fanout);
        if demand == Demand::Queue && was != is {
            was.into_iter().for_each(|fanout| self.count_filter((broker, filter, fanout), false));
            is.into_iter().for_each(|fanout| self.count_filter((broker, filter, fanout), true));
        }
    }

    /// Counts the filters of all queues.
    pub(crate) fn count_filters(&mut self) {
        let mut all = Vec::new();
        let mut count = |broker, filter, demand| all.push((broker, filter, demand));
        for (key, session) in self.sessions.iter().filter(|_| self.has_queues()) {
            let queued = session.subscriptions.iter().filter(|(filter, it)| is_queued(filter, Some(**it)));
            queued.for_each(|(filter, _)| count(key.broker, filter.clone(), Demand::Queue));
        }
        self.for_staged_filters(|broker, filter| count(broker, filter, Demand::Queue));
        let with_members = self.queues.shared.iter().filter(|(_, shared)| !shared.members.is_empty());
        for key in with_members.map(|(key, _)| key).chain(self.queues.partitions.keys()) {
            count(key.broker, key.client.clone(), Demand::Queue);
        }
        for (broker, (_, queues)) in &self.queues.refusing {
            for (queue, demand) in queues.iter().filter_map(|id| Some((*id, self.announced_demand(*id)?))) {
                self.filters_of(queue).into_iter().for_each(|filter| count(*broker, filter, demand));
            }
        }
        // In sorted order, each insertion finds its path in the processor's cache.
        all.sort_unstable();
        let mut counts = FilterCounts::new();
        for same in all.chunk_by(|one, next| one == next) {
            let ((broker, filter, demand), queues) = (&same[0], u32::try_from(same.len()).unwrap_or(u32::MAX));
            counts.insert((*broker, filter.clone(), *demand), queues);
            let fanout = Demand::fanout(queues).filter(|_| *demand == Demand::Queue);
            counts.extend(fanout.map(|fanout| ((*broker, filter.clone(), fanout), 1_u32)));
        }
        self.filter_counts = counts;
    }

    /// `None` until the shard has queues.
    pub(crate) fn queued_filters(&self) -> Option<QueuedFilters> {
        let filters = || QueuedFilters { version: self.queues.filters_version, counts: self.filter_counts.clone() };
        self.has_queues().then(filters)
    }

    /// The version of [`ShardState::queued_filters`].
    pub(crate) fn filters_version(&self) -> Option<u64> {
        self.has_queues().then_some(self.queues.filters_version)
    }

    /// The answer to `changes` of subscriptions that the shard has stored, if nodes must learn filters before SUBACK.
    pub(crate) fn filters_to_await(&self, changes: &[(Arc<str>, Option<u64>)]) -> Option<Outcome> {
        let awaits = self.has_queues() && changes.iter().any(|(filter, options)| is_queued(filter, *options));
        awaits.then_some(Outcome::Subscribed { version: self.queues.filters_version })
    }
}
