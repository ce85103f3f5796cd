//! The messages that a backup pins in one shard ([why](../../../../docs/internals/backup.md#pins)). A pin is not
//! replicated: it belongs to one replica.

use std::collections::BTreeMap;
use std::ops::Range;

use rookery_base::ids::QueueId;
use rookery_storage::messages::{Key, Keys};

use super::{BackupEntry, Cursor, Part};
use crate::{ClaimKey, Machine, Observer, Queue, QueueSpan, ShardState};

/// The messages that were in a shard's queues at any time between the opening and the closing of a pin.
#[derive(Debug)]
pub struct PinnedMessages {
    keys: Keys,
    /// The owner of each queue with such a message, and the position after its last one. The queue may end before it
    /// is copied.
    queues: BTreeMap<QueueId, (ClaimKey, u64)>,
}

/// The keys of all messages that a queue has ever had.
fn used_keys(id: QueueId, queue: &Queue) -> Range<Key> {
    Key { queue: id, position: 0 }..Key { queue: id, position: queue.next() }
}

impl ShardState {
    /// The keys of a pin that opens now: those of the waiting messages, and all that may be used later.
    pub fn open_pin(&self) -> Keys {
        let (mut unfinished, mut from) = (Vec::new(), Key::default());
        for (&id, queue) in &self.queues.by_id {
            let used = used_keys(id, queue);
            unfinished.push(from..used.start);
            let waiting = queue.waiting().ranges().iter();
            unfinished.extend(waiting.map(|range| used.start.plus(range.start)..used.start.plus(range.end)));
            from = used.end;
        }
        unfinished.push(from..Key::END);
        unfinished.into()
    }

    /// Narrows the keys of an [open pin](Self::open_pin) to the messages that have come so far.
    pub fn close_pin(&self, open: &Keys) -> PinnedMessages {
        let (mut keys, mut queues, mut open) = (Vec::new(), BTreeMap::new(), open.scan());
        for (&id, queue) in &self.queues.by_id {
            keys.extend(open.within(used_keys(id, queue)).filter(|range| !range.is_empty()));
            if let Some(last) = keys.last().filter(|last| last.end.queue == id) {
                queues.insert(id, (queue.owner().clone(), last.end.position));
            }
        }
        PinnedMessages { keys: keys.into(), queues }
    }
}

impl PinnedMessages {
    /// Their keys.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// As [`ShardState::copy`], but partitions begin at their first pinned message. A restore takes no earlier one.
    pub fn copy(&self, state: &ShardState, from: Cursor) -> Part {
        let first_of = |queue| {
            let span = self.pinned_span(Key { queue, position: 0 })?;
            (span.from.queue == queue).then_some(span.from.position)
        };
        let mut part = state.copy(from);
        for entry in &mut part.entries {
            if let BackupEntry::Partition { saved, .. } = entry {
                saved.begin_at(first_of);
            }
        }
        part
    }

    /// The first messages from `from` on that are pinned or wait now. Those that wait are needed too: the queue in
    /// which one was pinned may have ended before its owner was copied.
    pub fn next_span<O: Observer>(&self, machine: &Machine<O>, from: Key) -> Option<QueueSpan> {
        let Some(pinned) = self.pinned_span(from) else { return machine.next_stored_span(from) };
        // Without this bound, each pinned queue would cost a search through all later queues that are empty now.
        let Some(waiting) = machine.next_stored_span_through(from, pinned.from.queue) else { return Some(pinned) };
        if waiting.from.queue != pinned.from.queue {
            return Some(waiting);
        }
        let next = pinned.next.max(waiting.next);
        Some(QueueSpan { next, ..if waiting.from < pinned.from { waiting } else { pinned } })
    }

    fn pinned_span(&self, from: Key) -> Option<QueueSpan> {
        let range = self.keys.within(from..Key::END).next()?;
        let (owner, next) = self.queues.get(&range.start.queue)?;
        Some(QueueSpan { owner: owner.clone(), from: range.start, end: range.end.position, next: *next })
    }
}
