//! The messages of one replica of a shard, in memory and in files. Methods that use the disk say that they block.

mod folder;
mod pieces;
mod pin;
mod read;
mod read_ahead;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::disk::SharedDisk;
use rookery_base::ids::GroupId;
use tokio::sync::Notify;

use self::folder::{File, Folder};
use self::pieces::Pieces;
pub use self::pin::StorePin;
use self::pin::kept_with;
pub use self::read::{Amount, CopyCursor, QueueReader, ReadError};
use super::budget::{Budget, Share};
use super::changes::Changes;
use super::file::{Directory, keys_of};
use super::keys::{Key, Keys, Retention};
use super::recent::Recent;

/// Maps keys to messages.
///
/// It has no list of its files. A key's message never changes, so files may overlap, and any intact file may be
/// used. The saved snapshot says which messages must be there, and which may go.
pub struct MessageStore {
    group: GroupId,
    folder: Folder,
    state: Mutex<State>,
    /// Held while recent messages are written.
    flushing: Mutex<()>,
    /// Held while files are rewritten or removed.
    rewriting: Mutex<()>,
    /// A snapshot would free memory or disk space.
    pub snapshot_due: Notify,
    /// Memory must be freed, but too little has changed for a snapshot.
    pub flush_due: Notify,
    /// The store has got its first message, or needs repair.
    pub upkeep_due: Notify,
}

type Files = BTreeMap<u64, Arc<File>>;

struct State {
    recent: Recent,
    /// Earlier recent messages, oldest first, until they are written.
    sealed: Vec<Arc<Recent>>,
    share: Share,
    /// By their numbers.
    files: Arc<Files>,
    /// Files of which a read has failed.
    suspects: BTreeSet<u64>,
    /// The saved snapshot's retention.
    retention: Arc<Retention>,
    /// The keys of each [`StorePin`].
    pins: Vec<Arc<Keys>>,
    /// Counts the changes of `retention`, the ends of pins, and the losses of messages.
    revision: u64,
    changes: Changes,
    /// Whether a damaged file was set aside since a snapshot was saved.
    has_lost: bool,
}

impl State {
    fn memory(&self) -> usize {
        self.recent.bytes() + self.sealed.iter().map(|sealed| sealed.bytes()).sum::<usize>()
    }

    fn count_memory(&mut self) {
        self.share.set(self.memory());
    }

    /// All messages in memory. They do not change any more, so they can be read without the lock.
    fn seal(&mut self) -> Vec<Arc<Recent>> {
        if self.recent.bytes() > 0 {
            self.sealed.push(Arc::new(std::mem::take(&mut self.recent)));
        }
        self.sealed.clone()
    }

    fn is_empty(&self) -> bool {
        self.recent.bytes() == 0 && self.sealed.is_empty() && self.files.is_empty()
    }
}

impl MessageStore {
    /// Reads the directories of the group's files in `dir`, which all shards share. A damaged file is set aside, so
    /// that its messages are [missing](Self::missing). Blocks.
    ///
    /// # Errors
    /// The disk fails, or a later release wrote a file.
    pub fn open(disk: SharedDisk, dir: &Path, group: GroupId, budget: Arc<Budget>) -> io::Result<Self> {
        let (folder, files) = Folder::open(disk, dir, group)?;
        let state = State {
            recent: Recent::default(),
            sealed: Vec::new(),
            share: Share::new(budget),
            files: Arc::new(files.into_iter().map(|file| (file.number, Arc::new(file))).collect()),
            suspects: BTreeSet::new(),
            retention: Arc::default(),
            pins: Vec::new(),
            revision: 0,
            changes: Changes::default(),
            has_lost: false,
        };
        let (flushing, rewriting, snapshot_due, flush_due, upkeep_due) = Default::default();
        Ok(Self { group, folder, state: Mutex::new(state), flushing, rewriting, snapshot_due, flush_due, upkeep_due })
    }

