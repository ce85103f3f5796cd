//! The store's writer. It appends the queue to the file, and writes the table to a new file when most of the old one is
//! obsolete.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::format::{ENTRY_OVERHEAD, Entry, put_batch, put_header, put_record};
use super::open::{Current, Files, newest, path};
use super::{Durable, Item, Shared, StoreConfig};
use crate::disk::{self, DiskLock, SharedDisk};
use crate::ids::BrokerId;
use crate::mutants::Mutant;
use crate::retained::Pages;

/// Approximate size of a batch, bytes.
const BATCH_BYTES: usize = 1 << 20;
/// Topics that are read while the table is locked at one time.
const TOPICS_AT_ONCE: usize = 256;
/// The part of the table that one turn copies to a new file.
const PIECE: Pages = Pages { messages: 2048, bytes: 1 << 20, steps: 4096 };

/// The result of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Turn {
    Worked,
    Idle,
    /// The disk failed.
    Refused,
}

pub(super) struct Writer {
    dir: PathBuf,
    disk: SharedDisk,
    config: StoreConfig,
    shared: Arc<Shared>,
    _lock: Box<dyn DiskLock>,
    number: u64,
    /// The file to append to. `None` if it cannot be used any more.
    current: Option<Current>,
    rewrite: Option<Rewrite>,
    /// Changes that a new file needs besides the copy of the table.
    owed: Owed,
    /// Called after the next batch, or when the next file is complete.
    waiters: Vec<Durable>,
    closed: bool,
}

/// Changes since the copy of the table began. The table's size bounds them.
#[derive(Default)]
struct Owed {
    removed: BTreeSet<BrokerId>,
    topics: BTreeSet<(BrokerId, Arc<str>)>,
}

/// A new file that is being written.
struct Rewrite {
    new: Current,
    temporary: PathBuf,
    /// Position of the copy: this broker, after the topic `after`.
    broker: Option<BrokerId>,
    after: Option<String>,
}

impl Owed {
    fn add(&mut self, items: &[Item]) {
        for item in items {
            match item {
                Item::Topic(broker, topic) => drop(self.topics.insert((*broker, Arc::clone(topic)))),
                Item::Removed(broker) => drop(self.removed.insert(*broker)),
                Item::CaughtUp => {}
            }
        }
    }

    /// Removals come first. This is correct because each topic is written with its current record.
    fn items(&self) -> Vec<Item> {
        let removed = self.removed.iter().map(|broker| Item::Removed(*broker));
        removed.chain(self.topics.iter().map(|(broker, topic)| Item::Topic(*broker, Arc::clone(topic)))).collect()
    }
}

impl Writer {
    pub(super) fn new(dir: &Path, disk: SharedDisk, config: StoreConfig, shared: Arc<Shared>, files: Files) -> Self {
        Self {
            dir: dir.to_path_buf(),
            disk,
            config,
            shared,
            _lock: files.lock,
            number: files.number,
            current: files.current,
            rewrite: None,
            owed: Owed::default(),
            waiters: Vec::new(),
            closed: false,
        }
    }

    /// Whether the store was closed and the queue is empty.
    pub(super) fn finished(&self) -> bool {
        self.closed
    }

    /// Writes the queue, and a piece of the new file if there is one.
    pub(super) fn turn(&mut self) -> Turn {
        let (items, closing) = self.take_queue();
        if items.is_empty() && self.waiters.is_empty() && self.rewrite.is_none() && self.current.is_some() {
            self.closed = closing;
            return Turn::Idle;
        }
        match self.work(items) {
            Ok(()) => Turn::Worked,
            Err(error) => {
                tracing::error!(%error, "cannot write retained messages to disk; publishes wait until a new file is written");
                self.shared.queue.lock().stats.disk_errors += 1;
                self.distrust();
                self.closed = closing;
                Turn::Refused
            }
        }
    }

    fn take_queue(&mut self) -> (Vec<Item>, bool) {
        let mut queue = self.shared.queue.lock();
        self.waiters.append(&mut queue.waiters);
        if std::mem::take(&mut queue.rewrite) {
            self.current = None;
            self.rewrite = None;
        }
        (std::mem::take(&mut queue.items), queue.closing)
    }

    /// Gives up the current file and an unfinished new one.
    fn distrust(&mut self) {
        self.current = None;
        if let Some(rewrite) = self.rewrite.take() {
            // If this fails, the next start removes the file.
            let _ = self.disk.remove(&rewrite.temporary);
        }
    }

    fn work(&mut self, items: Vec<Item>) -> io::Result<()> {
        if self.rewrite.is_some() || self.current.is_none() {
            self.owed.add(&items);
        }
        if let Some(current) = &mut self.current {
            let written = append(&self.shared, current, &items, true);
            if written.is_err() {
                self.owed.add(&items);
            }
            self.shared.queue.lock().stats.batches += written?;
            self.tell();
        }
        if self.rewrite.is_none() {
            if self.current.is_none() || self.worn() {
                self.rewrite = Some(self.begin()?);
            }
            return Ok(());
        }
        let Some(rewrite) = &mut self.rewrite else { return Ok(()) };
        if rewrite.copy(&self.shared)? {
            self.switch()?;
        }
        Ok(())
    }

    /// Everything in the queue is on disk. Tells those who wait for it.
    fn tell(&mut self) {
        for durable in self.waiters.drain(..) {
            durable();
        }
        let mut queue = self.shared.queue.lock();
        queue.waiting_since = (!queue.waiters.is_empty()).then(|| self.shared.clock.now());
    }

