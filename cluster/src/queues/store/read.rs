//! Reads messages: for a subscriber, and for another replica.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::folder::{File, is_damage, read_part};
use super::{Files, MessageStore};
use crate::disk::DiskFile;
use crate::queues::Message;
use crate::queues::file::{Body, Directory, Run, part, shared_body};
use crate::queues::keys::{Key, Keys};
use crate::queues::rewrite::{Source, rewrite};

/// Bytes that are read at a shared body. The next bodies of the same queue mostly follow it.
const READ_AHEAD: u64 = 32 << 10;

/// How much to read at most. The last message may exceed `bytes`.
#[derive(Clone, Copy, Debug)]
pub struct Amount {
    /// Messages.
    pub messages: usize,
    /// Bytes of their bodies.
    pub bytes: usize,
}

/// Why not even the first message was read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The message is damaged, or this replica does not have it. If it is needed, it is copied from another replica.
    #[error("this replica does not have the message")]
    Missing,
    /// The message may be there, but the system refused to read it.
    #[error("the message cannot be read now: {0}")]
    Disk(io::Error),
}

/// How far [`MessageStore::copy`] has come.
#[derive(Debug)]
pub struct CopyCursor {
    wanted: Keys,
    /// The number of the last file that was looked at.
    after: u64,
}

impl CopyCursor {
    /// The beginning of a copy of these messages.
    pub fn new(wanted: Keys) -> Self {
        Self { wanted, after: 0 }
    }
}

/// The messages that a read has found so far.
struct Found {
    from: Key,
    most: Amount,
    messages: Vec<Message>,
    bytes: usize,
}

impl Found {
    /// The key of the next message, unless there are enough.
    fn next(&self) -> Option<Key> {
        let wants_more = self.messages.len() < self.most.messages && self.bytes < self.most.bytes;
        wants_more.then(|| self.from.plus(self.messages.len() as u64))
    }

    fn push(&mut self, message: Message) {
        self.bytes += message.body.len();
        self.messages.push(message);
    }
}

impl MessageStore {
    /// The messages of a queue from `from` on, as long as they are in memory. Does not block.
    pub fn read_recent(&self, from: Key, most: Amount) -> Vec<Message> {
        let mut found = Found { from, most, messages: Vec::new(), bytes: 0 };
        self.read_memory(&mut found);
        found.messages
    }

    /// Whether a message that is not in memory is in a file, or should be. Otherwise it is finished, or yet to come.
    pub fn expects_on_disk(&self, key: Key) -> bool {
        let state = self.state.lock();
        state.has_lost
            || state.retention.needed.within(key..key.plus(1)).next().is_some()
            || state.files.values().any(|file| file.directory.find(key).is_some())
    }

    /// The messages of a queue from `from` on, up to the first one that is not there. Never skips one. Blocks.
    ///
    /// # Errors
    /// The first one cannot be read.
    pub fn read(&self, from: Key, most: Amount) -> Result<Vec<Message>, ReadError> {
        let mut found = Found { from, most, messages: Vec::new(), bytes: 0 };
        loop {
            let files = self.read_memory(&mut found);
            let Some(key) = found.next() else { return Ok(found.messages) };
            match self.read_files(&files, key, &mut found) {
                Ok(()) => {}
                // A file was rewritten meanwhile.
                Err(ReadError::Missing) if !Arc::ptr_eq(&files, &self.state.lock().files) => {}
                Err(error) if found.messages.is_empty() => return Err(error),
                Err(_) => return Ok(found.messages),
            }
        }
    }

    /// Reads on in memory. Returns the files of the same moment, so that a flush cannot hide a message.
    fn read_memory(&self, found: &mut Found) -> Arc<Files> {
        let state = self.state.lock();
        for recent in state.sealed.iter().map(Arc::as_ref).chain([&state.recent]) {
            for message in found.next().into_iter().flat_map(|key| recent.from(key)) {
                if found.next().is_none() {
                    break;
                }
                found.push(message);
            }
        }
        state.files.clone()
    }

    /// Reads `first`, and as many of the next messages as one pass over the files finds.
    /// Later messages are usually in later files.
    fn read_files(&self, files: &Files, first: Key, found: &mut Found) -> Result<(), ReadError> {
        let mut why_not = ReadError::Missing;
        for file in files.values() {
            let Some(key) = found.next() else { break };
            match file.directory.find(key).map(|_| self.read_file(file, key, found)) {
                None | Some(Ok(())) => {}
                Some(Err(error)) if is_damage(&error) => self.suspect(file.number),
                Some(Err(error)) => why_not = ReadError::Disk(error),
            }
        }
        if found.next() == Some(first) { Err(why_not) } else { Ok(()) }
    }

