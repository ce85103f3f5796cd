//! The file `saved-sessions`, in which a stopping node of 0.1.0 saved its queues. The restore of a backup of that release
//! writes one too. The file gets its final name once all of it is on disk, and is removed once the shards have its queues.
//!
//! This module does not know whether a saved session is still up to date. The session's shard decides that.

mod format;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::disk;
use rookery_base::disk::{DiskFile, SharedDisk};
use rookery_shard::worker_api::SavedSession;

pub use self::format::SavedBy;
use self::format::{COUNT, HEADER, Next, PREFIX, header, put, put_end, read, read_count, read_header, read_prefix};

const NAME: &str = "saved-sessions";

/// A file that is being written.
pub struct Saving {
    disk: SharedDisk,
    data: PathBuf,
    file: Arc<dyn DiskFile>,
    written: Mutex<Written>,
}

#[derive(Default)]
struct Written {
    bytes: u64,
    sessions: u64,
    failed: Option<io::Error>,
}

impl Saving {
    /// Begins a file in the folder `data`.
    ///
    /// # Errors
    /// When the disk refuses.
    pub fn begin(disk: SharedDisk, data: &Path, by: SavedBy) -> io::Result<Self> {
        let file = disk.create(&fresh(data))?;
        let head = header(by);
        file.write_at(0, &head)?;
        let written = Mutex::new(Written { bytes: head.len() as u64, ..Written::default() });
        Ok(Self { disk, data: data.to_owned(), file, written })
    }

    /// Adds sessions. What the disk refuses is told by [`Saving::finish`].
    pub fn put(&self, sessions: &[SavedSession]) {
        let mut out = Vec::new();
        sessions.iter().for_each(|session| put(&mut out, session));
        let mut written = self.written.lock();
        if written.failed.is_some() {
            return;
        }
        match self.file.write_at(written.bytes, &out) {
            Ok(()) => {
                written.bytes += out.len() as u64;
                written.sessions += sessions.len() as u64;
            }
            Err(error) => written.failed = Some(error),
        }
    }

    /// Gives the file its name once all of it is on disk, and says how many sessions are in it. Without any there is none.
    ///
    /// # Errors
    /// When the disk refused something: then there is no file either.
    pub fn finish(&self) -> io::Result<u64> {
        let Written { sessions, failed, .. } = std::mem::take(&mut *self.written.lock());
        let fresh = fresh(&self.data);
        let finish = || {
            let mut end = Vec::new();
            put_end(&mut end, sessions);
            disk::replace(&*self.disk, &*self.file, &fresh, &self.data.join(NAME), [&end[..]])
        };
        let result = match failed {
            Some(error) => Err(error),
            None if sessions == 0 => return self.disk.remove(&fresh).map(|()| 0),
            None => finish(),
        };
        if result.is_err() {
            // What is left of it only takes room.
            let _ = self.disk.remove(&fresh);
        }
        result.map(|()| sessions)
    }
}

/// A file of an earlier incarnation, to be read from its front.
pub struct Saved {
    by: SavedBy,
    file: Arc<dyn DiskFile>,
    at: u64,
    left: u64,
    read: u64,
}

/// The rest of the file does not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the file of saved sessions is damaged after {read} sessions")]
pub struct Damaged {
    /// Those before it.
    pub read: u64,
}

impl Saved {
    /// Opens the file in the folder `data`; `None` if there is none.
    ///
    /// # Errors
    /// When it does not read, or is of a later version.
    pub fn open(disk: &SharedDisk, data: &Path) -> io::Result<Option<Self>> {
        let path = data.join(NAME);
        if !disk.exists(&path)? {
            return Ok(None);
        }
        let file = disk.open(&path)?;
        let mut head = [0; HEADER];
        file.read_at(0, &mut head)?;
        let unknown = || io::Error::new(io::ErrorKind::InvalidData, "not written by this version, or damaged");
        let by = read_header(&head).ok_or_else(unknown)?;
        let left = file.len()?.saturating_sub(HEADER as u64);
        Ok(Some(Self { by, file, at: HEADER as u64, left, read: 0 }))
    }

    /// Who wrote it, and when.
    pub fn by(&self) -> SavedBy {
        self.by
    }

    /// The next session; `None` after the last one.
    ///
    /// # Errors
    /// Nothing more can be read.
    pub fn next_session(&mut self) -> Result<Option<SavedSession>, Damaged> {
        let damaged = Damaged { read: self.read };
        let prefix = self.take(PREFIX).ok_or(damaged)?;
        match read_prefix(&prefix) {
            Next::Record(len, sum) => {
                let session = self.take(len).and_then(|body| read(&body, sum)).ok_or(damaged)?;
                self.read += 1;
                Ok(Some(session))
            }
            Next::End(sum) => {
                let count = self.take(COUNT).and_then(|bytes| read_count(bytes.try_into().ok()?, sum));
                if count == Some(self.read) { Ok(None) } else { Err(damaged) }
            }
        }
    }

