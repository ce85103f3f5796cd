//! Keeps the queues of a broker near the operator's ceiling.
//!
//! 1. At the ceiling, only queues with a connection take messages. These messages are the queue's *excess*.
//! 2. All excess of a broker in a shard shares one reserve. A queue must leave as much of it free as it uses.
//! 3. If a connected queue lacks room there, offline queues drop their excess. So they never stop a connected client.
//! 4. A queue that refuses publishes drops nothing, and neither does one for which a link waits. Without room in the
//!    reserve, it is announced as full until its excess is gone. Refusing queues have a reserve of their own.
//! 5. Once the broker has room again, no message is excess any more.

use std::collections::{BTreeMap, BTreeSet};

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{BrokerId, QueueId};
use rookery_storage::messages::Positions;
use serde::{Deserialize, Serialize};

use super::filters::Demand;
use super::queue_limits::{Admission, Arrival, BrokerFill, QueueSize};
use crate::news::Fate;
use crate::{Queue, QueuedMessage, ShardState};

/// The reserves of all shards together are this fraction (1/4) of the ceiling.
const RESERVE_FRACTION: u64 = 4;
/// The smallest reserve of a shard. A client that keeps up needs room for the messages of a few round trips.
const LEAST_RESERVE: QueueSize = QueueSize { messages: 1024, bytes: 512 << 10 };
/// A leader reports a broker's usage at once when it has grown by this fraction (1/16) of [`ShardCeiling::share`].
const REPORT_FRACTION: u64 = 16;

/// A broker's ceiling, as it applies to one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardCeiling {
    /// What the other shards have left of the ceiling, as far as the proposer knows.
    room: QueueSize,
    /// The ceiling, divided by the number of shards.
    share: QueueSize,
}

impl ShardCeiling {
    /// For one of so many `shards`. The others hold `elsewhere`.
    pub fn new(ceiling: QueueSize, elsewhere: QueueSize, shards: usize) -> Self {
        let shards = shards.max(1) as u64;
        let share = QueueSize { messages: ceiling.messages / shards, bytes: ceiling.bytes / shards };
        Self { room: ceiling - elsewhere, share }
    }

    fn reserve(&self) -> QueueSize {
        QueueSize {
            messages: (self.share.messages / RESERVE_FRACTION).max(LEAST_RESERVE.messages),
            bytes: (self.share.bytes / RESERVE_FRACTION).max(LEAST_RESERVE.bytes),
        }
    }

    /// Whether the nodes must learn of this growth before the next periodic report.
    pub(crate) fn must_report(&self, before: QueueSize, now: QueueSize) -> bool {
        let has_grown = |before: u64, now: u64, share: u64| {
            let step = (share / REPORT_FRACTION).max(1);
            now / step > before / step
        };
        has_grown(before.messages, now.messages, self.share.messages)
            || has_grown(before.bytes, now.bytes, self.share.bytes)
    }
}

/// The messages that a queue has taken while its broker was at its ceiling.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Excess {
    pub positions: Positions,
    size: QueueSize,
    /// Whether the queue's policy was to refuse publishes.
    refuses: bool,
    /// Whether the queue has used up its part of the reserve (rule 4).
    pub is_exhausted: bool,
}

impl Excess {
    /// Messages with so many bytes have left the queue.
    pub fn finish(&mut self, positions: &Positions, bytes: u64) {
        self.positions = self.positions.without(positions);
        let messages = self.size.messages - self.positions.count();
        // Only the total is known, so each message counts with the average.
        self.size =
            self.size - QueueSize { messages, bytes: bytes.saturating_mul(messages) / positions.count().max(1) };
    }
}

/// What one queue has of a [`Reserve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reserved {
    size: QueueSize,
    refuses: bool,
    is_offline: bool,
}

