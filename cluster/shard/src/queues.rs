//! All queues of a shard.

pub(crate) mod append;
pub(crate) mod attempts;
pub(crate) mod ceiling;
pub(crate) mod dead_letters;
pub(crate) mod enqueue;
pub(crate) mod extras;
pub(crate) mod filters;
pub(crate) mod identities;
pub(crate) mod invariants;
pub(crate) mod once;
mod open_handshakes;
pub(crate) mod partitions;
pub(crate) mod queue;
pub(crate) mod queue_limits;
pub(crate) mod queued;
pub(crate) mod reading;
pub(crate) mod refusing;
pub(crate) mod remove;
pub(crate) mod shared;
pub(crate) mod subscribers;
pub(crate) mod terms;
pub(crate) mod trim;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use imbl::OrdMap;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, Epoch, Incarnation, QueueId, SessionId, WorkerId};
use rookery_base::small_map::deserialize_tree;
use rookery_storage::messages::{Key, Retention};
use serde::{Deserialize, Serialize};

use self::ceiling::{Reserved, Reserves};
use self::extras::BrokerExtras;
use self::identities::IdentityUsage;
use self::once::Seen;
use self::partitions::NamedPartition;
use self::queue::{Progress, Queue};
use self::queue_limits::{QueueLimits, QueueSize};
use self::shared::SharedQueue;
use super::news::{Fate, Messages, News};
use super::worker_api::Owner;
use super::{ClaimKey, Claimant, Outcome, Refusal, ShardState};

/// About the bytes that a message takes in a file besides its topic and content.
const STORED_OVERHEAD: u64 = 16;

/// What the queues of each broker hold in a shard. Only brokers that have messages there. Cheap to clone.
pub type QueueUsage = OrdMap<BrokerId, QueueSize>;

/// Consecutive messages of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueSpan {
    /// The client, or the shared subscription.
    pub owner: ClaimKey,
    /// The first message.
    pub from: Key,
    /// The position after the last one.
    pub end: u64,
    /// The position of the queue's next message.
    pub next: u64,
}

/// The queues of a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Queues {
    /// Those of all sessions and shared subscriptions. Change them with [`Queues::change`].
    /// They are boxed, because rising IDs leave half of the places in a B-tree empty.
    #[serde(deserialize_with = "deserialize_tree")]
    pub(super) by_id: BTreeMap<QueueId, Box<Queue>>,
    /// The shared subscriptions that have a queue, by their whole filters.
    pub(super) shared: BTreeMap<ClaimKey, SharedQueue>,
    /// Those among them that are partitions of named queues.
    pub(super) partitions: BTreeMap<ClaimKey, NamedPartition>,
    /// The number of each worker's next item.
    pub(super) streams: BTreeMap<(Incarnation, WorkerId), u64>,
    pub(super) seen: Seen,
    /// The ID that each moved session had before its first move.
    #[serde(skip)]
    pub(super) original_ids: BTreeMap<QueueId, SessionId>,
    /// The full queues for which publishes are refused or links wait, and the limits that they have reached.
    pub(super) refusing: BTreeMap<BrokerId, (QueueLimits, BTreeSet<QueueId>)>,
    /// Whether a backup is being restored. Its sessions keep their IDs, so any queue may be yet to come.
    pub(super) is_restoring: bool,
    /// About the bytes that all finished messages took in files. It wraps.
    pub(super) finished_bytes: u64,
    /// See [`super::ShardView::queue_commands`].
    pub(super) commands: u64,
    /// See [`super::QueuedFilters::version`].
    pub(super) filters_version: u64,
    /// Derived from `by_id`.
    #[serde(skip)]
    pub(super) usage: QueueUsage,
    /// Derived from `by_id`.
    #[serde(skip)]
    pub(super) identities: IdentityUsage,
    /// When queues may have an expired message. Derived from `by_id`.
    #[serde(skip)]
    pub(super) due: BTreeSet<(UnixMillis, QueueId)>,
    /// The number of jobs with [attempts](attempts::Attempts) of each broker that has any. Derived from `by_id`.
    #[serde(skip)]
    pub(super) attempted: BTreeMap<BrokerId, usize>,
    /// Derived from `by_id`.
    #[serde(skip)]
    pub(super) reserves: Reserves,
    /// Stored in [`extras::Tables`].
    #[serde(skip)]
    pub(super) brokers: BTreeMap<BrokerId, BrokerExtras>,
    #[serde(skip)]
    pub(super) news: News,
}

