//! The target's copy of a broker, until it is installed. The shard announces its filters, counts its memory and keeps its
//! messages. Nothing else sees it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::ids::{BrokerId, GroupId, LogIndex, QueueId, SessionName};
use rookery_storage::messages::{Key, Positions};
use serde::{Deserialize, Serialize};

use super::batch::{Batch, CopyCursor, Inventory, SourceState, Version};
use super::record::Record;
use super::{StagedSize, TransferOutcome};
use crate::queues::once::QueueIds;
use crate::{Demand, FORGET_STEP, Handshake, Queued, Refusal, ShardState};

/// The IDs that are reserved for the queues of one source shard, including those that end during the move.
const RESERVED_IDS: u64 = 1 << 26;
/// Queues in one [`Inventory`]. The source encodes the record of each while it applies nothing.
const INVENTORY: usize = 8192;

/// The copy from one source shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Staging {
    /// The number of batches so far.
    revision: u64,
    /// The reserved IDs.
    pub ids: Range<QueueId>,
    /// The first of them that is not used.
    next_id: QueueId,
    pub source: SourceState,
    /// By their IDs in the source.
    pub queues: BTreeMap<QueueId, StagedQueue>,
    size: StagedSize,
    /// The open handshakes, with the new IDs of the queues that have their messages.
    pub handshakes: BTreeMap<Handshake, QueueIds>,
    /// The step in which they came. Those of a failed pause may have been released since.
    handshakes_step: LogIndex,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StagedQueue {
    /// Its ID in this shard.
    pub id: QueueId,
    /// The encoded [`Record`].
    pub record: Bytes,
    pub version: Version,
    /// The messages that this shard has.
    pub held: Positions,
    /// The number of messages that the record names.
    pub waiting: u64,
    /// See [`Record::references`].
    pub references: Vec<SessionName>,
}

impl Staging {
    /// The answer to a coordinator that continues at `next`.
    pub fn outcome(&self, next: Option<CopyCursor>) -> TransferOutcome {
        TransferOutcome::Staged(next.map(|cursor| self.inventory(cursor)), self.size)
    }

    fn inventory(&self, cursor: CopyCursor) -> Inventory {
        let mut inventory = Inventory { revision: self.revision, cursor, queues: Vec::new(), end: None };
        if let CopyCursor::Queues { from, .. } = cursor {
            let mut rest = self.queues.range(from..).map(|(origin, queue)| (*origin, queue.version));
            inventory.queues = rest.by_ref().take(INVENTORY).collect();
            inventory.end = rest.next().map(|(origin, _)| origin);
        }
        inventory
    }

    /// Adds or replaces a record. Returns the earlier one.
    fn put(&mut self, origin: QueueId, record: &Record<'_>, hash: [u8; 8], encoded: Bytes) -> Option<Record<'static>> {
        let queue = self.queues.entry(origin).or_insert_with(|| {
            let id = self.next_id;
            self.next_id.0 += 1;
            self.size.sessions += u64::from(record.session().is_some());
            StagedQueue { id, ..StagedQueue::default() }
        });
        let finished = queue.held.without(record.queue.waiting());
        self.size.messages -= finished.count();
        queue.held = queue.held.without(&finished);
        queue.waiting = record.queue.waiting().count();
        queue.version.hash = hash;
        queue.references = record.references();
        Record::decode(&std::mem::replace(&mut queue.record, encoded))
    }

    /// Removes a queue. Returns its new ID and its record.
    pub fn take(&mut self, origin: QueueId) -> Option<(QueueId, Record<'static>)> {
        let queue = self.queues.remove(&origin)?;
        let mut record = Record::decode(&queue.record)?;
        // A shard that was recovered from an old replica may install an unfinished copy. A missing message would stop its queue.
        if queue.held.count() != queue.waiting {
            let missing = record.queue.waiting().without(&queue.held);
            record.queue.to_mut().finish(&missing, 0);
        }
        self.size.sessions -= u64::from(record.session().is_some());
        self.size.messages -= queue.held.count();
        Some((queue.id, record))
    }

    /// Notes a message, and returns its key. `None` if the queue has had this position or a later one.
    pub fn hold(&mut self, origin: QueueId, position: u64) -> Option<Key> {
        let queue = self.queues.get_mut(&origin).filter(|it| (it.version.copied_to..u64::MAX).contains(&position))?;
        queue.held.push(position..position + 1);
        queue.version.copied_to = position + 1;
        self.size.messages += 1;
        Some(Key { queue: queue.id, position })
    }

    /// The new IDs of these queues of the source. A pass meets new queues in the order of their IDs, so ranges stay ranges.
    fn translate(&self, origins: &QueueIds) -> QueueIds {
        let of_range = |range: &Range<QueueId>| {
            let mut ids = self.queues.range(range.clone()).map(|(_, queue)| queue.id);
            let first = ids.next()?;
            Some(first..QueueId(ids.next_back().unwrap_or(first).0 + 1))
        };
        origins.ranges().iter().filter_map(of_range).collect()
    }

    fn add_handshakes(&mut self, step: LogIndex, handshakes: Vec<(Handshake, QueueIds)>) {
        if std::mem::replace(&mut self.handshakes_step, step) != step {
            self.handshakes.clear();
        }
        for (handshake, origins) in handshakes {
            let ids = self.translate(&origins);
            if !ids.is_empty() {
                self.handshakes.insert(handshake, ids);
            }
        }
    }
}

impl ShardState {
    /// The copy from a source shard. The first call reserves its IDs.
    pub(super) fn staging(&mut self, broker: BrokerId, source: GroupId) -> &mut Staging {
        self.transfers.entry(broker).or_default().staged.entry(source).or_insert_with(|| {
            let first = QueueId(self.last_epoch.0 + 1);
            self.last_epoch.0 += RESERVED_IDS;
            Staging { ids: first..QueueId(first.0 + RESERVED_IDS), next_id: first, ..Staging::default() }
        })
    }

