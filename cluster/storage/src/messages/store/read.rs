//! Reads messages: for a subscriber, and for another replica.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;

use super::folder::{File, is_damage};
use super::read_ahead::{FileCursor, FileReader};
use super::{Files, MessageStore};
use crate::messages::Message;
use crate::messages::file::{Body, Directory, Run};
use crate::messages::keys::{Key, Keys};
use crate::messages::rewrite::{Source, rewrite};

/// For so many files, a [`QueueReader`] keeps what it has read ahead.
const SCANNED_FILES: usize = 256;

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

/// Reads many queues in the order of their keys. Files have that order too, so one call of the system serves many queues.
pub struct QueueReader<'a> {
    store: &'a MessageStore,
    cursors: BTreeMap<u64, FileCursor>,
}

impl QueueReader<'_> {
    /// As [`MessageStore::read`].
    ///
    /// # Errors
    /// The first message cannot be read.
    pub fn read(&mut self, from: Key, most: Amount) -> Result<Vec<Message>, ReadError> {
        let Self { store, cursors } = self;
        store.read_with(from, most, |file, found| {
            if cursors.len() >= SCANNED_FILES && !cursors.contains_key(&file.number) {
                return store.read_file(file, &mut FileCursor::default(), found);
            }
            store.read_file(file, cursors.entry(file.number).or_insert_with(FileCursor::for_scan), found)
        })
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
        self.read_with(from, most, |file, found| self.read_file(file, &mut FileCursor::default(), found))
    }

    /// A reader for many queues, in the order of their keys.
    pub fn scan(&self) -> QueueReader<'_> {
        QueueReader { store: self, cursors: BTreeMap::new() }
    }

    fn read_with(
        &self,
        from: Key,
        most: Amount,
        mut read_file: impl FnMut(&File, &mut Found) -> io::Result<()>,
    ) -> Result<Vec<Message>, ReadError> {
        let mut found = Found { from, most, messages: Vec::new(), bytes: 0 };
        loop {
            let files = self.read_memory(&mut found);
            let Some(key) = found.next() else { return Ok(found.messages) };
            match self.read_files(&files, key, &mut found, &mut read_file) {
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
    fn read_files(
        &self,
        files: &Files,
        first: Key,
        found: &mut Found,
        mut read_file: impl FnMut(&File, &mut Found) -> io::Result<()>,
    ) -> Result<(), ReadError> {
        let mut why_not = ReadError::Missing;
        for file in files.values() {
            match read_file(file, found) {
                Ok(()) => {}
                Err(error) if is_damage(&error) => self.suspect(file.number),
                Err(error) => why_not = ReadError::Disk(error),
            }
        }
        if found.next() == Some(first) { Err(why_not) } else { Ok(()) }
    }

    /// Reads on in a file, if it has the next message.
    fn read_file(&self, file: &File, cursor: &mut FileCursor, found: &mut Found) -> io::Result<()> {
        let mut reader = FileReader::new(&self.folder, file, cursor);
        while let Some(key) = found.next()
            && let Some(run) = reader.find(key)
        {
            read_run(&run, key, &mut reader, found)?;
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
    pub fn lost(&self, cursor: &CopyCursor) -> Keys {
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

fn read_run(run: &Run, from: Key, reader: &mut FileReader<'_>, found: &mut Found) -> io::Result<()> {
    let messages = run.messages(&reader.run(run)?)?;
    for (tag, body) in messages.into_iter().skip((from.position - run.keys.start.position) as usize) {
        if found.next().is_none() {
            break;
        }
        let body = match body {
            Body::Own(body) => body,
            Body::Shared(at) => reader.shared_body(&at)?,
        };
        found.push(Message { tag, body });
    }
    Ok(())
}
