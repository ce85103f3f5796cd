//! The disk, passed in so that a test can tear writes, lose unsynced bytes, fill the disk and fail a sync from one
//! seed. It has only what the segment log and the high-water mark need of a file system.
//!
//! The contract is that of POSIX. A write is durable after [`DiskFile::sync_data`]. A created, renamed or removed name
//! is durable after [`Disk::sync_dir`] on its directory. A failed sync leaves the bytes in an unknown state, and a
//! later sync that succeeds proves nothing.

mod mem;
mod paced;
mod room;
mod system;

use std::io;
use std::path::Path;
use std::sync::Arc;

pub use mem::MemDisk;
pub use paced::PacedDisk;
pub use room::{DiskRoom, LogAllowance, SPARE_SEGMENTS};
pub use system::{SystemDisk, free_bytes};

/// A file system, or a model of one.
pub trait Disk: Send + Sync + 'static {
    /// Makes a directory and its parents, for the owner alone (0700). No error if it is there.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Opens an existing file to read and write. `NotFound` if there is none.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Creates an empty file for the owner alone (0600). Replaces an existing one.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file within its directory. Replaces an existing one.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file. `NotFound` if there is none.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Names of the files in a directory, sorted. Names that are not UTF-8 are left out.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Whether the file exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// The free bytes of the disk that has `dir`, and its size.
    fn space(&self, dir: &Path) -> io::Result<(u64, u64)>;
    /// Takes the lock file at `path` (made if missing) until the guard is dropped or the process ends.
    /// `WouldBlock` if another holds it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>>;
}

/// A shared disk.
pub type SharedDisk = Arc<dyn Disk>;

/// A lock, held until this is dropped.
pub trait DiskLock: Send + Sync {}

/// An open file. Offsets and lengths are bytes.
pub trait DiskFile: Send + Sync {
    /// Length of the file.
    fn len(&self) -> io::Result<u64>;
    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Fills `out` from `offset`. `UnexpectedEof` if the file is too short.
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`; the file grows as needed.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Writes all of `bytes` at the end.
    fn append(&self, bytes: &[u8]) -> io::Result<()> {
        self.write_at(self.len()?, bytes)
    }
    /// Cuts or extends (with zeros) the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Makes what was written durable, with the metadata that is needed to read it back.
    fn sync_data(&self) -> io::Result<()>;
}

/// The whole content of a file.
pub fn read_all(file: &dyn DiskFile) -> io::Result<Vec<u8>> {
    let len = usize::try_from(file.len()?).map_err(|_| io::Error::from(io::ErrorKind::FileTooLarge))?;
    let mut out = vec![0; len];
    file.read_at(0, &mut out)?;
    Ok(out)
}

/// Appends `parts` to `file`, whose path is `temporary`, and renames it to `path` in the same folder. A crash leaves the
/// old file at `path` or the whole new one. When this returns, the new one is durable.
///
/// # Errors
/// Those of the disk. The temporary file is removed then, because the disk may be full.
pub fn replace<'a>(
    disk: &dyn Disk,
    file: &dyn DiskFile,
    temporary: &Path,
    path: &Path,
    parts: impl IntoIterator<Item = &'a [u8]>,
) -> io::Result<()> {
    let written = parts.into_iter().try_for_each(|part| file.append(part)).and_then(|()| file.sync_data());
    written.and_then(|()| disk.rename(temporary, path)).inspect_err(|_| _ = disk.remove(temporary))?;
    disk.sync_dir(folder_of(path))
}

/// The folder that has the file `path`.
pub fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Replaces the file at `path` on the machine's disk, as [`replace`] does. The file and new folders are for their owner
/// alone.
pub fn write_atomic(path: &Path, content: &[u8]) -> io::Result<()> {
    SystemDisk.create_dir_all(folder_of(path))?;
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = Path::new(&temporary);
    replace(&SystemDisk, &*SystemDisk.create(temporary)?, temporary, path, [content])
}