impl Queues {
    /// Whether the shard has never had a queue, or taken a publish.
    pub(super) fn are_unused(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn note_command(&mut self) {
        self.commands = self.commands.wrapping_add(1);
    }

    /// The session with this queue has that owner now.
    pub(super) fn set_owner(&mut self, session: SessionId, owner: Option<Owner>) {
        self.change(session.into(), |queue| queue.identity = owner.map(Into::into));
    }

    pub(super) fn add(&mut self, id: QueueId, owner: &ClaimKey) {
        self.by_id.entry(id).or_insert_with(|| Box::new(Queue::new(owner.clone())));
    }

    /// Changes a queue, and what is derived from it. `None` if there is no such queue.
    pub(super) fn change<T>(&mut self, id: QueueId, change: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        let queue = self.by_id.get_mut(&id)?;
        let (size, due, next) = (queue.size(), queue.due(), queue.next());
        let (attempted, identity) = (queue.attempted(), queue.identity);
        let reserved = Reserved::by(queue);
        let result = change(queue);
        if Reserved::by(queue) != reserved {
            self.reserves.replace(queue.owner.broker, id, reserved, Reserved::by(queue));
        }
        debug_assert!(queue.next() >= next, "a position was used twice");
        if queue.attempted() != attempted {
            let count = self.attempted.entry(queue.owner.broker).or_default();
            *count = *count + queue.attempted() - attempted;
            if *count == 0 {
                self.attempted.remove(&queue.owner.broker);
            }
        }
        if queue.size() != size {
            let held = self.usage.entry(queue.owner.broker).or_default();
            *held = *held + queue.size() - size;
            if held.messages == 0 {
                self.usage.remove(&queue.owner.broker);
            }
        }
        if queue.identity == identity {
            self.identities.resize(queue.owner.broker, identity, size, queue.size());
        } else {
            self.identities.resize(queue.owner.broker, identity, size, QueueSize::default());
            self.identities.resize(queue.owner.broker, queue.identity, QueueSize::default(), queue.size());
        }
        let finished = size + QueueSize { messages: queue.next() - next, bytes: 0 } - queue.size();
        if finished.messages > 0 {
            let bytes = finished.messages.saturating_mul(STORED_OVERHEAD).saturating_add(finished.bytes);
            self.finished_bytes = self.finished_bytes.wrapping_add(bytes);
        }
        if queue.due() != due {
            due.into_iter().for_each(|at| _ = self.due.remove(&(at, id)));
            self.due.extend(queue.due().map(|at| (at, id)));
        }
        Some(result)
    }

    /// Notes what has become of `count` messages of a queue. A log is meant to lose its oldest messages.
    pub(super) fn report(&mut self, id: QueueId, fate: Fate, count: u64, messages: impl FnOnce() -> Messages) {
        if let Some(queue) = self.by_id.get(&id).filter(|queue| queue.keep_s().is_none()) {
            self.news.add(&queue.owner, fate, count, messages);
        }
    }
}

impl ShardState {
    /// The queue of a session or of a shared subscription.
    pub fn queue(&self, id: impl Into<QueueId>) -> Option<&Queue> {
        self.queues.by_id.get(&id.into()).map(Box::as_ref)
    }

    /// What the queues of each broker hold.
    pub fn queue_usage(&self) -> &QueueUsage {
        &self.queues.usage
    }

    /// See [`super::ShardView::queue_commands`].
    pub fn queue_commands(&self) -> u64 {
        self.queues.commands
    }

    /// The first messages from `from` on, in any queue.
    pub fn next_span(&self, from: Key) -> Option<QueueSpan> {
        self.next_span_through(from, Key::END.queue)
    }

    /// The same, in the queues up to `last`.
    pub(super) fn next_span_through(&self, from: Key, last: QueueId) -> Option<QueueSpan> {
        self.queues.by_id.range(from.queue..=last).find_map(|(id, queue)| {
            let first = if *id == from.queue { from.position } else { 0 };
            let Range { start, end } = queue.waiting().within(first..u64::MAX).find(|range| !range.is_empty())?;
            Some(QueueSpan {
                owner: queue.owner.clone(),
                from: Key { queue: *id, position: start },
                end,
                next: queue.next(),
            })
        })
    }

    /// Changes a queue in a way that may leave it room for further publishes.
    pub(super) fn change_queue<T>(
        &mut self,
        id: impl Into<QueueId>,
        change: impl FnOnce(&mut Queue) -> T,
    ) -> Option<T> {
        let id = id.into();
        let result = self.queues.change(id, change);
        self.admit_if_room(id);
        result
    }

