//! The folder with a run's disks and settings, and the removal of all that a run has made.
//!
//! A run holds a lock on its folder, and names its network namespaces after it. If `clean` gets the lock, the run
//! has ended, and the folder's name leads to its namespaces.

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, geteuid, kill_process};

use super::disk::{self, Disk};
use super::{cgroup, network};

const PREFIX: &str = "rookery-chaos-";
/// A killed process ends at once, unless a disk holds it up.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Scratch {
    path: PathBuf,
    _lock: File,
}

impl Scratch {
    pub fn create() -> Result<Self> {
        let path = parent()?.join(format!("{PREFIX}{}-{:08x}", std::process::id(), rand::random::<u32>()));
        // Lock the folder under a hidden name first. Otherwise `clean` could remove it before it is locked.
        let new = path.with_file_name(format!(".{}", name(&path)));
        DirBuilder::new().mode(0o700).create(&new).with_context(|| format!("cannot create {}", new.display()))?;
        let lock = lock(&new).context("cannot lock the run's folder")?;
        fs::rename(&new, &path)?;
        Ok(Self { path, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// What the names of the run's network namespaces begin with.
    pub fn name(&self) -> String {
        name(&self.path)
    }

    /// Ends the run's nodes, and removes its cgroups, its disks, its namespaces and the folder.
    fn remove(&self) -> Result<()> {
        let entries = fs::read_dir(&self.path)?.flatten().map(|entry| entry.path());
        let disks: Vec<Disk> = entries.filter(|path| disk::is_mounted(path)).map(Disk::at).collect();
        for disk in &disks {
            // It fails if the disk is not frozen.
            let _ = disk.thaw();
        }
        let began = crate::recorder::now();
        while self.nodes().into_iter().filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).count() > 0 {
            ensure!(began.elapsed() < KILL_TIMEOUT, "a node in {} does not end", self.path.display());
            std::thread::sleep(Duration::from_millis(20));
        }
        cgroup::remove_all(&self.path, KILL_TIMEOUT)?;
        disks.iter().try_for_each(Disk::unmount)?;
        network::remove_namespaces(&self.name())?;
        let postgres = postgres_folder(&self.path);
        if postgres.exists() {
            fs::remove_dir_all(&postgres).with_context(|| format!("cannot remove {}", postgres.display()))?;
        }
        fs::remove_dir_all(&self.path).with_context(|| format!("cannot remove {}", self.path.display()))
    }

    /// The processes that were started as `serve --config FILE`, with a file in this folder.
    fn nodes(&self) -> Vec<Pid> {
        let wanted = format!("\0serve\0--config\0{}/", self.path.display());
        let node = |process: fs::DirEntry| {
            let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
            String::from_utf8_lossy(&fs::read(process.path().join("cmdline")).ok()?).contains(&wanted).then_some(pid)
        };
        fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(node).collect()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if self.path.exists()
            && let Err(error) = self.remove()
        {
            eprintln!("chaos: {error:#}; try `chaos clean`");
        }
    }
}

/// Beside the run's folder, because PostgreSQL may run as a user who cannot enter that.
pub fn postgres_folder(scratch: &Path) -> PathBuf {
    scratch.with_file_name(format!("postgres-{}", name(scratch)))
}

fn parent() -> Result<PathBuf> {
    let folder = std::env::temp_dir();
    folder.canonicalize().with_context(|| format!("cannot use the temporary folder {}", folder.display()))
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn lock(path: &Path) -> Option<File> {
    File::open(path).ok().filter(|folder| flock(folder, FlockOperation::NonBlockingLockExclusive).is_ok())
}

/// Removes what this user's killed runs have left, and returns their folders. Runs that still go on are left alone.
pub fn clean() -> Result<Vec<PathBuf>> {
    let mut removed = Vec::new();
    for path in fs::read_dir(parent()?)?.flatten().map(|entry| entry.path()) {
        let is_ours = |folder: fs::Metadata| folder.is_dir() && folder.uid() == geteuid().as_raw();
        if name(&path).starts_with(PREFIX)
            && path.symlink_metadata().is_ok_and(is_ours)
            && let Some(lock) = lock(&path)
        {
            Scratch { path: path.clone(), _lock: lock }.remove()?;
            removed.push(path);
        }
    }
    Ok(removed)
}
