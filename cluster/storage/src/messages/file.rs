//! PURE. A file of messages, which never changes once it is written.
//!
//! ```text
//! file       header | runs and shared bodies | directory | offset of the directory (8) | checksum (4)
//! header     "RKQF" | version (1) | group (4)
//! run        for each message: its tag, its `BodyLocation`, and its body unless that is shared | checksum (4)
//! shared     body | checksum (4)
//! directory  a `DirectoryEntry` for each run
//! ```
//!
//! A *run* has consecutive messages of one queue. Runs are sorted by their keys. A body with several receivers is
//! written once, before the first run that has it. Sizes are in bytes; numbers with a size are little-endian, and the
//! others are postcard's. Checksums are CRC-32C. The last one covers header, directory and offset. Those of runs and
//! bodies begin with their key or offset, so that bytes in the wrong place do not pass.

use std::cmp::Reverse;
use std::collections::binary_heap::{BinaryHeap, PeekMut};
use std::io;
use std::ops::Range;

use bytes::Bytes;
use crc32c::{crc32c, crc32c_append};
use rookery_base::ids::{GroupId, QueueId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::keys::{Key, Keys};

const MAGIC: &[u8; 4] = b"RKQF";
const VERSION: u8 = 1;
const HEADER: u64 = 9;
const SUM: u64 = 4;
const TRAILER: u64 = 8 + SUM;
/// A run ends once it has this many bytes, with the shared bodies before it. It is read, checked and lost as a whole.
const RUN_BYTES: u64 = 32 << 10;
/// The directory stays encoded in memory. Decoding can begin at every so many runs.
const SEEK_POINT_EVERY: usize = 32;

/// Where a message's body is.
#[derive(Serialize, Deserialize)]
enum BodyLocation {
    /// Its bytes follow.
    Here { len: u64 },
    /// Shared, and right behind the previous shared body of this run.
    Next { len: u64 },
    /// Shared.
    At { offset: u64, len: u64 },
}

/// A run in the directory.
#[derive(Serialize, Deserialize)]
struct DirectoryEntry {
    /// Its queue, less that of the previous run.
    queue: u64,
    /// Its first position. In the queue of the previous run: less the end of that run.
    position: u64,
    count: u64,
    /// Bytes of the shared bodies before it, and its own.
    shared: u64,
    len: u64,
}

/// Consecutive messages of one queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) keys: Range<Key>,
    /// Where its bytes are, with their checksum.
    pub(super) bytes: Range<u64>,
    /// Bytes of the shared bodies that it is the first to have.
    shared: u64,
}

/// The body of a message in a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Body {
    Own(Bytes),
    /// Where it is, with its checksum. See [`shared_body`].
    Shared(Range<u64>),
}

/// The error for bytes that are not what was written.
fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn put(to: &mut Vec<u8>, value: &impl Serialize) {
    // The values are a few numbers each.
    to.extend_from_slice(postcard::to_slice(value, &mut [0; 64]).unwrap_or_default());
}

fn take<T: DeserializeOwned>(from: &mut &[u8]) -> Option<T> {
    let (value, rest) = postcard::take_from_bytes(from).ok()?;
    *from = rest;
    Some(value)
}

fn run_seed(first: Key) -> u32 {
    crc32c_append(crc32c(&first.queue.0.to_le_bytes()), &first.position.to_le_bytes())
}

/// `bytes` without the checksum at their end, if that is right.
fn checked(seed: u32, bytes: &Bytes) -> Option<Bytes> {
    let (content, sum) = bytes.split_last_chunk()?;
    (crc32c_append(seed, content) == u32::from_le_bytes(*sum)).then(|| bytes.slice(..content.len()))
}

/// The shared body in `bytes`, which are at `offset` of their file.
pub(super) fn shared_body(offset: u64, bytes: &Bytes) -> io::Result<Bytes> {
    checked(crc32c(&offset.to_le_bytes()), bytes).ok_or_else(|| damaged("a message's checksum does not match"))
}

impl Run {
    /// Stands before the first run of a file.
    fn before_first() -> Self {
        Self { keys: Key::default()..Key::default(), bytes: HEADER..HEADER, shared: 0 }
    }

