//! Full queues of brokers that refuse further publishes. The shard announces their filters, and the publisher's worker
//! refuses before it sends anything. So no shard stores a message whose publisher is told to send it again.

use std::sync::Arc;

use rookery_base::ids::{BrokerId, QueueId};

use super::filters::{Demand, is_queued};
use super::queue_limits::QueueLimits;
use super::shared::inner_filter;
use crate::{Outcome, ShardState};

impl ShardState {
    /// The brokers that have such queues, with the limits that these have reached.
    pub fn refusing_brokers(&self) -> impl Iterator<Item = (BrokerId, QueueLimits)> {
        self.queues.refusing.iter().map(|(broker, (limits, _))| (*broker, *limits))
    }

    /// The broker has these limits now.
    pub(crate) fn change_limits(&mut self, broker: BrokerId, limits: QueueLimits) -> Outcome {
        if let Some((_, queues)) = self.queues.refusing.get(&broker).filter(|(known, _)| *known != limits) {
            let queues = queues.clone();
            queues.iter().for_each(|queue| self.stop_refusing(*queue));
            queues.iter().for_each(|queue| self.refuse_if_full(*queue, limits));
        }
        Outcome::Done
    }

    pub(crate) fn refuse_if_full(&mut self, id: QueueId, limits: QueueLimits) {
        if let Some(broker) = self.queue(id).filter(|queue| queue.refuses(limits)).map(|queue| queue.owner.broker)
            && self.queues.refusing.entry(broker).or_insert_with(|| (limits, Default::default())).1.insert(id)
        {
            self.filters_of(id).iter().for_each(|filter| self.count_filter((broker, filter, Demand::Refuse), true));
        }
    }

    pub(crate) fn admit_if_room(&mut self, id: QueueId) {
        if self.limits_refused_by(id).zip(self.queue(id)).is_some_and(|(limits, queue)| !queue.refuses(limits)) {
            self.stop_refusing(id);
        }
    }

    /// The limits that the queue has reached, if publishes for it are refused.
    pub(crate) fn limits_refused_by(&self, id: QueueId) -> Option<QueueLimits> {
        if self.queues.refusing.is_empty() {
            return None;
        }
        let (limits, queues) = self.queues.refusing.get(&self.queue(id)?.owner.broker)?;
        queues.contains(&id).then_some(*limits)
    }

    pub(crate) fn stop_refusing(&mut self, id: QueueId) {
        let Some(broker) = self.queue(id).map(|queue| queue.owner.broker) else { return };
        let Some((_, queues)) = self.queues.refusing.get_mut(&broker) else { return };
        let was_refusing = queues.remove(&id);
        if queues.is_empty() {
            self.queues.refusing.remove(&broker);
        }
        if was_refusing {
            self.filters_of(id).iter().for_each(|filter| self.count_filter((broker, filter, Demand::Refuse), false));
        }
    }

    /// The filters whose messages go into a queue.
    pub(crate) fn filters_of(&self, id: QueueId) -> Vec<Arc<str>> {
        let Some(owner) = self.queue(id).map(|queue| &queue.owner) else { return Vec::new() };
        match self.sessions.get(owner).filter(|session| id == session.id.into()) {
            Some(session) => {
                let queued =
                    session.subscriptions.iter().filter(|(filter, options)| is_queued(filter, Some(**options)));
                queued.flat_map(|(filter, _)| self.restrictions.narrow(id, filter)).collect()
            }
            None => Vec::from_iter(inner_filter(&owner.client)),
        }
    }
}
