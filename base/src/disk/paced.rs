//! Shares a disk between the logs, whose syncs clients wait for, and large files that nobody waits for.
//!
//! A disk does its writes in order. If several shards synced files of megabytes at once, the next commit would wait for
//! all of them. So such files are written and synced in pieces, one file at a time for the whole node.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::{Disk, DiskFile, DiskLock, SharedDisk};
use crate::clock::{Moment, SharedClock};

/// About how long a piece may occupy the disk.
const PIECE_TIME: Duration = Duration::from_millis(100);
/// The bounds of a piece, bytes. A write up to the smaller one is not paced.
const LEAST_PIECE_BYTES: usize = 128 << 10;
const MOST_PIECE_BYTES: usize = 4 << 20;

/// One disk with two kinds of users. It also measures how busy the disk is.
#[derive(Clone)]
pub struct PacedDisk {
    shared: Arc<Shared>,
    is_background: bool,
}

struct Shared {
    disk: SharedDisk,
    clock: SharedClock,
    /// Held while a large file is written.
    pieces: Mutex<Pieces>,
    /// What the other users have written since the last piece began.
    foreground_bytes: AtomicUsize,
    busy: Mutex<Busy>,
}

impl PacedDisk {
    /// For users whose writes go to `disk` at once.
    pub fn new(disk: SharedDisk, clock: SharedClock) -> Self {
        let (pieces, foreground_bytes, busy) = Default::default();
        let shared = Shared { disk, clock, pieces, foreground_bytes, busy };
        Self { shared: Arc::new(shared), is_background: false }
    }

    /// The same disk, for users whose large writes are paced.
    pub fn background(&self) -> SharedDisk {
        Arc::new(Self { shared: self.shared.clone(), is_background: true })
    }

    /// For how long, in all, at least one sync has been in progress.
    pub fn busy_time(&self) -> Duration {
        self.shared.busy.lock().until(self.shared.clock.now())
    }

    fn wrap(&self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        Arc::new(File { file, disk: self.clone() })
    }
}

/// Finds the size of piece that takes about [`PIECE_TIME`].
struct Pieces {
    bytes: usize,
    /// The shortest time that a piece has taken. Smaller pieces gain nothing on a disk whose every sync is slow.
    shortest: Duration,
}

impl Default for Pieces {
    fn default() -> Self {
        Self { bytes: LEAST_PIECE_BYTES, shortest: Duration::MAX }
    }
}

impl Pieces {
    /// What goes into the logs must go into large files later. A piece is therefore at least twice what the logs took
    /// during the last one: otherwise the shards' buffers would fill up, and all commits would stop.
    fn next(&self, foreground_bytes: usize) -> usize {
        self.bytes.max(2 * foreground_bytes).min(MOST_PIECE_BYTES)
    }

    fn took(&mut self, bytes: usize, time: Duration) {
        self.shortest = self.shortest.min(time);
        let fitting = bytes as f64 * PIECE_TIME.max(2 * self.shortest).div_duration_f64(time);
        self.bytes = (fitting as usize).min(2 * self.bytes).clamp(LEAST_PIECE_BYTES, MOST_PIECE_BYTES);
    }
}

#[derive(Default)]
struct Busy {
    syncs: usize,
    /// When `syncs` last changed, and the busy time until then.
    changed: Moment,
    before: Duration,
}

impl Busy {
    fn until(&self, now: Moment) -> Duration {
        self.before + if self.syncs > 0 { now.since(self.changed) } else { Duration::ZERO }
    }

    fn count(&mut self, now: Moment, change: isize) {
        *self = Self { syncs: self.syncs.saturating_add_signed(change), changed: now, before: self.until(now) };
    }
}

struct File {
    file: Arc<dyn DiskFile>,
    disk: PacedDisk,
}

impl File {
    fn write_in_pieces(&self, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let Shared { pieces, foreground_bytes, clock, .. } = &*self.disk.shared;
        let mut pieces = pieces.lock();
        foreground_bytes.store(0, Ordering::Relaxed);
        while bytes.len() > LEAST_PIECE_BYTES {
            let size = pieces.next(foreground_bytes.swap(0, Ordering::Relaxed));
            let (began, (piece, rest)) = (clock.now(), bytes.split_at(size.min(bytes.len())));
            self.file.write_at(offset, piece)?;
            self.sync_data()?;
            if piece.len() == size {
                pieces.took(size, clock.now().since(began));
            }
            (offset, bytes) = (offset + piece.len() as u64, rest);
        }
        self.file.write_at(offset, bytes)
    }
}