    pub(super) fn count(&self) -> u64 {
        self.keys.end.position - self.keys.start.position
    }

    /// The run behind this one. `None` if the entry is impossible.
    fn then(&self, entry: &DirectoryEntry) -> Option<Self> {
        let queue = QueueId(self.keys.end.queue.0.checked_add(entry.queue)?);
        let position = entry.position.checked_add(if entry.queue == 0 { self.keys.end.position } else { 0 })?;
        let keys = Key { queue, position }..Key { queue, position: position.checked_add(entry.count)? };
        let start = self.bytes.end.checked_add(entry.shared)?;
        let bytes = start..start.checked_add(entry.len)?;
        (0 < entry.count && entry.count < entry.len).then_some(Self { keys, bytes, shared: entry.shared })
    }

    /// The tags and bodies of its messages. `bytes` are those at [`Run::bytes`].
    pub(super) fn messages(&self, bytes: &Bytes) -> io::Result<Vec<(u64, Body)>> {
        let bytes =
            checked(run_seed(self.keys.start), bytes).ok_or_else(|| damaged("a run's checksum does not match"))?;
        self.decode(&bytes).ok_or_else(|| damaged("a run does not have the messages that the directory names"))
    }

    fn decode(&self, bytes: &Bytes) -> Option<Vec<(u64, Body)>> {
        let (mut rest, mut next, mut messages) = (&bytes[..], 0, Vec::new());
        for _ in 0..self.count() {
            let (tag, place) = take(&mut rest)?;
            let (offset, len) = match place {
                BodyLocation::Here { len } => {
                    messages.push((tag, Body::Own(bytes.slice_ref(rest.split_off(..usize::try_from(len).ok()?)?))));
                    continue;
                }
                BodyLocation::Next { len } => (next, len),
                BodyLocation::At { offset, len } => (offset, len),
            };
            next = offset.checked_add(len)?.checked_add(SUM).filter(|end| *end <= self.bytes.start)?;
            messages.push((tag, Body::Shared(offset..next)));
        }
        rest.is_empty().then_some(messages)
    }
}

/// An offset in a directory's entries, and the run before that entry.
#[derive(Clone, Debug)]
pub(super) struct SeekPoint {
    offset: usize,
    run: Run,
}

impl Default for SeekPoint {
    fn default() -> Self {
        Self { offset: 0, run: Run::before_first() }
    }
}

/// The runs of a file. It takes about 8 bytes for each.
#[derive(Debug)]
pub(super) struct Directory {
    entries: Box<[u8]>,
    seek_points: Box<[SeekPoint]>,
    /// Where the last run ends.
    end: u64,
}

impl Directory {
    /// Reads the directory of a file with `len` bytes.
    ///
    /// # Errors
    /// `InvalidData` if the file is damaged, `Unsupported` if a later release wrote it, and those of `read`.
    pub(super) fn read(group: GroupId, len: u64, read: impl Fn(Range<u64>) -> io::Result<Bytes>) -> io::Result<Self> {
        let trailer = len.checked_sub(TRAILER).filter(|at| *at >= HEADER).ok_or_else(|| damaged("it is too short"))?;
        let offset = read(trailer..len)?.first_chunk().map_or(0, |offset| u64::from_le_bytes(*offset));
        if !(HEADER..=trailer).contains(&offset) {
            return Err(damaged("its end is missing or damaged"));
        }
        let header = read(0..HEADER)?;
        let tail = checked(crc32c(&header), &read(offset..len)?);
        let tail = tail.ok_or_else(|| damaged("the directory's checksum does not match"))?;
        if header.starts_with(MAGIC) && header[4] > VERSION {
            let why = format!("it has version {}, and this release reads only version {VERSION}", header[4]);
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        if header != header_of(group) {
            return Err(damaged("it is no file of this shard"));
        }
        let directory = Self::decode(tail[..tail.len() - 8].into()).filter(|directory| directory.end == offset);
        directory.ok_or_else(|| damaged("the directory does not fit the file"))
    }

    /// Reads the directory of a file in memory.
    pub(super) fn of(group: GroupId, content: &Bytes) -> io::Result<Self> {
        Self::read(group, content.len() as u64, |range| part(content, &range))
    }

    fn decode(entries: Box<[u8]>) -> Option<Self> {
        let (mut rest, mut run, mut seek_points) = (&entries[..], Run::before_first(), Vec::new());
        for number in 0.. {
            if number % SEEK_POINT_EVERY == 0 {
                seek_points.push(SeekPoint { offset: entries.len() - rest.len(), run: run.clone() });
            }
            if rest.is_empty() {
                break;
            }
            run = run.then(&take(&mut rest)?)?;
        }
        Some(Self { entries, seek_points: seek_points.into(), end: run.bytes.end })
    }

    /// The runs behind `point`, each as the seek point behind it.
    fn walk(&self, point: &SeekPoint) -> impl Iterator<Item = SeekPoint> + use<'_> {
        let (mut rest, mut run) = (&self.entries[point.offset..], point.run.clone());
        std::iter::from_fn(move || {
            run = run.then(&take(&mut rest)?)?;
            Some(SeekPoint { offset: self.entries.len() - rest.len(), run: run.clone() })
        })
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = Run> + use<'_> {
        self.walk(&SeekPoint::default()).map(|point| point.run)
    }

