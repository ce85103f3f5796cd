//! The source's part of a pass: compares its queues with the target's inventory, and makes a batch of the differences.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};

use bytes::Bytes;
use rookery_base::ids::{BrokerId, QueueId};
use rookery_base::limits::MAX_SHARD_COMMAND_BYTES;
use rookery_base::slots::SlotSet;
use rookery_storage::messages::{Amount, Key, Message, Positions};
use serde::{Deserialize, Serialize};

use super::batch::{Batch, Changed, CopiedMessage, CopyCursor, Inventory, SourceState};
use super::gate::Gate;
use crate::{Handshake, QueuedMessage, ShardState};

/// The size of a batch. Its last record or message may exceed it.
const BATCH_BYTES: usize = 256 << 10;
/// The limit for its records and messages. The rest of a command is for its removals and handshakes.
const MOST_BYTES: usize = MAX_SHARD_COMMAND_BYTES - (256 << 10);
/// What a record or a message counts besides its content.
const OVERHEAD: usize = 24;
/// Queues of all brokers that are looked at for one batch, because the shard applies nothing in the meantime.
const LOOKED_AT: usize = 65_536;
/// Open handshakes in one batch.
const HANDSHAKES: usize = 2048;

/// What the source is asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DiffRequest {
    /// The broker.
    pub broker: BrokerId,
    /// The slots that move to the target.
    pub slots: SlotSet,
    /// What the target has.
    pub inventory: Inventory,
}

/// A batch whose messages are yet to be read.
#[derive(Debug)]
pub struct Plan {
    /// Without its changed queues.
    batch: Batch,
    queues: Vec<PlannedQueue>,
    time_shift: i64,
}

#[derive(Debug)]
struct PlannedQueue {
    changed: Changed,
    /// The messages that the target lacks.
    wanted: Positions,
    /// See [`CopyCursor::Queues`].
    until: u64,
}

impl ShardState {
    /// Finds the next differences. The target's cluster time is `time_shift` milliseconds ahead of this shard's.
    pub fn diff(&self, request: &DiffRequest, time_shift: i64) -> Plan {
        let DiffRequest { broker, inventory: Inventory { revision, cursor, .. }, .. } = *request;
        let terms = self.terms(broker);
        let batch = Batch {
            revision,
            cursor,
            next: None,
            source: SourceState { time: self.time, last_epoch: self.last_epoch, last_event: self.events.last, terms },
            removed: Vec::new(),
            changed: Vec::new(),
            bodies: Vec::new(),
            handshakes: Vec::new(),
        };
        let mut plan = Plan { batch, queues: Vec::new(), time_shift };
        match cursor {
            CopyCursor::Queues { from, until } => match self.diff_queues(request, from, until, &mut plan) {
                Some(next) => plan.batch.next = Some(CopyCursor::at(next)),
                None => self.add_handshakes(broker, None, &mut plan.batch),
            },
            CopyCursor::Handshakes(after) => self.add_handshakes(broker, Some(after), &mut plan.batch),
        }
        plan
    }

    /// Returns the queue at which to continue.
    fn diff_queues(
        &self,
        request: &DiffRequest,
        from: QueueId,
        until: Option<u64>,
        plan: &mut Plan,
    ) -> Option<QueueId> {
        let DiffRequest { broker, slots, inventory } = request;
        let mut staged = inventory.queues.iter().copied().peekable();
        let (mut bytes, mut encoded) = (0, Vec::new());
        let on_page = self.queues.by_id.range(from..).take_while(|(id, _)| inventory.end.is_none_or(|end| **id < end));
        for (looked_at, (&id, queue)) in on_page.enumerate() {
            while let Some((ended, _)) = staged.next_if(|(origin, _)| *origin < id) {
                plan.batch.removed.push(ended);
            }
            if bytes >= BATCH_BYTES || looked_at >= LOOKED_AT {
                return Some(id);
            }
            if queue.owner.broker != *broker || !slots.has_client(*broker, &queue.owner.client) {
                continue;
            }
            let mut record = self.record_of(id, queue);
            if plan.time_shift != 0 {
                record.queue.to_mut().look_for_expired();
            }
            record.encode(&mut encoded);
            let hash = hash_of(&encoded);
            let known = staged.next_if(|(origin, _)| *origin == id).map(|(_, version)| version);
            let record = known.is_none_or(|it| it.hash != hash).then(|| (hash, Bytes::copy_from_slice(&encoded)));
            let until = until.filter(|_| id == from).unwrap_or(queue.next());
            let wanted: Positions = queue.waiting().within(known.map_or(0, |it| it.copied_to)..until).collect();
            if record.is_some() || !wanted.is_empty() {
                let average = (queue.size().bytes / queue.size().messages.max(1)) as usize;
                bytes += OVERHEAD + encoded.len() + wanted.count() as usize * (OVERHEAD + average);
                let changed = Changed { origin: id, record, messages: Vec::new() };
                plan.queues.push(PlannedQueue { changed, wanted, until });
            }
        }
        plan.batch.removed.extend(staged.map(|(ended, _)| ended));
        inventory.end
    }

