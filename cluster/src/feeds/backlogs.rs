//! Reads and removes queued messages for administrators, on the leader of their shard.

use std::ops::Range;

use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, ClientId, Epoch, GroupId, QueueId};
use rookery_base::topics::Partition;
use rookery_shard::{
    Backlog, ClaimKey, Command, Drops, Outcome, QueueSize, QueuedMessage, Removal, Removed, ShardState, StoredMessage,
};
use rookery_storage::messages::{Amount, Key, Message, Positions};
use rookery_storage::retained::Lag;
use serde::{Deserialize, Serialize};

use super::Feeds;
use super::replica::Replica;

/// A removal of at most so many messages reads their sizes.
const MEASURED_MESSAGES: u64 = 1000;
/// It stops reading after so many bytes.
const MEASURED_BYTES: u64 = 64 << 20;
/// What one command sends back from the dead letters. The last message may exceed the bytes.
const RETRY_BATCH: Amount = Amount { messages: 1000, bytes: 256 << 10 };
/// Most such commands for one request, so that the reply comes in time.
const RETRY_BATCHES: usize = 16;
/// For how long after its last drop a broker is among [`Feeds::recent_drops`], milliseconds.
const RECENT_MILLIS: u64 = 3_600_000;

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
    /// The messages that it has dropped at a limit.
    pub drops: Option<Drops>,
}

/// A message of a backlog.
#[derive(Debug)]
pub struct BacklogEntry {
    /// Its position.
    pub position: u64,
    /// `None` if the store cannot read the message now.
    pub message: Option<Message>,
    /// How often a consumer of a named queue has got it without acknowledging it.
    pub deliveries: u32,
}

/// The result of sending dead letters back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retried {
    /// The number of dead letters that are jobs again.
    pub moved: u64,
    /// The number of selected ones that are still dead letters.
    pub remaining: u64,
    /// Whether the partition had no room for the next one.
    pub is_full: bool,
}

/// The last message that a queue of one broker has dropped at a limit, in one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastDrop {
    /// Its date.
    pub at: UnixMillis,
    /// The broker.
    pub broker: BrokerId,
    /// The client, the shared subscription or the partition.
    pub owner: ClientId,
}

/// The queue of a shared subscription.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SharedBacklog {
    /// `$share/NAME/FILTER`.
    pub name: ClientId,
    /// What it holds.
    pub size: QueueSize,
    /// Whether a member is connected.
    pub is_served: bool,
}

/// Turns the cluster times of `drops` into dates for people.
pub(super) fn drops_with_dates(drops: Drops, lag: Lag) -> Drops {
    Drops { first_at: lag.date_of(drops.first_at), last_at: lag.date_of(drops.last_at), ..drops }
}

impl Feeds {
    /// The leader's replica of a backlog's shard, with everything that is committed. `None` if this node is not the leader.
    async fn leading(&self, backlog: &Backlog) -> Option<(GroupId, Replica)> {
        let config = &self.0.config;
        let shard = config.meta.group_of(backlog.key().broker, &backlog.key().client);
        Some((shard, self.read_as_leader(shard).await?))
    }

    /// `None` if this node does not lead the backlog's shard. The inner `None`: there is no such session or partition.
    pub async fn backlog_head(&self, backlog: &Backlog) -> Option<Option<BacklogHead>> {
        let (_, replica) = self.leading(backlog).await?;
        let lag = self.0.config.host.lag();
        Some(replica.read(|state| {
            let (id, queue) = state.backlog(backlog)?;
            Some(BacklogHead {
                queue: id,
                next: queue.next(),
                size: queue.size(),
                reader: state.reader_of(backlog),
                drops: queue.drops().map(|drops| drops_with_dates(drops, lag)),
            })
        }))
    }

    /// The first messages at `positions`, if the backlog still has this `queue`. The last one may exceed the bytes of `most`.
    /// Their times are dates, not cluster times. `None` if this node does not lead the backlog's shard.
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
        let mut entries = spawn_blocking(move || replica.read_entries(queue, positions, most)).await.ok()?;
        let lag = self.0.config.host.lag();
        if lag != Lag::default() {
            for stored in entries.iter_mut().filter_map(|entry| entry.message.as_mut()) {
                if let Some(message) = QueuedMessage::decode(&stored.body) {
                    stored.body = QueuedMessage { queued_at: lag.date_of(message.queued_at), ..message }.encode();
                }
            }
        }
        Some(entries)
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

