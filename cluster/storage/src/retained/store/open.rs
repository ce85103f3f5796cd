//! Opens a store: loads its index, and replays the batches that follow it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::disk::{Disk, DiskFile, DiskLock, SharedDisk};
use rookery_base::limits;

use super::file::{Appender, Position, Scanner};
use super::format::{Entry, FILE_HEADER, header};
use super::{StoreConfig, index};
use crate::log::LogOpenError;
use crate::retained::Table;
use crate::retained::table::Space;

/// The store's directory.
pub(super) struct Folder {
    pub disk: SharedDisk,
    pub dir: PathBuf,
    /// The highest number of any file so far; 0 before the first.
    pub number: u64,
    _lock: Box<dyn DiskLock>,
}

/// What a start has found.
pub(super) struct Opened {
    pub table: Table,
    /// The file to append to. `None` if a new one must be written.
    pub current: Option<Appender>,
    /// The offset up to which the index file stands in for the records.
    pub indexed: u64,
    pub damaged: bool,
    /// It counts in spite of damage, because it limits which tombstones the other nodes may have removed since.
    pub caught_up: Option<UnixMillis>,
}

impl Folder {
    pub fn records(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{number:012}.retained"))
    }

    pub fn index(&self) -> PathBuf {
        self.records(self.number).with_extension("index")
    }
}

pub(super) fn open(dir: &Path, disk: SharedDisk, config: &StoreConfig) -> Result<(Folder, Opened), LogOpenError> {
    let io = |source| LogOpenError::Io { path: dir.to_path_buf(), source };
    disk.create_dir_all(dir).map_err(io)?;
    let lock_path = dir.join("lock");
    let lock = disk.lock(&lock_path).map_err(|source| match source.kind() {
        io::ErrorKind::WouldBlock => LogOpenError::InUse { path: lock_path.clone() },
        _ => LogOpenError::Io { path: lock_path.clone(), source },
    })?;
    let space = space(config, disk.space(dir).map_or(0, |(_, size)| size));
    let number = newest(dir, &*disk).map_err(io)?;
    let folder = Folder { disk, dir: dir.to_owned(), number: number.unwrap_or(0), _lock: lock };
    let opened = match number {
        Some(_) => read(&folder, space, config.clock.now()).map_err(io)?,
        None => Opened::with(Table::within(space)),
    };
    Ok((folder, opened))
}

fn space(&StoreConfig { memory, cache, .. }: &StoreConfig, disk_size: u64) -> Space {
    let part = usize::try_from(disk_size / limits::RETAINED_DISK_PART).unwrap_or(usize::MAX);
    Space { memory, disk: part.clamp(memory, memory.saturating_mul(limits::RETAINED_DISK_PER_MEMORY)), cache }
}

/// The number of the newest file of records. Removes older ones, their indexes, and unfinished files.
pub(super) fn newest(dir: &Path, disk: &dyn Disk) -> io::Result<Option<u64>> {
    let names = disk.list(dir)?;
    let number = |name: &str, kind| name.strip_suffix(kind)?.parse::<u64>().ok();
    let newest = names.iter().filter_map(|name| number(name, ".retained")).max();
    // A process that was killed may not have made the newest file's name durable.
    disk.sync_dir(dir)?;
    for name in names {
        let is_old = number(&name, ".retained").or(number(&name, ".index")).is_some_and(|n| Some(n) != newest);
        if is_old || name.ends_with(".new") {
            disk.remove(&dir.join(name))?;
        }
    }
    Ok(newest)
}

fn read(folder: &Folder, space: Space, now: Moment) -> io::Result<Opened> {
    let path = folder.records(folder.number);
    let file = folder.disk.open(&path)?;
    let mut head = vec![0; file.len()?.min(FILE_HEADER as u64) as usize];
    file.read_at(0, &mut head)?;
    let mut whole = Opened::with(Table::within(space));
    let Some(salt) = header(&head) else {
        tracing::error!(file = %path.display(), "the file of retained messages has a damaged header; this node copies all of them from other nodes");
        return Ok(whole);
    };
    let index = folder.disk.open(&folder.index()).ok();
    if let Some((head, table)) = index.and_then(|index| index::read(&*index, salt, space, now)) {
        let mut opened = Opened { indexed: head.replay_from.offset, caught_up: head.caught_up, ..Opened::with(table) };
        let (last, end) = opened.replay(&*file, salt, head.replay_from, now)?;
        if !opened.damaged && end.offset >= head.through {
            return Ok(Opened { current: Some(resume(file, salt, last, end)?), ..opened });
        }
        whole.damaged = true;
    }
    let (last, mut end) = whole.replay(&*file, salt, Position::FIRST, now)?;
    if whole.damaged {
        tracing::error!(file = %path.display(), "the file of retained messages is damaged; this node copies the lost ones from other nodes");
        // The gap shows the damage to later starts, even if the file has only lost its end.
        end.batch = end.batch.wrapping_add(1);
    }
    Ok(Opened { current: Some(resume(file, salt, last, end)?), ..whole })
}

/// A crash may have torn what follows the last undamaged batch, which begins at `last`. That batch itself may be only
/// in the page cache. Its messages are visible from now on, so it is written and synced again.
fn resume(file: Arc<dyn DiskFile>, salt: u64, last: u64, end: Position) -> io::Result<Appender> {
    let mut batch = vec![0; (end.offset - last) as usize];
    file.read_at(last, &mut batch)?;
    file.set_len(end.offset)?;
    file.write_at(last, &batch)?;
    file.sync_data()?;
    Ok(Appender { file, salt, end })
}

impl Opened {
    fn with(table: Table) -> Self {
        Self { table, current: None, indexed: 0, damaged: false, caught_up: None }
    }

    /// Applies the undamaged batches from `next` on. Gives the offset of the last one, and the position after it.
    fn replay(
        &mut self,
        file: &dyn DiskFile,
        salt: u64,
        mut next: Position,
        now: Moment,
    ) -> io::Result<(u64, Position)> {
        let (mut scanner, mut offset, mut last) = (Scanner::new(file)?, next.offset, next.offset);
        while offset < scanner.len {
            let Some((at, body)) = scanner.batch(offset, salt)?.filter(|(at, _)| at.batch >= next.batch) else {
                offset += 1;
                continue;
            };
            self.damaged |= at != next;
            self.apply(at, body, now);
            next = at.after(body);
            (last, offset) = (offset, next.offset);
        }
        Ok((last, next))
    }

    fn apply(&mut self, at: Position, body: &[u8], now: Moment) {
        let mut rest = body;
        while let Some(entry) = Entry::take(&mut rest) {
            if let Entry::Replacement(broker, topic, _) = &entry {
                self.table.forget(*broker, topic);
            }
            match entry {
                Entry::Record(broker, topic, record) | Entry::Replacement(broker, topic, record) => {
                    let offset = at.in_body(body.len() - rest.len() - record.bytes());
                    self.table.replay(now, broker, topic, record, offset);
                }
                Entry::Removed(broker) => drop(self.table.remove(broker)),
                Entry::CaughtUp(at) => self.caught_up = Some(at),
            }
        }
    }
}
