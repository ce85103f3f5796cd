//! Reads and writes files of batches.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rookery_base::disk;
use rookery_base::disk::{DiskFile, SharedDisk};
use serde::{Deserialize, Serialize};

use super::format::{BATCH_HEADER, FILE_HEADER, batch, batch_len, put_batch, put_header};
use crate::retained::table::Stored;

/// Bytes that are read at once from a file that is read in order.
const READ_AHEAD: u64 = 1 << 20;
/// Messages that are at most this far apart are fetched with one read, bytes.
const READ_GAP: u64 = 1024;
/// Most bytes of a new file that one sync writes. A disk works in order, so all commits of the node wait for that sync.
const SYNC_BYTES: usize = 1 << 20;

/// Where a batch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Position {
    pub offset: u64,
    pub batch: u64,
}

impl Position {
    pub const FIRST: Self = Self { offset: FILE_HEADER as u64, batch: 1 };

    /// The position after a batch with this body.
    pub fn after(self, body: &[u8]) -> Self {
        Self { offset: self.in_body(body.len()), batch: self.batch.wrapping_add(1) }
    }

    /// The offset in the file of a byte of the batch's body.
    pub fn in_body(self, byte: usize) -> u64 {
        self.offset + (BATCH_HEADER + byte) as u64
    }
}

/// A file to append to.
#[derive(Clone)]
pub(super) struct Appender {
    pub file: Arc<dyn DiskFile>,
    pub salt: u64,
    pub end: Position,
}

impl Appender {
    /// Writes a batch without a sync, and gives its position.
    pub fn append(&mut self, body: &[u8]) -> io::Result<Position> {
        self.file.write_at(self.end.offset, &self.next_batch(body))?;
        Ok(self.advance(body))
    }

    fn next_batch(&self, body: &[u8]) -> Vec<u8> {
        let mut batch = Vec::with_capacity(BATCH_HEADER + body.len());
        put_batch(&mut batch, self.salt, self.end.batch, body);
        batch
    }

    /// The next batch is written. Gives its position.
    fn advance(&mut self, body: &[u8]) -> Position {
        let end = self.end.after(body);
        std::mem::replace(&mut self.end, end)
    }
}

/// A file that gets its name when it is complete. It is removed if it is dropped before.
pub(super) struct NewFile {
    disk: SharedDisk,
    path: PathBuf,
    temporary: PathBuf,
    to: Appender,
    synced: u64,
}

impl NewFile {
    pub fn create(disk: &SharedDisk, path: &Path, salt: u64) -> io::Result<Self> {
        let mut temporary = path.as_os_str().to_owned();
        temporary.push(".new");
        let to = Appender { file: disk.create(temporary.as_ref())?, salt, end: Position::FIRST };
        let new = Self { disk: disk.clone(), path: path.to_owned(), temporary: temporary.into(), to, synced: 0 };
        let mut head = Vec::new();
        put_header(&mut head, salt);
        new.to.file.write_at(0, &head)?;
        Ok(new)
    }

    pub fn append(&mut self, body: &[u8]) -> io::Result<Position> {
        let mut offset = self.to.end.offset;
        for piece in self.to.next_batch(body).chunks(SYNC_BYTES) {
            if (offset - self.synced) as usize + piece.len() > SYNC_BYTES {
                self.to.file.sync_data()?;
                self.synced = offset;
            }
            self.to.file.write_at(offset, piece)?;
            offset += piece.len() as u64;
        }
        Ok(self.to.advance(body))
    }

    pub fn size(&self) -> u64 {
        self.to.end.offset
    }

    pub fn finish(self) -> io::Result<Appender> {
        disk::replace(&*self.disk, &*self.to.file, &self.temporary, &self.path, [])?;
        Ok(self.to.clone())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // If the file stays, the next start removes it.
        let _ = self.disk.remove(&self.temporary);
    }
}

/// Reads a file in order, with little of it in memory.
pub(super) struct Scanner<'a> {
    file: &'a dyn DiskFile,
    pub len: u64,
    start: u64,
    window: Vec<u8>,
}

impl<'a> Scanner<'a> {
    pub fn new(file: &'a dyn DiskFile) -> io::Result<Self> {
        Ok(Self { file, len: file.len()?, start: 0, window: Vec::new() })
    }

    /// `len` bytes from `offset` on, or as many as the file has.
    pub fn bytes(&mut self, offset: u64, len: usize) -> io::Result<&[u8]> {
        let (start, end) = (offset.min(self.len), (offset + len as u64).min(self.len));
        if start < self.start || end > self.start + self.window.len() as u64 {
            self.window = vec![0; ((start + READ_AHEAD).clamp(end, self.len) - start) as usize];
            self.start = start;
            self.file.read_at(start, &mut self.window)?;
        }
        Ok(&self.window[(start - self.start) as usize..(end - self.start) as usize])
    }

    /// The position and the body of the batch at `offset`, if an undamaged one is there.
    pub fn batch(&mut self, offset: u64, salt: u64) -> io::Result<Option<(Position, &[u8])>> {
        let Some(len) = batch_len(self.bytes(offset, BATCH_HEADER)?, salt) else { return Ok(None) };
        Ok(batch(self.bytes(offset, len)?, salt).map(|(batch, body)| (Position { offset, batch }, body)))
    }
}

/// Reads the messages that `records` lack from the file of this generation. Damaged ones stay missing.
pub(super) fn fetch(file: &dyn DiskFile, generation: u64, records: &mut [Stored]) -> io::Result<()> {
    let mut wanted =
        Vec::from_iter(records.iter_mut().filter_map(|record| Some((record.missing(generation)?, record))));
    if wanted.is_empty() {
        return Ok(());
    }
    let len = file.len()?;
    wanted.retain(|(bytes, _)| bytes.end <= len);
    wanted.sort_by_key(|(bytes, _)| bytes.start);
    for near in wanted.chunk_by_mut(|(left, _), (right, _)| (left.end..=left.end + READ_GAP).contains(&right.start)) {
        let (start, end) = (near[0].0.start, near[near.len() - 1].0.end);
        let mut read = vec![0; (end - start) as usize];
        file.read_at(start, &mut read)?;
        for (bytes, record) in near {
            record.fill(&read[(bytes.start - start) as usize..(bytes.end - start) as usize]);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use rookery_base::disk::{Disk, MemDisk};

    use super::*;

    #[test]
    fn a_large_batch_of_a_new_file_is_synced_in_pieces() {
        let body = Vec::from_iter((0..3 * SYNC_BYTES + 99).map(|n| (n % 251) as u8));
        let write = |failing_sync| {
            let disk = MemDisk::new(1);
            disk.create_dir_all(Path::new("/retained"))?;
            let mut new = NewFile::create(&(Arc::new(disk.clone()) as SharedDisk), Path::new("/retained/file"), 7)?;
            disk.fail_sync_in(failing_sync);
            let at = new.append(&body)?;
            io::Result::Ok(Scanner::new(&*new.to.file)?.batch(at.offset, 7)? == Some((at, &body[..])))
        };
        assert!(write(3).is_err());
        assert!(write(9).unwrap());
    }
}
