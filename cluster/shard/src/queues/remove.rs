//! Removes messages from a queue because an administrator has asked for it.

use rookery_base::ids::{Epoch, QueueId};
use rookery_storage::messages::Positions;
use serde::{Deserialize, Serialize};

use crate::news::{Fate, Messages};
use crate::{ClaimKey, Outcome, Queue, ShardState};

/// Names a queue that administrators can read and change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Backlog {
    /// The queue of a client's session.
    Session(ClaimKey),
    /// The jobs of one partition of a named queue.
    Jobs(ClaimKey),
    /// The dead letters of one partition.
    DeadLetters(ClaimKey),
}

impl Backlog {
    /// The key that decides its shard.
    pub fn key(&self) -> &ClaimKey {
        match self {
            Self::Session(key) | Self::Jobs(key) | Self::DeadLetters(key) => key,
        }
    }
}

/// The messages to remove from a backlog. Positions are never reused, so repeating a removal removes nothing newer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The backlog.
    pub backlog: Backlog,
    /// The queue that the backlog had when the administrator read it. A client's next session has another queue.
    pub queue: QueueId,
    /// The positions. Those without a message are ignored.
    pub positions: Positions,
    /// The positions and sizes of the messages that the leader has read. Each other message counts with the average size.
    pub sizes: Vec<(u64, u64)>,
}

/// The result of a [`Removal`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removed {
    /// The number of messages that the queue has lost.
    pub messages: u64,
    /// See [`ShardState::reader_of`]. That connection has asked for the removed messages by their positions, and may have some
    /// in memory. So the proposer disconnects the client.
    pub reader: Option<Epoch>,
}

impl ShardState {
    /// The queue of a backlog. `None` if there is no such session or partition, or the partition has no queue of dead letters.
    pub fn backlog(&self, backlog: &Backlog) -> Option<(QueueId, &Queue)> {
        match backlog {
            Backlog::Session(key) => {
                let id = self.sessions.get(key)?.id.into();
                Some((id, self.queue(id)?))
            }
            Backlog::Jobs(key) => self.work_of(key),
            Backlog::DeadLetters(key) => self.dead_letters_of(key),
        }
    }

    /// The epoch of the connection that reads a session's backlog.
    pub fn reader_of(&self, backlog: &Backlog) -> Option<Epoch> {
        let Backlog::Session(key) = backlog else { return None };
        let (_, queue) = self.backlog(backlog)?;
        if queue.is_served() { self.holder(key).map(|held| held.epoch) } else { None }
    }

    pub(crate) fn remove_messages(&mut self, removal: &Removal) -> Outcome {
        let id = removal.queue;
        let Some((_, queue)) = self.backlog(&removal.backlog).filter(|(current, _)| *current == id) else {
            return Outcome::Removed(Removed::default());
        };
        let waiting = removal.positions.ranges().iter().flat_map(|range| queue.waiting().within(range.clone()));
        let positions: Positions = waiting.collect();
        let removed = Removed { messages: positions.count(), reader: self.reader_of(&removal.backlog) };
        if positions.is_empty() {
            return Outcome::Removed(removed);
        }
        let bytes = bytes_of(queue, &positions, &removal.sizes);
        self.discard(id, &positions, bytes, Fate::Removed);
        self.queues.note_command();
        Outcome::Removed(removed)
    }

    /// Removes waiting messages, which have so many bytes, even if their delivery has begun.
    pub(crate) fn discard(&mut self, id: QueueId, positions: &Positions, bytes: u64, fate: Fate) {
        let Some(queue) = self.queue(id) else { return };
        let owner = queue.owner.clone();
        let is_session = self.sessions.get(&owner).is_some_and(|session| id == session.id.into());
        // Only the store knows which of the messages have QoS 2. The client may still hold their packet identifiers.
        let may_be_sent = queue.is_served() || positions.within(0..queue.state().maybe_sent).any(|it| !it.is_empty());
        self.change_queue(id, |queue| {
            queue.finish(positions, bytes);
            if is_session && may_be_sent {
                queue.lose_identifiers();
            }
        });
        if let Some(shared) = self.queues.shared.get_mut(&owner).filter(|shared| shared.id == id) {
            shared.assigned.retain(|_, assignment| !positions.contains(assignment.position));
        }
        for range in positions.ranges() {
            self.queues.report(id, fate, range.end - range.start, || Messages::Stored(id, range.clone()));
        }
        self.queues.news.shortened.push(id);
        self.note_if_shared(id);
    }
}

/// The total size of the messages at `positions`, which are all in the queue.
fn bytes_of(queue: &Queue, positions: &Positions, sizes: &[(u64, u64)]) -> u64 {
    let known = Vec::from_iter(sizes.iter().filter(|(at, _)| positions.contains(*at)).map(|(_, bytes)| *bytes));
    let average = queue.size().bytes / queue.size().messages.max(1);
    let unknown = positions.count().saturating_sub(known.len() as u64);
    known.into_iter().fold(unknown.saturating_mul(average), u64::saturating_add)
}
