//! PURE. The messages that a replica has applied since it last wrote a file. Raft's log has them on disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::{iter, slice};

use bytes::{Bytes, BytesMut};
use rookery_base::ids::GroupId;

use super::file::Writer;
use super::keys::{Key, Keys};

/// Bodies are copied into buffers of this size, which saves an allocation for each.
const BUFFER_BYTES: usize = 32 << 10;
/// A shorter body takes no more room in a file than a reference to it.
const SHARED_FROM: usize = 8;
/// About the memory of a span besides its entries.
const SPAN_BYTES: usize = 96;
/// A publish for at least so many queues is a broadcast.
const BROADCAST_QUEUES: usize = 256;
/// So many broadcasts get lists of their own. With more lists, reads would be slow, and spans would take less memory.
const BROADCAST_LISTS: usize = 4;

/// A message in a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// What differs between the receivers of one body, such as the QoS.
    pub tag: u64,
    /// The message.
    pub body: Bytes,
}

/// Names a body for the messages that have it.
#[derive(Clone, Copy, Debug)]
struct BodyId(u32);

#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
struct Entry {
    tag: u64,
    body: BodyId,
}

/// Messages in memory.
#[derive(Debug, Default)]
pub(super) struct Recent {
    buffer: BytesMut,
    /// Each body, and whether its messages share one copy in a file.
    bodies: Vec<(Bytes, bool)>,
    /// Consecutive messages of one queue, by the key of the first.
    spans: BTreeMap<Key, Vec<Entry>>,
    /// The messages of one broadcast each, sorted. A new span for each queue would take three times the memory.
    broadcasts: Vec<Box<[(Key, Entry)]>>,
    bytes: usize,
}

impl Recent {
    /// About its memory, bytes. 0 if it is empty.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a body, and the key and the tag of each message that has it.
    pub(super) fn add(&mut self, body: &[u8], messages: &[(Key, u64)]) {
        let body = self.add_body(body, messages.len() > 1 && body.len() >= SHARED_FROM);
        let entries = messages.iter().map(|&(key, tag)| (key, Entry { tag, body }));
        if messages.len() >= BROADCAST_QUEUES && self.broadcasts.len() < BROADCAST_LISTS && messages.is_sorted() {
            self.bytes += messages.len() * size_of::<(Key, Entry)>();
            self.broadcasts.push(entries.collect());
        } else {
            entries.for_each(|(key, entry)| self.add_to_span(key, entry));
        }
    }

    fn add_body(&mut self, body: &[u8], is_shared: bool) -> BodyId {
        let copy = if body.len() > BUFFER_BYTES / 8 {
            Bytes::copy_from_slice(body)
        } else {
            if self.buffer.capacity() < body.len() {
                self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
            }
            self.buffer.extend_from_slice(body);
            self.buffer.split().freeze()
        };
        self.bytes += body.len() + size_of::<(Bytes, bool)>();
        self.bodies.push((copy, is_shared));
        // The memory of a store is bounded far below that many bodies.
        BodyId(self.bodies.len() as u32 - 1)
    }

    fn add_to_span(&mut self, key: Key, entry: Entry) {
        match self.spans.range_mut(..=key).next_back().map(|(first, span)| (first.plus(span.len() as u64), span)) {
            // A replica that starts again applies entries a second time.
            Some((end, _)) if end > key => {}
            Some((end, span)) if end == key => {
                let before = span.capacity();
                span.push(entry);
                self.bytes += (span.capacity() - before) * size_of::<Entry>();
            }
            _ => {
                self.spans.insert(key, vec![entry]);
                self.bytes += SPAN_BYTES;
            }
        }
    }

    /// The message with `key`, and those that follow it without a gap.
    pub(super) fn from(&self, mut key: Key) -> impl Iterator<Item = Message> + use<'_> {
        let parts = iter::from_fn(move || self.entries_at(key).inspect(|part| key = key.plus(part.len() as u64)));
        parts.flatten().map(|&Entry { tag, body }| Message { tag, body: self.bodies[body.0 as usize].0.clone() })
    }

    /// The entry of `key`, and the rest of its span.
    fn entries_at(&self, key: Key) -> Option<&[Entry]> {
        let span = self.spans.range(..=key).next_back().filter(|(first, _)| first.queue == key.queue);
        let rest = span.and_then(|(first, span)| span.get(usize::try_from(key.position - first.position).ok()?..));
        rest.filter(|rest| !rest.is_empty()).or_else(|| {
            self.broadcasts.iter().find_map(|list| {
                let at = list.binary_search_by_key(&key, |(key, _)| *key).ok()?;
                Some(slice::from_ref(&list[at].1))
            })
        })
    }

    /// All spans and all messages of broadcasts, sorted by their first keys. They may overlap.
    fn sorted(&self) -> Vec<(Key, &[Entry])> {
        let mut all = Vec::from_iter(self.spans.iter().map(|(first, span)| (*first, &span[..])));
        all.extend(self.broadcasts.iter().flatten().map(|(key, entry)| (*key, slice::from_ref(entry))));
        // The stable sort only merges parts that are sorted already.
        all.sort_by_key(|(first, _)| *first);
        all
    }

    /// A file with its messages among `keys`; `None` if there are none.
    pub(super) fn to_file(&self, group: GroupId, keys: &Keys) -> Option<Bytes> {
        let (mut to, mut shared, mut keys) = (Writer::new(group), BTreeMap::<u32, Range<u64>>::new(), keys.scan());
        for (first, span) in self.sorted() {
            let parts = keys.within(first.max(to.next_key())..first.plus(span.len() as u64));
            for position in parts.flat_map(|part| part.start.position..part.end.position) {
                let Entry { tag, body: BodyId(id) } = span[(position - first.position) as usize];
                let (key, (body, is_shared)) = (Key { position, ..first }, &self.bodies[id as usize]);
                if !is_shared {
                    to.add(key, tag, body);
                } else if let Some(body) = shared.get(&id) {
                    to.add_shared(key, tag, body);
                } else {
                    shared.insert(id, to.add_and_share(key, tag, body));
                }
            }
        }
        to.finish()
    }
}

#[cfg(test)]
mod tests {
    use rookery_base::ids::QueueId;

    use super::*;

    fn key(queue: usize, position: u64) -> Key {
        Key { queue: QueueId(queue as u64), position }
    }

    #[test]
    fn a_broadcast_takes_32_bytes_for_a_queue() {
        let (mut recent, messages) = (Recent::default(), Vec::from_iter((0..10_000).map(|queue| (key(queue, 7), 1))));
        recent.add(b"an earlier message", &[(key(0, 6), 1)]);
        let memory = allocation_counter::measure(|| recent.add(b"a broadcast", &messages));
        assert_eq!((memory.count_total, memory.bytes_current / 10_000, recent.bytes() / 10_000), (2, 32, 32));
    }

    #[test]
    fn entries_that_are_applied_twice_give_the_same_file() {
        let file = |rounds| {
            let mut recent = Recent::default();
            for position in (0..rounds).flat_map(|_| 0..BROADCAST_LISTS as u64 + 2) {
                let messages = Vec::from_iter((0..BROADCAST_QUEUES).map(|queue| (key(queue, position), position)));
                recent.add(&[position as u8], &messages);
            }
            assert!(recent.from(key(9, 1)).map(|message| message.tag).eq(1..BROADCAST_LISTS as u64 + 2));
            recent.to_file(GroupId(1), &Keys::all()).unwrap()
        };
        assert_eq!(file(2), file(1));
    }
}