impl DiskFile for File {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, out)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if !self.disk.is_background {
            self.disk.shared.foreground_bytes.fetch_add(bytes.len(), Ordering::Relaxed);
        } else if bytes.len() > LEAST_PIECE_BYTES {
            return self.write_in_pieces(offset, bytes);
        }
        self.file.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        let Shared { busy, clock, .. } = &*self.disk.shared;
        busy.lock().count(clock.now(), 1);
        let synced = self.file.sync_data();
        busy.lock().count(clock.now(), -1);
        synced
    }
}

impl Disk for PacedDisk {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        self.shared.disk.create_dir_all(dir)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.shared.disk.open(path).map(|file| self.wrap(file))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.shared.disk.create(path).map(|file| self.wrap(file))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.shared.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.shared.disk.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.shared.disk.sync_dir(dir)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.shared.disk.list(dir)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.shared.disk.exists(path)
    }

    fn space(&self, dir: &Path) -> io::Result<(u64, u64)> {
        self.shared.disk.space(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.shared.disk.lock(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;

    /// Records the bytes of each sync.
    #[derive(Default)]
    struct Recorder {
        content: Mutex<Vec<u8>>,
        synced_lengths: Mutex<Vec<usize>>,
    }

    impl DiskFile for Recorder {
        fn len(&self) -> io::Result<u64> {
            Ok(self.content.lock().len() as u64)
        }
        fn read_at(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            assert_eq!(offset, self.len()?);
            self.content.lock().extend_from_slice(bytes);
            Ok(())
        }
        fn set_len(&self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
        fn sync_data(&self) -> io::Result<()> {
            self.synced_lengths.lock().push(self.content.lock().len());
            Ok(())
        }
    }

    fn write(is_background: bool, content: &[u8]) -> Vec<usize> {
        let disk = PacedDisk::new(Arc::new(crate::disk::MemDisk::new(1)), Arc::new(SystemClock));
        let recorder = Arc::<Recorder>::default();
        PacedDisk { is_background, ..disk }.wrap(recorder.clone()).append(content).unwrap();
        assert!(*recorder.content.lock() == content);
        recorder.synced_lengths.lock().clone()
    }

    #[test]
    fn only_large_writes_in_the_background_are_synced_in_pieces() {
        let content = Vec::from_iter((0..3 * MOST_PIECE_BYTES).map(|n| (n % 251) as u8));
        assert_eq!(write(false, &content), [0; 0]);
        assert_eq!(write(true, &content[..LEAST_PIECE_BYTES]), [0; 0]);
        let synced = write(true, &content);
        assert_eq!(synced[0], LEAST_PIECE_BYTES);
        assert!(synced.windows(2).all(|pair| pair[1] - pair[0] <= MOST_PIECE_BYTES), "{synced:?}");
        assert!(content.len() - synced[synced.len() - 1] <= LEAST_PIECE_BYTES, "{synced:?}");
    }

    #[test]
    fn a_piece_follows_the_speed_of_the_disk() {
        let settle = |pieces: &mut Pieces, sync_ms, bytes_per_ms: usize| {
            for _ in 0..20 {
                pieces.took(pieces.bytes, Duration::from_millis(sync_ms + (pieces.bytes / bytes_per_ms) as u64));
            }
            pieces.bytes
        };
        let mut pieces = Pieces::default();
        assert_eq!(settle(&mut pieces, 0, 1_000_000), MOST_PIECE_BYTES);
        assert_eq!(settle(&mut pieces, 0, 5000) / 10_000, 50);
        assert_eq!(settle(&mut Pieces::default(), 200, 100_000), MOST_PIECE_BYTES, "slow syncs, and fast transfers");
    }

    #[test]
    fn pieces_keep_up_with_the_logs() {
        let next = |foreground_bytes| Pieces::default().next(foreground_bytes);
        assert_eq!([next(0), next(300_000), next(1 << 30)], [LEAST_PIECE_BYTES, 600_000, MOST_PIECE_BYTES]);
    }

    #[test]
    fn overlapping_syncs_count_once() {
        let (mut busy, at) = (Busy::default(), |millis| Moment(Duration::from_millis(millis)));
        [(10, 1), (20, 1), (30, -1), (40, -1), (90, 1)].into_iter().for_each(|(now, by)| busy.count(at(now), by));
        assert_eq!(busy.until(at(100)), Duration::from_millis(40));
    }
}