    /// Applies a batch, unless another was applied since its inventory.
    pub(super) fn stage(
        &mut self,
        broker: BrokerId,
        source: GroupId,
        step: LogIndex,
        batch: Batch,
        queued: &mut Queued,
    ) -> Result<TransferOutcome, Refusal> {
        let staging = self.staging(broker, source);
        if batch.revision != staging.revision {
            return Ok(staging.outcome(Some(batch.cursor)));
        }
        if staging.next_id.0 + batch.changed.len() as u64 > staging.ids.end.0 {
            return Err(Refusal::QuotaExceeded);
        }
        staging.revision += 1;
        staging.source = batch.source;
        for origin in batch.removed {
            self.unstage(broker, source, origin);
        }
        let mut receivers = vec![Vec::new(); batch.bodies.len()];
        for changed in batch.changed {
            if let Some((hash, record)) = changed.record {
                self.stage_record(broker, source, changed.origin, hash, record);
            }
            let staging = self.staging(broker, source);
            for message in changed.messages {
                if let Some(of_body) = receivers.get_mut(message.body) {
                    of_body.extend(staging.hold(changed.origin, message.position).map(|key| (key, message.tag)));
                }
            }
        }
        for (body, messages) in batch.bodies.iter().zip(receivers) {
            queued.add_stored_for_all(body, &messages);
        }
        let staging = self.staging(broker, source);
        staging.add_handshakes(step, batch.handshakes);
        Ok(staging.outcome(batch.next))
    }

    pub(super) fn stage_record(
        &mut self,
        broker: BrokerId,
        source: GroupId,
        origin: QueueId,
        hash: [u8; 8],
        encoded: Bytes,
    ) {
        let Some(record) = Record::decode(&encoded) else { return };
        // The new record counts first, so that a filter of both is not withdrawn in between.
        self.count_staged(broker, &record, true);
        if let Some(earlier) = self.staging(broker, source).put(origin, &record, hash, encoded) {
            self.count_staged(broker, &earlier, false);
            let finished = earlier.queue.size().bytes.saturating_sub(record.queue.size().bytes);
            self.queues.finished_bytes = self.queues.finished_bytes.wrapping_add(finished);
        }
    }

    fn unstage(&mut self, broker: BrokerId, source: GroupId, origin: QueueId) {
        if let Some((_, record)) = self.staging(broker, source).take(origin) {
            self.count_staged(broker, &record, false);
            self.queues.finished_bytes = self.queues.finished_bytes.wrapping_add(record.queue.size().bytes);
        }
    }

    fn count_staged(&mut self, broker: BrokerId, record: &Record<'_>, is_added: bool) {
        for filter in record.announced_filters() {
            self.count_filter((broker, filter, Demand::Queue), is_added);
        }
        if is_added {
            self.count_memory(broker, record.memory(), 0);
        } else {
            self.count_memory(broker, 0, record.memory());
        }
    }

    /// The source and the ID there of the broker's first staged queue.
    pub(super) fn first_staged(&self, broker: BrokerId) -> Option<(GroupId, QueueId)> {
        let mut all = self.transfers.get(&broker)?.staged.iter();
        all.find_map(|(source, staging)| Some((*source, *staging.queues.keys().next()?)))
    }

    /// Drops a part of the broker's copies. Returns whether none is left.
    pub(super) fn drop_staged(&mut self, broker: BrokerId) -> bool {
        for _ in 0..FORGET_STEP {
            let Some((source, origin)) = self.first_staged(broker) else {
                self.transfers.entry(broker).or_default().staged.clear();
                return true;
            };
            self.unstage(broker, source, origin);
        }
        false
    }

    fn staged_records(&self) -> impl Iterator<Item = (BrokerId, Record<'static>)> {
        self.transfers.iter().flat_map(|(broker, transfer)| {
            let queues = transfer.staged.values().flat_map(|staging| staging.queues.values());
            queues.filter_map(|queue| Some((*broker, Record::decode(&queue.record)?)))
        })
    }

    /// The memory that counts for each staged record.
    pub(crate) fn staged_memory(&self) -> impl Iterator<Item = (BrokerId, usize)> {
        self.staged_records().map(|(broker, record)| (broker, record.memory()))
    }

    /// Calls `each` with the announced filters of all staged records.
    pub(crate) fn for_staged_filters(&self, mut each: impl FnMut(BrokerId, Arc<str>)) {
        for (broker, record) in self.staged_records() {
            record.announced_filters().for_each(|filter| each(broker, filter.clone()));
        }
    }

    /// Adds the keys of the staged messages to `needed`, and the keys that later batches may use to `to_come`.
    pub(crate) fn retain_staged(&self, needed: &mut Vec<Range<Key>>, to_come: &mut Vec<Range<Key>>) {
        let first_of = |queue| Key { queue, position: 0 };
        for staging in self.transfers.values().flat_map(|transfer| transfer.staged.values()) {
            for queue in staging.queues.values() {
                let key = |position| Key { queue: queue.id, position };
                needed.extend(queue.held.ranges().iter().map(|range| key(range.start)..key(range.end)));
                to_come.push(key(queue.version.copied_to)..first_of(QueueId(queue.id.0.saturating_add(1))));
            }
            to_come.push(first_of(staging.next_id)..first_of(staging.ids.end));
        }
    }
}
