//! Moves messages between the backlog of a partition and its dead letters. Both queues are in one shard, so a message is
//! always in exactly one of them.

use rookery_base::ids::QueueId;
use rookery_storage::messages::{Key, Positions};

use crate::{ClaimKey, Outcome, Queue, Queued, QueuedMessage, ShardState, StoredMessage};

impl ShardState {
    /// The dead letters of a partition. `None` if its queue never had a `max_deliveries`.
    pub fn dead_letters_of(&self, key: &ClaimKey) -> Option<(QueueId, &Queue)> {
        let id = self.queues.partitions.get(key)?.options.dead_letters?;
        Some((id, self.queue(id)?))
    }

    /// The other one of the two queues.
    fn counterpart(&self, from: QueueId) -> Option<QueueId> {
        let key = &self.queue(from)?.owner;
        let (work, dead_letters) = (self.work_of(key)?.0, self.dead_letters_of(key)?.0);
        [(work, dead_letters), (dead_letters, work)].into_iter().find(|(one, _)| *one == from).map(|(_, other)| other)
    }

    /// Moves messages to the end of the other queue, as long as that has room. Skips those that have left `from`, so the
    /// command may be repeated.
    pub(crate) fn move_messages(&mut self, from: QueueId, messages: &[StoredMessage], queued: &mut Queued) -> Outcome {
        let Some(to) = self.counterpart(from) else { return Outcome::Moves { moved: 0, is_full: false } };
        let (mut moved, mut bytes, mut is_full) = (Positions::default(), 0, false);
        for StoredMessage { position, tag, body } in messages {
            let waits = self.queue(from).is_some_and(|queue| queue.waiting().contains(*position));
            if !waits || moved.contains(*position) || self.is_assigned(from, *position) {
                continue;
            }
            let Some(message) = QueuedMessage::decode(body) else { continue };
            // As a dead letter, it would stay beyond the ceiling and no longer count in the reserve.
            let is_excess = self.queue(from).and_then(Queue::excess).is_some_and(|it| it.positions.contains(*position));
            let Some(next) = self.queue(to).filter(|queue| !is_excess && queue.has_room_for(&message)).map(Queue::next)
            else {
                is_full = true;
                break;
            };
            self.queues.change(to, |queue| queue.put(next, &message));
            queued.add_stored(Key { queue: to, position: next }, *tag, body);
            moved.insert(*position..position + 1);
            bytes += message.bytes();
        }
        self.change_queue(from, |queue| queue.finish(&moved, bytes));
        self.note_if_shared(from);
        self.queues.note_command();
        Outcome::Moves { moved: moved.count(), is_full }
    }

    fn is_assigned(&self, id: QueueId, position: u64) -> bool {
        let shared = self.queue(id).and_then(|queue| self.queues.shared.get(&queue.owner));
        shared.is_some_and(|shared| shared.id == id && shared.assigned.values().any(|it| it.position == position))
    }
}