    fn take(&mut self, len: usize) -> Option<Vec<u8>> {
        self.left = self.left.checked_sub(len as u64)?;
        let mut bytes = vec![0; len];
        self.file.read_at(self.at, &mut bytes).ok()?;
        self.at += len as u64;
        Some(bytes)
    }

    /// Removes the file: the shards have its sessions.
    ///
    /// # Errors
    /// When the disk refuses. Nothing of the file is used twice all the same.
    pub fn remove(disk: &SharedDisk, data: &Path) -> io::Result<()> {
        disk.remove(&data.join(NAME))?;
        disk.sync_dir(data)
    }
}

fn fresh(data: &Path) -> PathBuf {
    data.join(NAME).with_extension("new")
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::UnixMillis;
    use rookery_base::disk::MemDisk;
    use rookery_base::ids::{BrokerId, Incarnation, IncarnationNumber, NodeId, SessionId, WorkerId};

    use super::*;

    const BY: SavedBy =
        SavedBy { incarnation: Incarnation { node: NodeId(3), number: IncarnationNumber(7) }, at: UnixMillis(1234) };

    fn session(id: u64) -> SavedSession {
        SavedSession {
            broker: BrokerId(9),
            client: format!("c{id}").into(),
            session: SessionId(id),
            worker: WorkerId(1),
            subscriptions: vec![("a/+".into(), 5)],
            state: vec![id as u8; 100].into(),
        }
    }

    fn folder() -> (SharedDisk, &'static Path) {
        let disk: SharedDisk = Arc::new(MemDisk::new(1));
        let data = Path::new("data");
        disk.create_dir_all(data).expect("makes it");
        (disk, data)
    }

    fn read_all(disk: &SharedDisk, data: &Path) -> (Vec<SavedSession>, Option<Damaged>) {
        let mut saved = Saved::open(disk, data).expect("reads").expect("is there");
        assert_eq!(saved.by(), BY);
        let mut all = Vec::new();
        loop {
            match saved.next_session() {
                Ok(Some(session)) => all.push(session),
                Ok(None) => return (all, None),
                Err(damaged) => return (all, Some(damaged)),
            }
        }
    }

    #[test]
    fn what_was_saved_is_read_and_gone_when_it_was_used() {
        let (disk, data) = folder();
        assert!(Saved::open(&disk, data).expect("reads").is_none());
        let saving = Saving::begin(disk.clone(), data, BY).expect("begins");
        saving.put(&[session(1), session(2)]);
        saving.put(&[session(3)]);
        assert!(Saved::open(&disk, data).expect("reads").is_none(), "not before all of it is on disk");
        assert_eq!(saving.finish().expect("is written"), 3);
        assert_eq!(read_all(&disk, data), ((1..=3).map(session).collect(), None));
        Saved::remove(&disk, data).expect("removes");
        assert!(Saved::open(&disk, data).expect("reads").is_none());
        assert_eq!(Saving::begin(disk.clone(), data, BY).expect("begins").finish().expect("ends"), 0);
        assert_eq!(disk.list(data).expect("lists"), Vec::<String>::new(), "nothing to save");
    }

    #[test]
    fn a_power_failure_leaves_all_of_it_or_nothing() {
        for finished in [false, true] {
            let (mem, data) = (Arc::new(MemDisk::new(1)), Path::new("data"));
            let disk: SharedDisk = mem.clone();
            disk.create_dir_all(data).expect("makes it");
            let saving = Saving::begin(disk.clone(), data, BY).expect("begins");
            saving.put(&[session(1)]);
            if finished {
                saving.finish().expect("is written");
            }
            mem.crash();
            assert_eq!(Saved::open(&disk, data).expect("reads").is_some(), finished);
        }
    }

    #[test]
    fn of_a_damaged_file_what_is_sound_is_used() {
        let (disk, data) = folder();
        let saving = Saving::begin(disk.clone(), data, BY).expect("begins");
        saving.put(&[session(1), session(2)]);
        saving.finish().expect("is written");
        let file = disk.open(&data.join(NAME)).expect("opens");
        let len = file.len().expect("has one");
        file.set_len(len - 1).expect("cuts");
        assert_eq!(read_all(&disk, data), (vec![session(1), session(2)], Some(Damaged { read: 2 })));
        file.write_at(len - 30, b"?").expect("writes");
        assert_eq!(read_all(&disk, data), (vec![session(1)], Some(Damaged { read: 1 })));
        file.write_at(8, &[2]).expect("writes");
        assert!(Saved::open(&disk, data).is_err(), "of another version");
    }
}
