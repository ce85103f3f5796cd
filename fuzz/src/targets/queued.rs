//! A file of queued messages, from the disk or from another replica.

use std::path::Path;
use std::sync::Arc;

use crc32c::{crc32c, crc32c_append};
use rookery_base::disk::{Disk, MemDisk};
use rookery_base::ids::{GroupId, QueueId};
use rookery_storage::messages::{Amount, Budget, CopyCursor, Key, Keys, Message, MessageStore};

use super::{Accepted, ensure, head};

const DIR: &str = "/queues";
const FILE: &str = "/queues/1-1.messages";
const HEADER: &[u8] = b"RKQF\x01\x01\0\0\0";
/// The key of the first message in a file that [`framed`] makes.
const FIRST: Key = Key { queue: QueueId(1), position: 0 };

fn open(disk: &MemDisk) -> std::io::Result<MessageStore> {
    MessageStore::open(Arc::new(disk.clone()), Path::new(DIR), GroupId(1), Budget::new(1 << 20))
}

/// The first byte selects the kind. If it is even, a whole file follows, whose last checksum is put right. Otherwise
/// a run follows, of as many messages as the rest of that byte says.
pub fn run(input: &[u8]) -> Accepted {
    let (how, bytes) = head(input);
    let file = if how & 1 == 0 { sealed(bytes.to_vec()) } else { framed(how >> 1, bytes) };
    let (disk, failed) = (MemDisk::new(1), |why: std::io::Error| why.to_string());
    disk.create(Path::new(FILE)).and_then(|it| it.append(&file)).map_err(failed)?;
    // A file of a later version is refused.
    let Ok(store) = open(&disk) else { return Ok(false) };
    store.check(1).map_err(failed)?;
    let (other, mut cursor) = (open(&MemDisk::new(2)).map_err(failed)?, CopyCursor::new(Keys::all()));
    while let Some(file) = store.copy(&mut cursor).map_err(failed)? {
        other.add_copy(&file).map_err(failed)?;
    }
    let (here, there) = (messages(&store)?, messages(&other)?);
    ensure(here == there, || format!("{here:?} was copied as {there:?}"))?;
    Ok(!here.is_empty())
}

/// All messages of a store. Each one that it claims to have must be readable.
fn messages(store: &MessageStore) -> Result<Vec<(Key, Vec<Message>)>, String> {
    let present = Keys::all().without(&store.lacks(&Keys::all()));
    let read = |range: &std::ops::Range<Key>| {
        let read = store.read(range.start, Amount { messages: usize::MAX, bytes: usize::MAX });
        let read = read.map_err(|why| format!("{range:?}: {why}"))?;
        ensure(range.start.plus(read.len() as u64) == range.end, || format!("{range:?} has {read:?}"))?;
        Ok((range.start, read))
    };
    present.ranges().iter().map(read).collect()
}

/// The file with the checksum of its directory put right.
fn sealed(mut file: Vec<u8>) -> Vec<u8> {
    let Some(end) = file.len().checked_sub(4).filter(|end| *end >= HEADER.len() + 8) else { return file };
    let directory = file[..end].last_chunk().map_or(0, |offset| u64::from_le_bytes(*offset));
    let sum = crc32c_append(crc32c(&file[..HEADER.len()]), file.get(directory as usize..end).unwrap_or_default());
    file[end..].copy_from_slice(&sum.to_le_bytes());
    file
}

/// A file with one shared body of two bytes, and one short run with a valid checksum.
fn framed(count: u8, run: &[u8]) -> Vec<u8> {
    let run = &run[..run.len().min(120)];
    let shared = crc32c_append(crc32c(&(HEADER.len() as u64).to_le_bytes()), b"ab");
    let sum = crc32c_append(crc32c_append(crc32c(&FIRST.queue.0.to_le_bytes()), &FIRST.position.to_le_bytes()), run);
    let messages = [HEADER, b"ab", &shared.to_le_bytes(), run, &sum.to_le_bytes()].concat();
    let directory = [1, 0, count, 6, run.len() as u8 + 4];
    sealed([&messages[..], &directory, &(messages.len() as u64).to_le_bytes(), &[0; 4]].concat())
}

/// A file that the store wrote, and a run with a body of its own and a shared one.
pub fn seeds() -> Vec<Vec<u8>> {
    let disk = MemDisk::new(1);
    let store = open(&disk).expect("an empty disk");
    for (position, queues) in [(0, &[1, 2, 300][..]), (1, &[1, 2]), (2, &[1]), (900, &[2])] {
        let messages = Vec::from_iter(queues.iter().map(|queue| (Key { queue: QueueId(*queue), position }, *queue)));
        store.add_all([(&b"a message"[..], &messages[..])]);
    }
    store.flush(None).expect("the disk has room");
    let file = disk.content(Path::new(FILE)).unwrap_or_default();
    vec![[&[0], &file[..]].concat(), b"\x05\x01\x00\x05hello\x02\x02\x09\x02".to_vec()]
}
