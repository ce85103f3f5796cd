//! Opens the metadata log. All rows are read and checked before the log is used.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use rookery_base::disk::free_bytes;

use super::super::open_error::{LogOpenError, REJOIN};
use super::database::{Database, Sled, Tree, is_damage, remove_entries};
use super::mark::Mark;
use super::rows::{self, Purged, Truncations};
use super::{Head, SledLogConfig, files};

/// How long to wait for the lock of a database that this process has just closed.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// Opens and checks the database under `dir`, and compares it with the high-water mark. Compacts it if it has become
/// too large.
pub(super) fn store(dir: &Path, cfg: &SledLogConfig, mark: Option<&Mark>) -> Result<(Sled, Head), LogOpenError> {
    files::finish_swap(dir).map_err(|e| LogOpenError::io(dir, e))?;
    let (db_dir, fresh) = (dir.join(files::DB), dir.join(files::FRESH));
    files::remove_unfinished_snapshots(&db_dir).map_err(|e| LogOpenError::io(&db_dir, e))?;
    let store = open_db(&db_dir, cfg)?;
    let (head, live_bytes) = recover(&store, dir, mark)?;
    let used = files::size(&db_dir).map_err(|e| LogOpenError::io(&db_dir, e))?;
    if used <= cfg.compact_above_bytes.max(live_bytes.saturating_mul(COMPACT_FACTOR)) {
        return Ok((store, head));
    }
    let free = free_bytes(dir).map_err(|e| LogOpenError::io(dir, e))?;
    if free < live_bytes.saturating_mul(2) + COMPACT_ROOM {
        tracing::warn!(
            free,
            live_bytes,
            "the disk has too little free space to compact the metadata log; the next start tries again"
        );
        return Ok((store, head));
    }
    tracing::info!(used, live_bytes, "compacting the metadata log");
    let copy = open_db(&fresh, cfg)?;
    files::copy(&store, &copy).map_err(|e| LogOpenError::io(&fresh, e))?;
    let (copied, _) = check(&copy, &fresh)?;
    compare(&copy, &copied, &head.mark(), &fresh)?;
    drop((store, copy));
    files::swap(dir).map_err(|e| LogOpenError::io(dir, e))?;
    Ok((open_db(&db_dir, cfg)?, copied))
}

/// Checks the database of the log in `dir`, and compares it with the high-water mark. Gives the log's state and the size
/// of the rows, bytes.
pub(super) fn recover(store: &dyn Database, dir: &Path, mark: Option<&Mark>) -> Result<(Head, u64), LogOpenError> {
    let db_dir = dir.join(files::DB);
    let (head, live_bytes) = check(store, &db_dir)?;
    match mark {
        Some(mark) => compare(store, &head, mark, &db_dir)?,
        None if head.votes == 0 && head.is_pristine() => {}
        None => {
            return Err(LogOpenError::damaged(dir, "the high-water mark", "it is missing, although there is a log"));
        }
    }
    // Removes rows of a purge that a crash has interrupted.
    remove_entries(store, 0, head.floor()).map_err(|e| LogOpenError::io(&db_dir, e))?;
    Ok((head, live_bytes))
}

/// A database that is this many times larger than its rows is compacted.
const COMPACT_FACTOR: u64 = 8;
/// Free bytes that a compaction leaves for other writes, in addition to twice the size of the rows.
const COMPACT_ROOM: u64 = 16 << 20;

/// Interval in which sled cleans up its file. It then also syncs the file, even if nothing was written. Rows are made
/// durable by [`Database::sync`], not by this.
const CLEAN_EVERY_MS: u64 = 5000;

fn open_db(path: &Path, cfg: &SledLogConfig) -> Result<Sled, LogOpenError> {
    let mut waited = Duration::ZERO;
    loop {
        let config = sled::Config::new().path(path).cache_capacity(cfg.cache_bytes);
        let config = config.flush_every_ms(Some(CLEAN_EVERY_MS));
        // For some kinds of damage, sled panics instead of returning an error.
        let opened = rookery_base::panics::catch(|| {
            let db = config.open()?;
            Ok::<_, sled::Error>((db.open_tree("log")?, db.open_tree("meta")?, db))
        });
        match opened {
            Ok(Ok((log, meta, db))) => return Sled::new(db, log, meta, path).map_err(|e| LogOpenError::io(path, e)),
            Ok(Err(e)) if is_lock(&e) && waited < LOCK_PATIENCE => {
                std::thread::sleep(LOCK_RETRY);
                waited += LOCK_RETRY;
            }
            Ok(Err(e)) if is_lock(&e) => return Err(LogOpenError::InUse { path: path.join("db") }),
            Ok(Err(sled::Error::Io(e))) => return Err(LogOpenError::io(path, e)),
            Ok(Err(e)) => return Err(LogOpenError::damaged(&path.join("db"), "the database", e.to_string())),
            Err(_) => return Err(panicked(path)),
        }
    }
}

fn is_lock(e: &sled::Error) -> bool {
    matches!(e, sled::Error::Io(e) if e.to_string().contains("could not acquire lock"))
}

fn panicked(path: &Path) -> LogOpenError {
    LogOpenError::damaged(&path.join("db"), "the database", "sled panicked while reading it")
}