    fn add_handshakes(&self, broker: BrokerId, after: Option<Handshake>, batch: &mut Batch) {
        if self.gate(broker) == Gate::Frozen {
            batch.handshakes = self.queues.open_handshakes(broker, after, HANDSHAKES);
            batch.next = batch.handshakes.get(HANDSHAKES - 1).map(|(last, _)| CopyCursor::Handshakes(*last));
        }
    }
}

fn hash_of(record: &[u8]) -> [u8; 8] {
    let mut hasher = DefaultHasher::new();
    hasher.write(record);
    hasher.finish().to_le_bytes()
}

impl Plan {
    /// Adds the messages. `read` returns consecutive ones, or none if the first has left its queue since the plan.
    ///
    /// # Errors
    /// Those of `read`.
    pub fn fill<E>(self, mut read: impl FnMut(Key, Amount) -> Result<Vec<Message>, E>) -> Result<Batch, E> {
        let Self { mut batch, queues, time_shift } = self;
        let mut content = Content::default();
        for mut planned in queues {
            let is_complete = content.add(&mut planned, &mut read)?;
            let rest = CopyCursor::Queues { from: planned.changed.origin, until: Some(planned.until) };
            batch.changed.push(planned.changed);
            if !is_complete {
                batch.next = Some(rest);
                batch.handshakes.clear();
                break;
            }
        }
        batch.bodies = content.bodies.iter().map(|body| QueuedMessage::shifted(body, time_shift)).collect();
        Ok(batch)
    }
}

/// The bodies of a batch. A broadcast has the same one in many queues.
#[derive(Default)]
struct Content {
    bodies: Vec<Bytes>,
    indexes: BTreeMap<Bytes, usize>,
    message_bytes: usize,
    record_bytes: usize,
}

impl Content {
    /// Adds the wanted messages of a queue while there is room. Returns whether it has added all.
    fn add<E>(
        &mut self,
        planned: &mut PlannedQueue,
        read: &mut impl FnMut(Key, Amount) -> Result<Vec<Message>, E>,
    ) -> Result<bool, E> {
        let PlannedQueue { changed, wanted, .. } = planned;
        self.record_bytes += changed.record.as_ref().map_or(0, |(_, record)| OVERHEAD + record.len());
        for mut rest in wanted.ranges().iter().cloned() {
            while !rest.is_empty() {
                let Some(room) = BATCH_BYTES.checked_sub(self.message_bytes) else { return Ok(false) };
                let most = Amount { messages: (rest.end - rest.start) as usize, bytes: room + 1 };
                let messages = read(Key { queue: changed.origin, position: rest.start }, most)?;
                if messages.is_empty() {
                    return Ok(false);
                }
                for Message { tag, body } in messages {
                    self.message_bytes += OVERHEAD + body.len();
                    if self.message_bytes + self.record_bytes > MOST_BYTES {
                        return Ok(false);
                    }
                    changed.messages.push(CopiedMessage { position: rest.start, tag, body: self.index_of(body) });
                    rest.start += 1;
                }
            }
        }
        Ok(self.message_bytes <= BATCH_BYTES)
    }

    fn index_of(&mut self, body: Bytes) -> usize {
        *self.indexes.entry(body).or_insert_with_key(|body| {
            self.bodies.push(body.clone());
            self.bodies.len() - 1
        })
    }
}