impl Reserved {
    #[inline]
    pub fn by(queue: &Queue) -> Option<Self> {
        let Excess { size, refuses, .. } = *queue.excess()?;
        Some(Self { size, refuses, is_offline: !queue.is_served() && !queue.has_stopped() })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Reserve {
    used: QueueSize,
    connected: BTreeSet<QueueId>,
    offline: BTreeSet<QueueId>,
}

/// The reserves that are in use, by broker and [`Excess::refuses`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reserves(BTreeMap<(BrokerId, bool), Reserve>);

impl Reserves {
    /// Counts the change of one queue.
    pub fn replace(&mut self, broker: BrokerId, id: QueueId, old: Option<Reserved>, new: Option<Reserved>) {
        if let Some(old) = old
            && let Some(reserve) = self.0.get_mut(&(broker, old.refuses))
        {
            reserve.used = reserve.used - old.size;
            reserve.connected.remove(&id);
            reserve.offline.remove(&id);
            if reserve.used.messages == 0 {
                self.0.remove(&(broker, old.refuses));
            }
        }
        if let Some(new) = new {
            let reserve = self.0.entry((broker, new.refuses)).or_default();
            reserve.used = reserve.used + new.size;
            let queues = if new.is_offline { &mut reserve.offline } else { &mut reserve.connected };
            queues.insert(id);
        }
    }

    fn used(&self, broker: BrokerId, refuses: bool) -> QueueSize {
        self.0.get(&(broker, refuses)).map(|reserve| reserve.used).unwrap_or_default()
    }

    fn first_to_drop(&self, broker: BrokerId) -> Option<QueueId> {
        self.0.get(&(broker, false))?.offline.first().copied()
    }
}

impl ShardState {
    /// What the broker's queues hold in this shard.
    pub(crate) fn queued_of(&self, broker: BrokerId) -> QueueSize {
        self.queues.usage.get(&broker).copied().unwrap_or_default()
    }

    /// As [`ShardState::push`], for a broker with a ceiling.
    pub(crate) fn push_within(
        &mut self,
        ceiling: &ShardCeiling,
        id: QueueId,
        message: &QueuedMessage<'_>,
        mut admission: Admission,
    ) -> Result<u64, Fate> {
        let queue = self.queue(id).ok_or(Fate::QueueFull)?;
        let broker = queue.owner.broker;
        if !self.queued_of(broker).reaches(ceiling.room) {
            return self.push(id, message, admission);
        }
        admission.fill = admission.fill.max(BrokerFill::Full);
        // A log replaces its oldest messages, and an assigned message leaves its shared queue.
        if queue.keep_s().is_some() || admission.arrival == Arrival::Assigned {
            return self.push(id, message, admission);
        }
        let refuses = queue.demand_when_full(admission.limits) == Demand::Refuse;
        let own = queue.excess().map(|excess| excess.size).unwrap_or_default();
        let has_room = queue.is_served() && self.make_room(broker, refuses, own, ceiling.reserve(), message.queued_at);
        admission.is_at_ceiling = !has_room;
        let position = self.push(id, message, admission)?;
        self.queues.change(id, |queue| {
            queue.change_extras(|extras| {
                let excess = extras.excess.get_or_insert_default();
                excess.positions.insert(position..position + 1);
                excess.size = excess.size + QueueSize { messages: 1, bytes: message.bytes() };
                excess.refuses |= refuses;
                excess.is_exhausted |= !has_room;
            });
        });
        // So the leader says when the broker has room, even if it never saw it full.
        self.queues.brokers.entry(broker).or_default().terms.is_full = true;
        Ok(position)
    }

    /// Rules 2 and 3. Returns whether a connected queue with the excess `own` may take another message.
    fn make_room(
        &mut self,
        broker: BrokerId,
        refuses: bool,
        own: QueueSize,
        reserve: QueueSize,
        at: UnixMillis,
    ) -> bool {
        if (own + own).reaches(reserve) {
            return false;
        }
        while (self.queues.reserves.used(broker, refuses) + own).reaches(reserve) {
            match self.queues.reserves.first_to_drop(broker) {
                Some(offline) if !refuses => self.drop_excess(offline, at),
                _ => return false,
            }
        }
        true
    }

    fn drop_excess(&mut self, id: QueueId, at: UnixMillis) {
        if let Some(Excess { positions, size, .. }) = self.take_excess(id)
            && !self.end_if_lossless(id)
        {
            self.discard(id, &positions, size.bytes, Fate::BrokerFull);
            self.count_drops(id, size.messages, at);
        }
    }

    /// Rule 5.
    pub(crate) fn forget_excess(&mut self, broker: BrokerId) {
        let reserves = self.queues.reserves.0.range((broker, false)..=(broker, true));
        for id in Vec::from_iter(reserves.flat_map(|(_, it)| it.connected.union(&it.offline)).copied()) {
            self.take_excess(id);
        }
    }

    fn take_excess(&mut self, id: QueueId) -> Option<Excess> {
        self.queues.change(id, |queue| queue.change_extras(|extras| extras.excess.take()))?
    }
}
