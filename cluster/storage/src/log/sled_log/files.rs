//! Directories of the metadata log: their sizes, and the exchange after a compaction.
//!
//! `sled/` has the database. A compaction copies it to `sled.fresh/`, renames `sled/` to `sled.old/` and `sled.fresh/`
//! to `sled/`, and then deletes the old one. A crash between two steps leaves one complete database, which
//! [`finish_swap`] finds: if `sled/` is missing, it is `sled.old/`.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::database::{Database, Sled, db_error};

pub(super) const DB: &str = "sled";
pub(super) const FRESH: &str = "sled.fresh";
const OLD: &str = "sled.old";

/// Size of all files under a directory, bytes.
pub(super) fn size(dir: &Path) -> io::Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        // sled deletes files while it runs. A file that has gone meanwhile counts as 0.
        sum += if kind.is_dir() { size(&entry.path())? } else { entry.metadata().map_or(0, |m| m.len()) };
    }
    Ok(sum)
}

/// Syncs a directory and its parent.
pub(super) fn sync_dirs(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()?;
    dir.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn remove_if_there(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(e),
        _ => Ok(()),
    }
}

/// Completes or undoes an exchange that a crash has interrupted.
pub(super) fn finish_swap(dir: &Path) -> io::Result<()> {
    let (db, old) = (dir.join(DB), dir.join(OLD));
    if !db.try_exists()? && old.try_exists()? {
        fs::rename(&old, &db)?;
        File::open(dir)?.sync_all()?;
    }
    remove_if_there(&old)?;
    remove_if_there(&dir.join(FRESH))
}

/// Deletes a snapshot that sled was writing when the disk ran full or the process was killed. sled would take it for
/// its latest snapshot, and refuse to open. The previous snapshot still exists, and the rows are in `db` and not in
/// snapshots.
pub(super) fn remove_unfinished_snapshots(db: &Path) -> io::Result<()> {
    let entries = match fs::read_dir(db) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        if name.as_encoded_bytes().starts_with(b"snap.") && name.as_encoded_bytes().ends_with(b".generating") {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Copies all rows and syncs the copy.
pub(super) fn copy(from: &Sled, to: &Sled) -> io::Result<()> {
    for (source, target) in [(&from.log, &to.log), (&from.meta, &to.meta)] {
        for row in source.iter() {
            let (key, value) = row.map_err(db_error)?;
            target.insert(key, value).map_err(db_error)?;
        }
    }
    to.sync()
}

/// Replaces the database by the fresh copy. Both must be closed.
pub(super) fn swap(dir: &Path) -> io::Result<()> {
    sync_dirs(&dir.join(FRESH))?;
    // Syncs every file of the copy. The log's own syncs cover only one.
    for entry in fs::read_dir(dir.join(FRESH))? {
        let path = entry?.path();
        if path.is_file() {
            File::open(path)?.sync_all()?;
        }
    }
    fs::rename(dir.join(DB), dir.join(OLD))?;
    File::open(dir)?.sync_all()?;
    fs::rename(dir.join(FRESH), dir.join(DB))?;
    File::open(dir)?.sync_all()?;
    remove_if_there(&dir.join(OLD))
}