    fn read_file(&self, file: &File, key: Key, found: &mut Found) -> io::Result<()> {
        let open = self.folder.file(file.number)?;
        let mut bodies = SharedBodies { file: &*open, end: file.directory.end(), at: 0, bytes: Bytes::new() };
        for run in file.directory.runs_from(key) {
            let Some(key) = found.next().filter(|key| run.keys.contains(key)) else { break };
            read_run(&run, key, &mut bodies, found)?;
        }
        Ok(())
    }

    /// A file with some of the cursor's messages, which is no larger than a file of this store. `None` if the store has
    /// no more of them. Blocks.
    ///
    /// # Errors
    /// Those of the disk. Damaged messages are left out.
    pub fn copy(&self, cursor: &mut CopyCursor) -> io::Result<Option<Bytes>> {
        while !cursor.wanted.is_empty() {
            let mut state = self.state.lock();
            // A rewritten file has a higher number than its sources, so its messages are not missed.
            let content = match state.files.range(cursor.after + 1..).next().map(|(_, file)| file.clone()) {
                Some(file) => {
                    drop(state);
                    cursor.after = file.number;
                    self.copy_file(&file, &cursor.wanted)?
                }
                None => {
                    let memory = state.seal();
                    drop(state);
                    let Some(content) = memory.iter().find_map(|it| it.to_file(self.group, &cursor.wanted)) else {
                        break;
                    };
                    Some(content)
                }
            };
            if let Some(content) = content {
                let copied = Directory::of(self.group, &content)?.runs().map(|run| run.keys).collect();
                cursor.wanted = cursor.wanted.without(&copied);
                return Ok(Some(content));
            }
        }
        Ok(None)
    }

    /// After a copy: those of the messages not copied that this replica needs too.
    pub(in crate::queues) fn lost(&self, cursor: &CopyCursor) -> Keys {
        if cursor.wanted.is_empty() {
            return Keys::default();
        }
        cursor.wanted.without(&cursor.wanted.without(&self.missing()))
    }

    fn copy_file(&self, file: &File, wanted: &Keys) -> io::Result<Option<Bytes>> {
        if file.directory.among(wanted).next().is_none() {
            return Ok(None);
        }
        let copied = rewrite(self.group, &[self.source(file)?], wanted);
        if !copied.damaged.is_empty() {
            self.suspect(file.number);
        }
        Ok(copied.content)
    }

    /// A whole file in memory. If the disk has lost it, all its messages look damaged.
    pub(super) fn source<'a>(&self, file: &'a File) -> io::Result<Source<'a>> {
        let content =
            self.folder.content(file.number).or_else(|e| if is_damage(&e) { Ok(Bytes::new()) } else { Err(e) });
        Ok(Source { directory: &file.directory, content: content? })
    }

    fn suspect(&self, number: u64) {
        let mut state = self.state.lock();
        if state.files.contains_key(&number) && state.suspects.insert(number) {
            self.upkeep_due.notify_one();
        }
    }
}

fn read_run(run: &Run, from: Key, bodies: &mut SharedBodies<'_>, found: &mut Found) -> io::Result<()> {
    let messages = run.messages(&read_part(bodies.file, run.bytes.clone())?)?;
    for (tag, body) in messages.into_iter().skip((from.position - run.keys.start.position) as usize) {
        if found.next().is_none() {
            break;
        }
        let body = match body {
            Body::Own(body) => body,
            Body::Shared(at) => bodies.read(&at)?,
        };
        found.push(Message { tag, body });
    }
    Ok(())
}

/// Reads shared bodies, several with one call of the system.
struct SharedBodies<'a> {
    file: &'a dyn DiskFile,
    /// Where the file's messages end.
    end: u64,
    /// The bytes that were read last, and where they begin.
    at: u64,
    bytes: Bytes,
}

impl SharedBodies<'_> {
    fn read(&mut self, body: &Range<u64>) -> io::Result<Bytes> {
        if body.start < self.at || body.end > self.at + self.bytes.len() as u64 {
            let end = body.end.max(self.end.min(body.start + READ_AHEAD));
            (self.at, self.bytes) = (body.start, read_part(self.file, body.start..end)?);
        }
        // A copy, so that a small message does not keep all that was read in memory.
        let bytes = Bytes::copy_from_slice(&part(&self.bytes, &(body.start - self.at..body.end - self.at))?);
        shared_body(body.start, &bytes)
    }
}