    /// Adds bodies, each with the keys and tags of its messages. The store keeps a tag without reading it.
    pub fn add_all<'a>(&self, bodies: impl IntoIterator<Item = (&'a [u8], &'a [(Key, u64)])>) {
        let mut state = self.state.lock();
        let was_empty = state.is_empty();
        bodies.into_iter().for_each(|(body, messages)| state.recent.add(body, messages));
        state.count_memory();
        if state.share.is_large() && !state.share.set_freeing(true) {
            self.ask_for_memory(&state);
        }
        if was_empty {
            self.upkeep_due.notify_one();
        }
    }

    /// Notes that so many bytes of messages were finished. A snapshot then follows in time, which frees their space.
    pub fn note_finished(&self, bytes: u64) {
        self.state.lock().changes.finished(bytes);
    }

    fn ask_for_memory(&self, state: &State) {
        let due = if state.changes.has_added_enough(state.memory()) { &self.snapshot_due } else { &self.flush_due };
        due.notify_one();
    }

    /// Whether it must be [flushed](Self::flush) before it takes more.
    pub fn is_full(&self) -> bool {
        self.state.lock().share.is_full()
    }

    /// Moves the recent messages into a durable file. It leaves out those that are finished and not pinned: by the
    /// retention of the `snapshot` that is about to be saved, or else by that of the saved one. Blocks.
    ///
    /// # Errors
    /// Those of the disk. The messages stay in memory.
    pub fn flush(&self, snapshot: Option<&Retention>) -> io::Result<()> {
        self.flush_with_pauses(snapshot, || false)
    }

    /// As [`Self::flush`], but while no shard has to wait for it, it calls `pause` before each piece of the file. If that
    /// returns false, the rest is written at once.
    ///
    /// # Errors
    /// Those of the disk. The messages stay in memory.
    pub fn flush_with_pauses(&self, snapshot: Option<&Retention>, mut pause: impl FnMut() -> bool) -> io::Result<()> {
        let _flushing = self.flushing.lock();
        let (sealed, saved, pins) = {
            let state = &mut *self.state.lock();
            (state.seal(), state.retention.clone(), state.pins.clone())
        };
        let kept = kept_with(snapshot.unwrap_or(&saved), &pins);
        for recent in sealed {
            if let Some(content) = recent.to_file(self.group, &kept) {
                self.add_file_in(&content, Pieces::new(self, &content, &mut pause))?;
            }
            let mut state = self.state.lock();
            state.sealed.remove(0);
            state.changes.flushed(recent.bytes());
            state.count_memory();
        }
        if snapshot.is_none() {
            self.state.lock().share.set_freeing(false);
        }
        Ok(())
    }

    /// A snapshot with this retention is durable. Only now may files lose what it calls finished: an older snapshot
    /// would need that again after a crash.
    pub fn saved(&self, retention: Retention, snapshot_bytes: usize) {
        let mut state = self.state.lock();
        (state.retention, state.revision, state.has_lost) = (Arc::new(retention), state.revision + 1, false);
        state.share.set_freeing(false);
        state.changes.snapshot_saved(snapshot_bytes);
        if state.is_empty() && !state.retention.needed.is_empty() {
            self.upkeep_due.notify_one();
        }
    }

    /// Those of `needed` that no file has. Takes time by the size of the directories.
    pub fn lacks(&self, needed: &Keys) -> Keys {
        let files = self.state.lock().files.clone();
        needed.without(&keys_of(files.values().map(|file| &file.directory)))
    }

    /// The messages that the saved snapshot needs.
    pub fn needed(&self) -> Keys {
        self.state.lock().retention.needed.clone()
    }

    /// The messages that the saved snapshot needs and no file has.
    pub fn missing(&self) -> Keys {
        let retention = self.state.lock().retention.clone();
        self.lacks(&retention.needed)
    }

    /// The number of its files, and the bytes of the messages in them.
    pub fn on_disk(&self) -> (usize, u64) {
        let files = self.state.lock().files.clone();
        (files.len(), files.values().map(|file| file.directory.bytes()).sum())
    }

    /// Waits for the files that are being changed. Later changes fail, so another store may open the folder. Blocks.
    pub fn close(&self) {
        self.folder.close();
    }

    fn add_file(&self, content: &Bytes) -> io::Result<()> {
        self.add_file_in(content, [&content[..]])
    }

    fn add_file_in<'a>(&self, content: &Bytes, pieces: impl IntoIterator<Item = &'a [u8]>) -> io::Result<()> {
        let add = |file: File| _ = Arc::make_mut(&mut self.state.lock().files).insert(file.number, file.into());
        self.folder.write(Directory::of(self.group, content)?, pieces, add)
    }
}
