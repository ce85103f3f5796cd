//! Deletes what has moved away. It continues in the target, so no will is published and no drop is reported.

use std::collections::BTreeMap;

use rookery_base::ids::{BrokerId, QueueId};
use rookery_base::slots::SlotSet;

use crate::{ClaimKey, NoteId, ShardState};

/// Queues that one command deletes, and queues of all brokers that it looks at.
const EVICTED: usize = 1024;
const LOOKED_AT: usize = 65_536;

impl ShardState {
    /// Returns the queue at which to continue.
    pub(super) fn evict(&mut self, broker: BrokerId, slots: &SlotSet, from: QueueId) -> Option<QueueId> {
        let mut rest = self.queues.by_id.range(from..);
        let owners = rest.by_ref().take(LOOKED_AT).map(|(_, queue)| &queue.owner);
        let moved = owners.filter(|key| key.broker == broker && slots.has_client(broker, &key.client));
        let moved = Vec::from_iter(moved.take(EVICTED).cloned());
        let next = rest.next().map(|(id, _)| *id);
        if !moved.is_empty() {
            self.subscribers.forget(broker);
        }
        for key in &moved {
            self.evict_session(key);
            self.evict_shared(key);
        }
        next
    }

    pub(super) fn evict_session(&mut self, key: &ClaimKey) {
        let Some(session) = self.sessions.get(key) else { return };
        let id = session.id;
        for filter in session.subscriptions.keys() {
            self.notes.set_filter(id, filter, false);
        }
        self.remove_note(NoteId::Session(id));
        self.take_due(key);
        self.empty(id.into());
        self.end_session(key);
    }

    pub(super) fn evict_shared(&mut self, key: &ClaimKey) {
        let Some(id) = self.queues.shared.get(key).map(|shared| shared.id) else { return };
        self.empty(id);
        self.change_members(key, BTreeMap::clear);
        self.end_partition(key);
        self.end_shared_if_unused(key);
    }

    fn empty(&mut self, id: QueueId) {
        self.change_queue(id, |queue| queue.finish(&queue.waiting().clone(), 0));
    }
}
