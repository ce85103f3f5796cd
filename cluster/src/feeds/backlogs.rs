//! Reads and removes queued messages for administrators, on the leader of their shard.

use std::ops::Range;

use rookery_base::blocking::spawn_blocking;
use rookery_base::ids::{Epoch, GroupId, QueueId};
use rookery_shard::{Backlog, Command, Outcome, QueueSize, QueuedMessage, Removal, Removed};
use rookery_storage::messages::{Amount, Key, Message};
use serde::{Deserialize, Serialize};

use super::Feeds;
use super::replica::Replica;

/// A removal of at most so many messages reads their sizes.
const MEASURED_MESSAGES: u64 = 1000;
/// It stops reading after so many bytes.
const MEASURED_BYTES: u64 = 64 << 20;

/// The queue of a backlog at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BacklogHead {
    /// The queue.
    pub queue: QueueId,
    /// The position of its next message.
    pub next: u64,
    /// What it holds.
    pub size: QueueSize,
    /// See [`ShardState::reader_of`](rookery_shard::ShardState::reader_of).
    pub reader: Option<Epoch>,
}

/// A message of a backlog.
#[derive(Debug)]
pub struct BacklogEntry {
    /// Its position.
    pub position: u64,
    /// `None` if the store cannot read the message now.
    pub message: Option<Message>,
}

impl Feeds {
    /// The leader's replica of a backlog's shard, with everything that is committed. `None` if this node is not the leader.
    async fn leading(&self, backlog: &Backlog) -> Option<(GroupId, Replica)> {
        let config = &self.0.config;
        let shard = config.meta.group_of(backlog.key().broker, &backlog.key().client);
        let replica = config.sources.replica(shard).filter(|_| config.consensus.status(shard).leads)?;
        config.consensus.linearize(shard).await.ok()?;
        Some((shard, replica))
    }

    /// `None` if this node does not lead the backlog's shard. The inner `None`: there is no such session or partition.
    pub async fn backlog_head(&self, backlog: &Backlog) -> Option<Option<BacklogHead>> {
        let (_, replica) = self.leading(backlog).await?;
        Some(replica.read(|state| {
            let (id, queue) = state.backlog(backlog)?;
            Some(BacklogHead { queue: id, next: queue.next(), size: queue.size(), reader: state.reader_of(backlog) })
        }))
    }

    /// The first messages at `positions`, if the backlog still has this `queue`. The last one may exceed the bytes of `most`.
    /// `None` if this node does not lead the backlog's shard.
    pub async fn read_backlog(
        &self,
        backlog: &Backlog,
        queue: QueueId,
        positions: Range<u64>,
        most: Amount,
    ) -> Option<Vec<BacklogEntry>> {
        let (_, replica) = self.leading(backlog).await?;
        if !replica.has_queue(backlog, queue) {
            return Some(Vec::new());
        }
        spawn_blocking(move || replica.read_entries(queue, positions, most)).await.ok()
    }

    /// Carries out a removal, whose sizes it fills in. `None` if this node does not lead the backlog's shard, or if the
    /// outcome is unknown.
    pub async fn remove_from_backlog(&self, mut removal: Removal) -> Option<Removed> {
        let (shard, replica) = self.leading(&removal.backlog).await?;
        if removal.positions.count() <= MEASURED_MESSAGES && replica.has_queue(&removal.backlog, removal.queue) {
            let (queue, ranges) = (removal.queue, removal.positions.ranges().to_vec());
            removal.sizes = spawn_blocking(move || replica.measure(queue, ranges)).await.ok()?;
        }
        let applied = self.0.config.consensus.propose(shard, Command::Remove(removal.into()).encode()).await.ok()?;
        match Outcome::decode(&applied.outcome) {
            Ok(Outcome::Removed(removed)) => Some(removed),
            _ => None,
        }
    }
}

impl Replica {
    fn has_queue(&self, backlog: &Backlog, queue: QueueId) -> bool {
        self.read(|state| state.backlog(backlog).is_some_and(|(current, _)| current == queue))
    }

    /// The first consecutive `positions` whose messages are in the queue and in the store.
    fn first_span(&self, queue: QueueId, positions: &Range<u64>) -> Option<Range<u64>> {
        let span = self.machine.lock().next_stored_span(Key { queue, position: positions.start })?;
        let found = span.from.position..span.end.min(span.next).min(positions.end);
        (span.from.queue == queue && !found.is_empty()).then_some(found)
    }

    /// Blocks.
    fn read_entries(&self, queue: QueueId, mut positions: Range<u64>, most: Amount) -> Vec<BacklogEntry> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        while entries.len() < most.messages
            && bytes < most.bytes
            && let Some(span) = self.first_span(queue, &positions)
        {
            let messages = (span.end - span.start).min((most.messages - entries.len()) as u64) as usize;
            let from = Key { queue, position: span.start };
            let read = self.source.store.read(from, Amount { messages, bytes: most.bytes - bytes }).unwrap_or_default();
            positions.start = span.start + read.len().max(1) as u64;
            // The store may also lack the message because a consumer has just acknowledged it.
            if read.is_empty() && self.first_span(queue, &(span.start..positions.start)).is_some() {
                entries.push(BacklogEntry { position: span.start, message: None });
            }
            for (position, message) in (span.start..).zip(read) {
                bytes += message.body.len();
                entries.push(BacklogEntry { position, message: Some(message) });
            }
        }
        entries
    }

    /// See [`Removal::sizes`]. Blocks.
    fn measure(&self, queue: QueueId, ranges: Vec<Range<u64>>) -> Vec<(u64, u64)> {
        let mut sizes = Vec::new();
        let mut total = 0;
        for position in ranges.into_iter().flatten() {
            let read = self.read_entries(queue, position..position + 1, Amount { messages: 1, bytes: 1 });
            let body = read.first().and_then(|entry| entry.message.as_ref()).map(|message| &message.body);
            if let Some(message) = body.and_then(|body| QueuedMessage::decode(body)) {
                sizes.push((position, message.bytes()));
                total += message.bytes();
            }
            if total >= MEASURED_BYTES {
                break;
            }
        }
        sizes
    }
}