    /// Gives a session its queue, if the shard has queues.
    pub(super) fn add_queue(&mut self, key: &ClaimKey, session: SessionId) {
        if self.has_queues() {
            self.queues.add(session.into(), key);
        }
    }

    /// Removes a queue. `fate` is that of its messages.
    pub(super) fn end_queue(&mut self, id: QueueId, fate: Fate) {
        let Some(waiting) = self.queue(id).map(|queue| queue.waiting().clone()) else { return };
        for positions in waiting.ranges() {
            self.queues.report(id, fate, positions.end - positions.start, || Messages::Stored(id, positions.clone()));
        }
        self.queues.change(id, |queue| queue.finish(&waiting, 0));
        self.stop_refusing(id);
        self.queues.by_id.remove(&id);
        self.queues.original_ids.remove(&id);
    }

    /// Forgets what the shard remembers for a broker's queues, if it has none any more.
    pub(super) fn forget_if_no_queues(&mut self, broker: BrokerId) {
        if !self.tally(broker).has_queues() {
            self.subscribers.forget(broker);
            self.queues.seen.forget(broker);
            self.queues.brokers.remove(&broker);
            self.count_handshakes(broker);
        }
    }

    /// Takes the report of `by`, which counts only while `by` serves the client under `epoch`. A late one could
    /// otherwise finish the messages of the client's next session.
    pub(super) fn progress(&mut self, key: &ClaimKey, by: Claimant, epoch: Epoch, progress: &Progress) -> Outcome {
        let serves = self.records.get(key).is_some_and(|it| it.held.claim.by == by && it.held.epoch == epoch);
        let Some(session) = self.sessions.get(key).filter(|_| serves) else {
            return Outcome::Refused(Refusal::Superseded);
        };
        if self.change_queue(session.id, |queue| queue.advance(progress)).is_some() {
            self.queues.note_command();
        }
        if let Some(filter) = &progress.retained_queued {
            self.retained_queued(key, epoch, filter);
        }
        let has_stopped = self.has_stopped(key);
        if let Some(revocation) = self.pending.get_mut(key) {
            revocation.has_stopped = has_stopped;
        }
        Outcome::Done
    }

    /// See [`super::Revocation::has_stopped`].
    pub(super) fn has_stopped(&self, key: &ClaimKey) -> bool {
        self.sessions.get(key).and_then(|session| self.queue(session.id)).is_some_and(Queue::has_stopped)
    }

    /// Derives what a snapshot lacks of the queues. False if no shard can have made them.
    pub(super) fn derive_queues(&mut self) -> bool {
        let sessions = self.sessions.iter().map(|(key, session)| (QueueId::from(session.id), key));
        let Queues { by_id, shared, partitions, streams, usage, due, attempted, reserves, .. } = &mut self.queues;
        let further = partitions.iter().flat_map(|(key, it)| it.further_queues().map(move |id| (id, key)));
        let owners: BTreeMap<QueueId, &ClaimKey> =
            sessions.chain(shared.iter().map(|(key, it)| (it.id, key))).chain(further).collect();
        for (id, queue) in by_id {
            let Some(owner) = owners.get(id).filter(|_| queue.is_sound()) else { return false };
            queue.owner = (*owner).clone();
            if queue.size().messages > 0 {
                let held = usage.entry(owner.broker).or_default();
                *held = *held + queue.size();
            }
            due.extend(queue.due().map(|at| (at, *id)));
            reserves.replace(owner.broker, *id, None, Reserved::by(queue));
            if queue.attempted() > 0 {
                *attempted.entry(owner.broker).or_default() += queue.attempted();
            }
        }
        streams.values().all(|next| *next < u64::MAX / 2)
    }

    /// Tells the message store which messages it must keep, and which it may delete.
    pub(super) fn retention(&self) -> Retention {
        let first_of = |queue: u64| Key { queue: QueueId(queue), position: 0 };
        let (mut needed, mut to_come) = (Vec::new(), Vec::new());
        // One pass, because reading a queue of a large shard usually misses the CPU cache.
        for (&QueueId(id), queue) in &self.queues.by_id {
            let key = |position| first_of(id).plus(position);
            needed.extend(queue.waiting().ranges().iter().map(|range| key(range.start)..key(range.end)));
            to_come.push(key(queue.next())..first_of(id.saturating_add(1)));
        }
        to_come.push(first_of(if self.queues.is_restoring { 0 } else { self.last_epoch.0 + 1 })..Key::END);
        self.retain_staged(&mut needed, &mut to_come);
        Retention::new(needed.into(), to_come)
    }
}
