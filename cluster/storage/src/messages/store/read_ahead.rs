//! Reads the runs and shared bodies of one file, several with one call of the system.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::disk::DiskFile;

use super::folder::{File, Folder, read_part};
use crate::messages::file::{Run, SeekPoint, part, shared_body};
use crate::messages::keys::Key;

/// Bytes that are read at once.
const READ_AHEAD: u64 = 32 << 10;

/// Where the last read of a file has ended, and what was read ahead.
#[derive(Default)]
pub(super) struct FileCursor {
    in_directory: SeekPoint,
    /// Only a scan needs the runs of other queues.
    runs: Option<Buffer>,
    /// The next shared bodies of a queue mostly follow the last one.
    bodies: Buffer,
}

impl FileCursor {
    pub(super) fn for_scan() -> Self {
        Self { runs: Some(Buffer::default()), ..Self::default() }
    }
}

/// The bytes that were read last, and where they begin.
#[derive(Default)]
struct Buffer {
    at: u64,
    bytes: Bytes,
}

impl Buffer {
    fn read(&mut self, from: &mut LazyFile<'_>, range: &Range<u64>) -> io::Result<Bytes> {
        if range.end - range.start >= READ_AHEAD {
            return from.read(range.clone());
        }
        if range.start < self.at || range.end > self.at + self.bytes.len() as u64 {
            let end = range.end.max(from.file.directory.end().min(range.start + READ_AHEAD));
            // The disk may have lost only bytes behind the range, which nobody needs.
            let bytes = from.read(range.start..end).or_else(|_| from.read(range.clone()))?;
            (self.at, self.bytes) = (range.start, bytes);
        }
        // A copy, so that a small message does not keep all that was read in memory.
        Ok(Bytes::copy_from_slice(&part(&self.bytes, &(range.start - self.at..range.end - self.at))?))
    }
}

/// A file that is opened when it is first read.
struct LazyFile<'a> {
    folder: &'a Folder,
    file: &'a File,
    open: Option<Arc<dyn DiskFile>>,
}

impl LazyFile<'_> {
    fn read(&mut self, range: Range<u64>) -> io::Result<Bytes> {
        let open = self.open.take().map_or_else(|| self.folder.file(self.file.number), Ok)?;
        read_part(&**self.open.insert(open), range)
    }
}

/// Reads a file from where its cursor stands.
pub(super) struct FileReader<'a> {
    source: LazyFile<'a>,
    cursor: &'a mut FileCursor,
}

impl<'a> FileReader<'a> {
    pub(super) fn new(folder: &'a Folder, file: &'a File, cursor: &'a mut FileCursor) -> Self {
        Self { source: LazyFile { folder, file, open: None }, cursor }
    }

    /// The run that has `key`.
    pub(super) fn find(&mut self, key: Key) -> Option<Run> {
        self.source.file.directory.find_from(&mut self.cursor.in_directory, key)
    }

    /// The bytes of a run.
    pub(super) fn run(&mut self, run: &Run) -> io::Result<Bytes> {
        match &mut self.cursor.runs {
            Some(buffer) => buffer.read(&mut self.source, &run.bytes),
            None => self.source.read(run.bytes.clone()),
        }
    }

    pub(super) fn shared_body(&mut self, at: &Range<u64>) -> io::Result<Bytes> {
        shared_body(at.start, &self.cursor.bodies.read(&mut self.source, at)?)
    }
}