    /// The run that has `key`.
    pub(super) fn find(&self, key: Key) -> Option<Run> {
        self.find_from(&mut SeekPoint::default(), key)
    }

    /// As [`Directory::find`]. `last` keeps the point before the run, from which a later key is found in few steps.
    pub(super) fn find_from(&self, last: &mut SeekPoint, key: Key) -> Option<Run> {
        let is_before = |point: &SeekPoint| point.run.keys.end <= key;
        // The first seek point is before every key.
        let nearest = &self.seek_points[self.seek_points.partition_point(is_before) - 1];
        if !is_before(last) || last.offset < nearest.offset {
            *last = nearest.clone();
        }
        for point in self.walk(last) {
            if !is_before(&point) {
                return Some(point.run).filter(|run| run.keys.start <= key);
            }
            *last = point;
        }
        None
    }

    /// The parts of its runs that are among `keys`, in order, each with its run.
    pub(super) fn among<'a>(&'a self, keys: &'a Keys) -> impl Iterator<Item = (Range<Key>, Run)> + use<'a> {
        let mut keys = keys.scan();
        self.runs().flat_map(move |run| keys.within(run.keys.clone()).map(move |part| (part, run.clone())))
    }

    /// Bytes of all its messages.
    pub(super) fn bytes(&self) -> u64 {
        self.end - HEADER
    }

    /// Where its messages end in the file.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// About the bytes of its messages among `keys`; 0 only if there are none. A shared body counts for its first
    /// receiver alone. Within a run, bytes are split evenly among its messages.
    pub(super) fn bytes_among(&self, keys: &Keys) -> u64 {
        let share = |(part, run): (Range<Key>, Run)| {
            let bytes = run.shared + (run.bytes.end - run.bytes.start);
            bytes.saturating_mul(part.end.position - part.start.position) / run.count()
        };
        self.among(keys).map(share).sum()
    }
}

/// The keys of all messages in these files. It reads each directory once, and keeps only the result in memory.
pub(super) fn keys_of<'a>(directories: impl Iterator<Item = &'a Directory>) -> Keys {
    let mut runs = Vec::from_iter(directories.map(Directory::runs));
    let files = 0..runs.len();
    let mut next_of = |file: usize| runs[file].next().map(|run| Reverse((run.keys.start, run.keys.end, file)));
    let mut firsts: BinaryHeap<_> = files.filter_map(&mut next_of).collect();
    let mut keys: Vec<Range<Key>> = Vec::new();
    while let Some(mut first) = firsts.peek_mut() {
        let Reverse((start, end, file)) = *first;
        match keys.last_mut().filter(|last| start <= last.end) {
            Some(last) => last.end = last.end.max(end),
            None => keys.push(start..end),
        }
        match next_of(file) {
            Some(next) => *first = next,
            None => _ = PeekMut::pop(first),
        }
    }
    keys.into()
}

