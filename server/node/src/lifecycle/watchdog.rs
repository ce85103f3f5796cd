//! `running.lock`: a node's process holds the lock of this file for as long as it lives, and lists its incarnations there.
//! So whoever gets the lock has proof that those incarnations serve no client any more (R2). The *watchdog* is a small
//! process that waits for the lock, and then tells the other nodes.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::SharedClock;
use rookery_base::ids::{CellId, IncarnationNumber};
use rookery_cluster::join::NodeFiles;
use rookery_cluster::join::crashes::{self, Registered};
use rookery_net::Net;
use rustix::fs::{FlockOperation, flock};
use rustix::io::{Errno, retry_on_intr};

use super::NodeError;

const FILE: &str = "running.lock";
/// A watchdog holds the lock only while it reads the file, so a starting node tries just a few times.
const LOCK_TRIES: u32 = 20;
const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// The file, at the node that holds its lock.
pub struct RunningFile {
    file: File,
    registered: Mutex<Registered>,
}

impl RunningFile {
    /// Locks the file in the folder `data`, and empties it: in a copy of a folder, it names another process. `None` if the
    /// folder belongs to no member, or to a node that runs.
    ///
    /// # Errors
    /// The disk fails.
    pub fn lock(data: &Path) -> io::Result<Option<Self>> {
        if NodeFiles::load(data).ok().flatten().is_none() {
            return Ok(None);
        }
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(data.join(FILE))?;
        for _ in 0..LOCK_TRIES {
            match flock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => return file.set_len(0).map(|()| Some(Self { file, registered: Mutex::default() })),
                Err(Errno::WOULDBLOCK) => std::thread::sleep(LOCK_PAUSE),
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }

    /// This process has registered an incarnation. Blocks, but does not sync: no watchdog outlives its machine.
    pub(crate) fn note(&self, cell: CellId, number: IncarnationNumber) {
        let mut registered = self.registered.lock();
        let last = registered.entry(cell).or_insert(number);
        *last = number.max(*last);
        // The text never gets shorter, so one write replaces all of it.
        let text: String = registered.iter().map(|(cell, number)| format!("{} {}\n", cell.0, number.0)).collect();
        if let Err(error) = self.file.write_all_at(text.as_bytes(), 0) {
            tracing::warn!(%error, "cannot write {FILE}; after a crash, the other nodes will wait for this node's lease");
        }
    }
}

/// The file, at a watchdog.
pub struct Watch(File);

impl Watch {
    /// For the node that has started this process, and may have ended already.
    ///
    /// # Errors
    /// The file cannot be opened.
    pub fn of_parent(data: &Path) -> io::Result<Self> {
        File::open(data.join(FILE)).map(Self)
    }

    /// For any node that runs in the folder `data`. `None` if none does: an unlocked file may be a copy, whose original
    /// belongs to a running node.
    ///
    /// # Errors
    /// The file cannot be opened or locked.
    pub fn of_running(data: &Path) -> io::Result<Option<Self>> {
        let watch = match Self::of_parent(data) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        match flock(&watch.0, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(None),
            Err(Errno::WOULDBLOCK) => Ok(Some(watch)),
            Err(error) => Err(error.into()),
        }
    }

    /// Blocks until the node's process has ended, and returns what it had registered.
    ///
    /// # Errors
    /// The file cannot be locked or read.
    pub fn wait(mut self) -> io::Result<Registered> {
        retry_on_intr(|| flock(&self.0, FlockOperation::LockShared))?;
        let mut text = String::new();
        self.0.read_to_string(&mut text)?;
        let entry = |line: &str| {
            let (cell, number) = line.strip_suffix('\n')?.split_once(' ')?;
            Some((CellId(cell.parse().ok()?), IncarnationNumber(number.parse().ok()?)))
        };
        Ok(text.split_inclusive('\n').filter_map(entry).collect())
    }
}

/// Tells the other nodes that the process of the node in the folder `data` has ended. See [`Watch::wait`] for `registered`.
///
/// # Errors
/// The node's certificate cannot be read.
pub async fn report(data: &Path, net: &dyn Net, clock: SharedClock, registered: &Registered) -> Result<(), NodeError> {
    let Some(files) = NodeFiles::load(data).map_err(NodeError::Files)?.filter(|_| !registered.is_empty()) else {
        return Ok(());
    };
    let others = files.peers.iter().filter(|(node, _)| **node != files.node).map(|(_, address)| address);
    crashes::report(net, &*files.tls(clock)?, others, registered).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use rookery_base::clock::{Clock as _, SystemClock};
    use rookery_base::rng::SystemRng;

    use super::*;

    #[test]
    fn only_the_end_of_a_process_that_held_the_lock_is_reported() {
        rookery_net::pki::install_crypto();
        let folder = std::env::temp_dir().join(format!("rookery-watchdog-{}", std::process::id()));
        let (data, copy) = (folder.join("data"), folder.join("copy"));
        assert!(RunningFile::lock(&data).unwrap().is_none(), "it is no member");
        let (files, _) = NodeFiles::found("one", &[], SystemClock.wall(), &SystemRng).unwrap();
        for data in [&data, &copy] {
            files.store(data).unwrap();
        }
        let running = RunningFile::lock(&data).unwrap().unwrap();
        for (cell, number) in [(0, 9), (2, 1), (0, 10), (0, 9)] {
            running.note(CellId(cell), IncarnationNumber(number));
        }
        assert!(RunningFile::lock(&data).unwrap().is_none(), "a second process takes nothing from the first");

        std::fs::copy(data.join(FILE), copy.join(FILE)).unwrap();
        assert!(Watch::of_running(&copy).unwrap().is_none());
        drop(RunningFile::lock(&copy).unwrap().unwrap());
        assert_eq!(Watch::of_parent(&copy).unwrap().wait().unwrap(), Registered::new());

        let watch = Watch::of_running(&data).unwrap().unwrap();
        drop(running);
        let expected = [(0, 10), (2, 1)].map(|(cell, number)| (CellId(cell), IncarnationNumber(number)));
        assert_eq!(watch.wait().unwrap(), Registered::from(expected));
        std::fs::remove_dir_all(folder).unwrap();
    }
}