    /// Moves dead letters of a partition to the end of its jobs, if they are in this `queue`. Moves a bounded number, the
    /// oldest first. `None` if this node does not lead the partition's shard, or if the outcome is unknown.
    pub async fn retry_dead_letters(&self, key: ClaimKey, queue: QueueId, positions: Positions) -> Option<Retried> {
        let backlog = Backlog::DeadLetters(key);
        let (shard, replica) = self.leading(&backlog).await?;
        let mut retried = Retried::default();
        if !replica.has_queue(&backlog, queue) {
            return Some(retried);
        }
        let mut unread = positions.clone();
        for _ in 0..RETRY_BATCHES {
            let reader = replica.clone();
            let batch;
            (batch, unread) = spawn_blocking(move || reader.read_batch(queue, unread)).await.ok()?;
            if batch.is_empty() {
                break;
            }
            let applied = self.0.config.consensus.propose(shard, Command::Move(queue, batch).encode()).await.ok()?;
            let Ok(Outcome::Moves { moved, is_full }) = Outcome::decode(&applied.outcome) else { return None };
            retried.moved += moved;
            retried.is_full = is_full;
            if is_full {
                break;
            }
        }
        let waiting = replica.read(|state| state.queue(queue).map(|it| it.waiting().clone())).unwrap_or_default();
        retried.remaining = waiting.count() - waiting.without(&positions).count();
        Some(retried)
    }

    /// The drops of the last hour in the shards that this node leads: the last one for each shard and broker.
    pub fn recent_drops(&self) -> Vec<LastDrop> {
        let Some(now) = self.0.config.host.time() else { return Vec::new() };
        let lag = self.0.config.host.lag();
        let mut drops = Vec::new();
        for (_, replica) in self.led() {
            replica.read(|state| {
                let recent = state.last_drops().filter(|(_, at, _)| now.0.abs_diff(at.0) < RECENT_MILLIS);
                drops.extend(recent.map(|(broker, at, owner)| LastDrop {
                    at: lag.date_of(at),
                    broker,
                    owner: owner.clone(),
                }));
            });
        }
        drops
    }

    /// The queues of a broker's shared subscriptions, in the shards that this node leads.
    pub fn shared_backlogs(&self, broker: BrokerId) -> Vec<SharedBacklog> {
        let of_shard = |state: &ShardState| {
            let from = state.shared_queues().range(ClaimKey { broker, client: "".into() }..);
            let own = from.take_while(|(key, _)| key.broker == broker);
            Vec::from_iter(own.filter_map(|(key, shared)| {
                let queue = state.queue(shared.id)?;
                Some(SharedBacklog { name: key.client.clone(), size: queue.size(), is_served: queue.is_served() })
            }))
        };
        let all = self.led().flat_map(|(_, replica)| replica.read(of_shard));
        all.filter(|it| Partition::parse(&it.name).is_none()).collect()
    }

    /// The owners of at most `most` full queues for which links wait, in the shards that this node leads.
    pub fn slow_subscribers(&self, most: usize) -> Vec<ClaimKey> {
        let owners = |state: &ShardState| {
            let queues = state.paced_queues().filter_map(|(id, _)| state.queue(id));
            Vec::from_iter(queues.map(|queue| queue.owner().clone()).take(most))
        };
        self.led().flat_map(|(_, replica)| replica.read(owners)).take(most).collect()
    }
}

impl Replica {
    fn has_queue(&self, backlog: &Backlog, queue: QueueId) -> bool {
        self.read(|state| state.backlog(backlog).is_some_and(|(current, _)| current == queue))
    }

    /// The first consecutive `positions` whose messages are in the queue and in the store.
    fn first_span(&self, queue: QueueId, positions: &Range<u64>) -> Option<Range<u64>> {
        let span = self.machine.lock().next_stored_span_through(Key { queue, position: positions.start }, queue)?;
        let found = span.from.position..span.end.min(span.next).min(positions.end);
        (!found.is_empty()).then_some(found)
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
                entries.push(BacklogEntry { position: span.start, message: None, deliveries: 0 });
            }
            for (position, message) in (span.start..).zip(read) {
                bytes += message.body.len();
                entries.push(BacklogEntry { position, message: Some(message), deliveries: 0 });
            }
        }
        self.read(|state| {
            for entry in &mut entries {
                entry.deliveries = state.queue(queue).map_or(0, |it| it.attempts(entry.position).deliveries);
            }
        });
        entries
    }

    /// The first [`RETRY_BATCH`] of the readable messages at `positions`, and the positions behind them. Blocks.
    fn read_batch(&self, queue: QueueId, mut positions: Positions) -> (Vec<StoredMessage>, Positions) {
        let mut batch = Vec::new();
        let mut room = RETRY_BATCH;
        while room.messages > 0
            && room.bytes > 0
            && let Some(range) = positions.ranges().first().cloned()
        {
            let entries = self.read_entries(queue, range.clone(), room);
            positions.remove_before(entries.last().map_or(range.end, |last| last.position + 1));
            for BacklogEntry { position, message, .. } in entries {
                room.messages -= 1;
                if let Some(Message { tag, body }) = message {
                    room.bytes = room.bytes.saturating_sub(body.len());
                    batch.push(StoredMessage { position, tag, body });
                }
            }
        }
        (batch, positions)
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