/// A part of a file in memory.
pub(super) fn part(content: &Bytes, range: &Range<u64>) -> io::Result<Bytes> {
    let (start, end) = (usize::try_from(range.start).ok(), usize::try_from(range.end).ok());
    let part = start.zip(end).and_then(|(start, end)| content.get(start..end));
    part.map(|part| content.slice_ref(part)).ok_or_else(|| damaged("it is too short"))
}

fn header_of(group: GroupId) -> Vec<u8> {
    [&MAGIC[..], &[VERSION], &group.0.to_le_bytes()].concat()
}

/// Makes a file in memory. Keys must rise.
pub(super) struct Writer {
    out: Vec<u8>,
    directory: Vec<u8>,
    previous: Run,
    /// The keys and bytes of the open run, and where its last shared body ends.
    keys: Range<Key>,
    run: Vec<u8>,
    next_shared: u64,
}

impl Writer {
    pub(super) fn new(group: GroupId) -> Self {
        let (previous, keys) = (Run::before_first(), Key::default()..Key::default());
        Self { out: header_of(group), directory: Vec::new(), previous, keys, run: Vec::new(), next_shared: 0 }
    }

    /// The key after the last message.
    pub(super) fn next_key(&self) -> Key {
        self.keys.end
    }

    /// Adds a message with a body of its own.
    pub(super) fn add(&mut self, key: Key, tag: u64, body: &[u8]) {
        self.begin(key);
        put(&mut self.run, &(tag, BodyLocation::Here { len: body.len() as u64 }));
        self.run.extend_from_slice(body);
    }

    /// Adds a message whose body later ones may have too. Returns where the body is.
    pub(super) fn add_and_share(&mut self, key: Key, tag: u64, body: &[u8]) -> Range<u64> {
        self.begin(key);
        let offset = self.out.len() as u64;
        self.out.extend_from_slice(body);
        self.out.extend_from_slice(&crc32c_append(crc32c(&offset.to_le_bytes()), body).to_le_bytes());
        let at = offset..self.out.len() as u64;
        self.refer(tag, &at);
        at
    }

    /// Adds a message with the body of an earlier one.
    pub(super) fn add_shared(&mut self, key: Key, tag: u64, body: &Range<u64>) {
        self.begin(key);
        self.refer(tag, body);
    }

    fn refer(&mut self, tag: u64, body: &Range<u64>) {
        let (offset, len) = (body.start, body.end - body.start - SUM);
        let place =
            if offset == self.next_shared { BodyLocation::Next { len } } else { BodyLocation::At { offset, len } };
        put(&mut self.run, &(tag, place));
        self.next_shared = body.end;
    }

    fn begin(&mut self, key: Key) {
        debug_assert!(key >= self.keys.end, "keys must rise");
        let bytes = (self.out.len() + self.run.len()) as u64 - self.previous.bytes.end;
        if key != self.keys.end || bytes >= RUN_BYTES {
            self.end_run();
            self.keys.start = key;
        }
        self.keys.end = key.plus(1);
    }

    fn end_run(&mut self) {
        if self.run.is_empty() {
            return;
        }
        let (start, first, before) = (self.out.len() as u64, self.keys.start, self.previous.keys.end);
        let sum = crc32c_append(run_seed(first), &self.run);
        self.out.append(&mut self.run);
        self.out.extend_from_slice(&sum.to_le_bytes());
        let shared = start - self.previous.bytes.end;
        let run = Run { keys: self.keys.clone(), bytes: start..self.out.len() as u64, shared };
        let queue = first.queue.0 - before.queue.0;
        let position = first.position - if queue == 0 { before.position } else { 0 };
        put(
            &mut self.directory,
            &DirectoryEntry { queue, position, count: run.count(), shared, len: run.bytes.end - start },
        );
        (self.previous, self.next_shared) = (run, 0);
    }

    /// The file; `None` if it has no message.
    pub(super) fn finish(mut self) -> Option<Bytes> {
        self.end_run();
        if self.directory.is_empty() {
            return None;
        }
        self.directory.extend_from_slice(&(self.out.len() as u64).to_le_bytes());
        let sum = crc32c_append(crc32c(&self.out[..HEADER as usize]), &self.directory);
        self.out.extend_from_slice(&self.directory);
        self.out.extend_from_slice(&sum.to_le_bytes());
        Some(self.out.into())
    }
}