/// Checks every row. Gives the log's state and the size of the rows, bytes.
fn check(store: &dyn Database, path: &Path) -> Result<(Head, u64), LogOpenError> {
    let checked = rookery_base::panics::catch(|| Check { store, file: path.join("db") }.run());
    checked.unwrap_or_else(|_| Err(panicked(path)))
}

struct Check<'a> {
    store: &'a dyn Database,
    file: PathBuf,
}

impl Check<'_> {
    fn bad(&self, record: impl Into<String>, what: impl Into<String>) -> LogOpenError {
        LogOpenError::damaged(&self.file, record, what)
    }

    fn sled<T>(&self, result: io::Result<T>) -> Result<T, LogOpenError> {
        result.map_err(|e| {
            if is_damage(&e) { self.bad("the database", e.to_string()) } else { LogOpenError::io(&self.file, e) }
        })
    }

    /// Reads and checks one row of `meta`, or the truncations in `log`.
    fn row<T>(
        &self,
        tree: Tree,
        key: &[u8],
        decode: impl Fn(&[u8]) -> Result<T, rows::Bad>,
    ) -> Result<Option<T>, LogOpenError> {
        let value = self.sled(self.store.get(tree, key))?;
        let decoded = value.map(|v| decode(&v)).transpose();
        decoded.map_err(|what| self.bad(format!("row {}", key.escape_ascii()), what))
    }

    fn run(&self) -> Result<(Head, u64), LogOpenError> {
        let vote = self.row(Tree::Meta, rows::VOTE, rows::decode_vote)?;
        let purged = self.row(Tree::Meta, rows::PURGED, Purged::decode)?;
        let committed = self.row(Tree::Meta, rows::COMMITTED, rows::decode_committed)?.flatten();
        let truncations = self.row(Tree::Log, rows::TRUNCATIONS, Truncations::decode)?.unwrap_or(Truncations::NONE);
        let mut head = Head {
            votes: vote.as_ref().map_or(0, |(saved, _)| *saved),
            vote: vote.map(|(_, vote)| vote),
            committed,
            truncations,
            ..Head::default()
        };
        if let Some(purged) = purged {
            head.purge_to(purged);
        }
        let live_bytes = self.rows(&mut head)?;
        head.committed = head.committed.map(|c| c.min(head.end.saturating_sub(1)));
        Ok((head, live_bytes))
    }

    fn rows(&self, head: &mut Head) -> Result<u64, LogOpenError> {
        let mut live_bytes = 0;
        for row in self.store.log_rows(&head.floor().to_be_bytes()[..]..rows::TRUNCATIONS) {
            let (key, value) = self.sled(row)?;
            let index = rows::decode_index(&key).map_err(|what| self.bad(key.escape_ascii().to_string(), what))?;
            let bad = |what: &str| self.bad(format!("row {index}"), what);
            let (chain, entry) = rows::decode_row(&key, &value).map_err(bad)?;
            if !head.is_pristine() && index != head.end {
                return Err(bad(&format!("the previous row {} is missing", head.end)));
            }
            if chain != rows::chain(head.chain, index, &entry) {
                return Err(bad("it does not fit the previous rows"));
            }
            head.push(index, chain);
            live_bytes += (key.len() + value.len()) as u64;
        }
        Ok(live_bytes)
    }
}

/// Compares the log with what the node has confirmed.
fn compare(store: &dyn Database, head: &Head, mark: &Mark, db_dir: &Path) -> Result<(), LogOpenError> {
    let behind = |found: String, promised: String| {
        Err(LogOpenError::BehindItself { file: db_dir.join("db"), found, promised, advice: REJOIN })
    };
    if head.votes < mark.votes {
        return behind(format!("vote number {}", head.votes), format!("vote number {}", mark.votes));
    }
    if head.truncations.count < mark.truncations {
        let (found, promised) = (head.truncations.count, mark.truncations);
        return behind(format!("{found} truncations"), format!("truncation number {promised}"));
    }
    let cut_since = head.truncations.count > mark.truncations;
    let promised = if cut_since { mark.end.min(head.truncations.lowest_end) } else { mark.end };
    if head.end < promised {
        return behind(format!("entries up to index {}", head.end), format!("all up to index {promised}"));
    }
    let damaged = |record: &str| {
        let file = db_dir.join("db");
        Err(LogOpenError::damaged(&file, record, "it differs from the one that the high-water mark covers"))
    };
    if head.votes == mark.votes && mark.vote_crc != vote_crc(head.vote.as_ref()) {
        return damaged("the vote");
    }
    let gone = promised < mark.end || promised <= head.floor();
    if !gone && chain_at(store, mark.end - 1) != Some(mark.chain) {
        return damaged(&format!("row {}", mark.end - 1));
    }
    Ok(())
}

fn chain_at(store: &dyn Database, index: u64) -> Option<u32> {
    let key = index.to_be_bytes();
    let value = store.get(Tree::Log, &key).ok()??;
    rows::decode_row(&key, &value).ok().map(|(chain, _)| chain)
}

/// CRC32C of a vote, for the mark.
pub(super) fn vote_crc(vote: Option<&Bytes>) -> u32 {
    vote.map_or(0, |vote| crc32c::crc32c(vote))
}
