//! What the metadata log needs of sled. sled has its own threads and files, so the simulator replaces it here.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;

use super::files;

/// One of the two sorted maps of a [`Database`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tree {
    /// The entries by index, and the count of truncations.
    Log,
    /// The vote, the committed index and the purge point.
    Meta,
}

/// A key with its new value; `None` removes the row.
pub type RowChange = (Vec<u8>, Option<Vec<u8>>);

/// Keys and their values, in order.
pub type Rows<'a> = Box<dyn Iterator<Item = io::Result<(Bytes, Bytes)>> + 'a>;

/// Rows that readers see at once. A crash keeps the writes up to some point, which is not before the last sync.
pub trait Database: Send + Sync {
    /// The value of a row.
    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Bytes>>;
    /// Writes one row of [`Tree::Meta`].
    fn insert_meta(&self, key: &[u8], value: Vec<u8>) -> io::Result<()>;
    /// Changes rows of [`Tree::Log`]. A crash keeps all of the changes or none.
    fn change_log(&self, changes: Vec<RowChange>) -> io::Result<()>;
    /// The rows of [`Tree::Log`] with these keys.
    fn log_rows(&self, keys: Range<&[u8]>) -> Rows<'_>;
    /// Makes all writes durable.
    fn sync(&self) -> io::Result<()>;
}

/// Removes the entries `from..end` in order, in steps of limited size.
pub(super) fn remove_entries(database: &dyn Database, from: u64, end: u64) -> io::Result<()> {
    const STEP: usize = 1024;
    loop {
        let rows = database.log_rows(&from.to_be_bytes()[..]..&end.to_be_bytes()[..]).take(STEP);
        let changes = rows.map(|row| Ok((row?.0.to_vec(), None))).collect::<io::Result<Vec<_>>>()?;
        let count = changes.len();
        if count > 0 {
            database.change_log(changes)?;
        }
        if count < STEP {
            return Ok(());
        }
    }
}

/// An open database of sled.
pub(super) struct Sled {
    db: sled::Db,
    pub(super) log: sled::Tree,
    pub(super) meta: sled::Tree,
    /// The file that sled writes, opened again to sync it.
    file: File,
}

impl Sled {
    pub(super) fn new(db: sled::Db, log: sled::Tree, meta: sled::Tree, path: &Path) -> io::Result<Sled> {
        let file = std::fs::OpenOptions::new().read(true).write(true).open(path.join("db"))?;
        let sled = Sled { db, log, meta, file };
        files::sync_dirs(path)?;
        sled.sync()?;
        Ok(sled)
    }
}

impl Database for Sled {
    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Bytes>> {
        let tree = if tree == Tree::Log { &self.log } else { &self.meta };
        Ok(tree.get(key).map_err(db_error)?.map(Bytes::from_owner))
    }

    fn insert_meta(&self, key: &[u8], value: Vec<u8>) -> io::Result<()> {
        self.meta.insert(key, value).map(drop).map_err(db_error)
    }

    fn change_log(&self, changes: Vec<RowChange>) -> io::Result<()> {
        let mut batch = sled::Batch::default();
        for (key, value) in changes {
            match value {
                Some(value) => batch.insert(key, value),
                None => batch.remove(key),
            }
        }
        self.log.apply_batch(batch).map_err(db_error)
    }

    fn log_rows(&self, keys: Range<&[u8]>) -> Rows<'_> {
        let shared = |(key, value)| (Bytes::from_owner(key), Bytes::from_owner(value));
        Box::new(self.log.range(keys).map(move |row| row.map(shared).map_err(db_error)))
    }

    /// sled's own flush makes nothing durable, because it only calls `sync_file_range`. So the file is synced through a
    /// second descriptor.
    fn sync(&self) -> io::Result<()> {
        self.db.flush().map_err(db_error)?;
        self.file.sync_data()
    }
}

pub(super) fn db_error(e: sled::Error) -> io::Error {
    match e {
        sled::Error::Io(e) => e,
        e => io::Error::other(e),
    }
}

/// Whether [`db_error`] made this error of damage that sled found, and not of an error of the system.
pub(super) fn is_damage(e: &io::Error) -> bool {
    e.get_ref().is_some_and(|inner| inner.is::<sled::Error>())
}