    /// Whether more than half of the file is obsolete.
    fn worn(&self) -> bool {
        let Some(current) = &self.current else { return false };
        // A damaged file is kept until the node has caught up, because it shows that the node must.
        let allowed = self.shared.sound.load(Ordering::Acquire) || self.shared.complete.load(Ordering::Acquire);
        let totals = self.shared.table.read().totals();
        let of_use = totals.bytes + totals.records * ENTRY_OVERHEAD;
        allowed && current.len > self.config.compact_least && current.len > 2 * of_use as u64
    }

    fn begin(&mut self) -> io::Result<Rewrite> {
        self.shared.rewriting.store(true, Ordering::Release);
        self.number += 1;
        let salt = self.config.rng.u64();
        let mut temporary = path(&self.dir, self.number).into_os_string();
        temporary.push(".new");
        let temporary = PathBuf::from(temporary);
        let file = self.disk.create(&temporary)?;
        let mut head = Vec::new();
        put_header(&mut head, salt);
        file.write_at(0, &head)?;
        let new = Current { file, salt, len: head.len() as u64, next_batch: 1 };
        Ok(Rewrite { new, temporary, broker: None, after: None })
    }

    /// The new file is complete, and replaces the old one.
    fn switch(&mut self) -> io::Result<()> {
        let Some(rewrite) = &mut self.rewrite else { return Ok(()) };
        append(&self.shared, &mut rewrite.new, &self.owed.items(), false)?;
        if self.shared.complete.load(Ordering::Acquire) || self.shared.sound.load(Ordering::Acquire) {
            append(&self.shared, &mut rewrite.new, &[Item::CaughtUp], false)?;
        }
        disk::replace(&*self.disk, &*rewrite.new.file, &rewrite.temporary, &path(&self.dir, self.number), &[])?;
        let Some(rewrite) = self.rewrite.take() else { return Ok(()) };
        self.current = Some(rewrite.new);
        self.owed = Owed::default();
        self.shared.queue.lock().stats.rewritten += 1;
        self.tell();
        self.shared.rewriting.store(false, Ordering::Release);
        // Also removes files of earlier attempts, which a full disk may have interrupted. If this fails, the next
        // rewrite or start does it.
        if let Err(error) = newest(&self.dir, &*self.disk) {
            tracing::warn!(%error, "cannot remove old files of retained messages");
        }
        Ok(())
    }
}

impl Rewrite {
    /// Copies a piece of the table. True after the last one.
    fn copy(&mut self, shared: &Shared) -> io::Result<bool> {
        let table = shared.table.read();
        let broker = match self.broker {
            Some(broker) => broker,
            None => match table.digests(None, 1).first() {
                Some((first, _)) => *first,
                None => return Ok(true),
            },
        };
        let (records, next) = table.records(broker, u64::MAX, self.after.as_deref(), PIECE);
        let following = table.digests(Some(broker), 1).first().map(|(next, _)| *next);
        drop(table);
        let mut body = Vec::new();
        records.iter().for_each(|(topic, record)| put_record(&mut body, broker, topic, record));
        write(&mut self.new, &body, false)?;
        (self.broker, self.after) = (Some(broker), next);
        if self.after.is_none() {
            match following {
                Some(next) => self.broker = Some(next),
                None => return Ok(true),
            }
        }
        Ok(false)
    }
}

/// Appends the current records of the topics, and gives the number of batches. With `synced`, each batch is on disk
/// before the next one is written, so that a crash can only tear the last one.
fn append(shared: &Shared, to: &mut Current, items: &[Item], synced: bool) -> io::Result<u64> {
    let first = to.next_batch;
    let mut body = Vec::new();
    for some in items.chunks(TOPICS_AT_ONCE) {
        for entry in entries(shared, some) {
            entry.put(&mut body);
            if body.len() >= BATCH_BYTES {
                write(to, &body, synced)?;
                body.clear();
            }
        }
    }
    write(to, &body, synced)?;
    Ok(to.next_batch - first)
}

fn entries(shared: &Shared, items: &[Item]) -> Vec<Entry> {
    let mut table = shared.table.write();
    let entry = |item: &Item| match item {
        Item::Topic(broker, topic) => {
            let record = table.unqueue(*broker, topic)?;
            Some(Entry::Record(*broker, topic.to_string(), record))
        }
        Item::Removed(broker) => Some(Entry::Removed(*broker)),
        // Until the node has caught up since its start, the time of an earlier start stays in force.
        Item::CaughtUp if shared.complete.load(Ordering::Acquire) => Some(Entry::CaughtUp(shared.time.now())),
        Item::CaughtUp => shared.caught_up.lock().map(Entry::CaughtUp),
    };
    items.iter().filter_map(entry).collect()
}

fn write(to: &mut Current, body: &[u8], synced: bool) -> io::Result<()> {
    if body.is_empty() {
        return Ok(());
    }
    let mut batch = Vec::with_capacity(body.len() + 64);
    put_batch(&mut batch, to.salt, to.next_batch, body);
    to.file.write_at(to.len, &batch)?;
    if synced && !Mutant::SkipSync.is_on() {
        to.file.sync_data()?;
    }
    to.len += batch.len() as u64;
    to.next_batch += 1;
    Ok(())
}
