//! PURE. The messages that a replica has applied since it last wrote a file. Raft's log has them on disk.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{Bytes, BytesMut};

use super::file::Writer;
use super::keys::{Key, Keys};
use crate::ids::GroupId;

/// Bodies are copied into buffers of this size, which saves an allocation for each.
const BUFFER_BYTES: usize = 32 << 10;
/// A shorter body takes no more room in a file than a reference to it.
const SHARED_FROM: usize = 8;
/// About the memory of a span besides its entries.
const SPAN_BYTES: usize = 96;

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
pub struct BodyId(u32);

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
    /// Each with the number of its messages.
    bodies: Vec<(Bytes, u32)>,
    /// Consecutive messages of one queue, by the key of the first.
    spans: BTreeMap<Key, Vec<Entry>>,
    bytes: usize,
}

impl Recent {
    /// About its memory, bytes. 0 if it is empty.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn add_body(&mut self, body: &[u8]) -> BodyId {
        let copy = if body.len() > BUFFER_BYTES / 8 {
            Bytes::copy_from_slice(body)
        } else {
            if self.buffer.capacity() < body.len() {
                self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
            }
            self.buffer.extend_from_slice(body);
            self.buffer.split().freeze()
        };
        self.bytes += body.len() + size_of::<(Bytes, u32)>();
        self.bodies.push((copy, 0));
        // The memory of a store is bounded far below that many bodies.
        BodyId(self.bodies.len() as u32 - 1)
    }

    pub(super) fn add(&mut self, key: Key, tag: u64, body: BodyId) {
        let entry = Entry { tag, body };
        match self.spans.range_mut(..=key).next_back().map(|(first, span)| (first.plus(span.len() as u64), span)) {
            // A replica that starts again applies entries a second time.
            Some((end, _)) if end > key => return,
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
        self.bodies[body.0 as usize].1 += 1;
    }

    /// The message with `key`, and some of those that follow it without a gap.
    pub(super) fn from(&self, key: Key) -> impl Iterator<Item = Message> + use<'_> {
        let span = self.spans.range(..=key).next_back().filter(|(first, _)| first.queue == key.queue);
        let entries = span.and_then(|(first, span)| span.get(usize::try_from(key.position - first.position).ok()?..));
        let message = |&Entry { tag, body }| Message { tag, body: self.bodies[body.0 as usize].0.clone() };
        entries.unwrap_or_default().iter().map(message)
    }

    /// A file with its messages among `keys`; `None` if there are none.
    pub(super) fn to_file(&self, group: GroupId, keys: &Keys) -> Option<Bytes> {
        let (mut to, mut shared) = (Writer::new(group), BTreeMap::<u32, Range<u64>>::new());
        for (first, span) in &self.spans {
            let parts = keys.within(*first..first.plus(span.len() as u64));
            for position in parts.flat_map(|part| part.start.position..part.end.position) {
                let Entry { tag, body: BodyId(id) } = span[(position - first.position) as usize];
                let (key, (body, messages)) = (Key { position, ..*first }, &self.bodies[id as usize]);
                if *messages == 1 || body.len() < SHARED_FROM {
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
