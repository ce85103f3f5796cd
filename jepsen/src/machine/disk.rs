//! A disk for one node: an ext4 file system in a file, which can lose power, fill up and hang.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::fs::{FallocateFlags, fallocate};

use super::{run, tool};

/// The file is sparse, so it takes only what the node writes. The load `readers` queues 1.5 GB.
const BYTES: u64 = 4 << 30;
/// The name of the file that fills the disk.
const FILLER: &str = "filler";

#[derive(Clone)]
pub struct Disk {
    folder: PathBuf,
}

pub fn is_mounted(folder: &Path) -> bool {
    // A file system that was shut down answers every question with an error.
    match (folder.symlink_metadata(), folder.parent().map(fs::metadata)) {
        (Ok(own), Some(Ok(parent))) => own.is_dir() && own.dev() != parent.dev(),
        (own, _) => own.is_err_and(|error| error.kind() != std::io::ErrorKind::NotFound),
    }
}

impl Disk {
    /// The disk that is mounted on this folder.
    pub fn at(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Makes an empty disk, and mounts it on `folder`.
    pub fn create(folder: PathBuf) -> Result<Self> {
        let disk = Self { folder };
        fs::create_dir_all(&disk.folder)?;
        File::create(disk.image())?.set_len(BYTES)?;
        run(&mut tool("mkfs.ext4 -q -F -m 0 -N 32768 -E lazy_journal_init=1,nodiscard", disk.image()))?;
        disk.mount()?;
        Ok(disk)
    }

    fn image(&self) -> PathBuf {
        self.folder.with_extension("img")
    }

    fn mount(&self) -> Result<()> {
        // Without `noauto_da_alloc`, ext4 syncs a file that is renamed, for programs that forget to.
        run(tool("mount -o loop,noauto_da_alloc", self.image()).arg(&self.folder)).map(drop)
    }

    pub fn unmount(&self) -> Result<()> {
        // The last threads of a killed process may still have files open.
        for _ in 0..100 {
            if run(&mut tool("umount", &self.folder)).is_ok() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        run(&mut tool("umount", &self.folder)).map(drop)
    }

    /// Stops the file system without writing anything more. What was not synced is gone after [`Disk::power_on`].
    pub fn power_off(&self) -> Result<()> {
        run(&mut tool("xfs_io -x -c shutdown", &self.folder)).map(drop)
    }

    pub fn power_on(&self) -> Result<()> {
        self.unmount()?;
        self.mount()
    }

    /// Makes every write wait until [`Disk::thaw`].
    pub fn freeze(&self) -> Result<()> {
        run(&mut tool("fsfreeze --freeze", &self.folder)).map(drop)
    }

    pub fn thaw(&self) -> Result<()> {
        run(&mut tool("fsfreeze --unfreeze", &self.folder)).map(drop)
    }

    /// Takes all free space.
    pub fn fill(&self) -> Result<()> {
        let filler = File::create(self.folder.join(FILLER)).context("cannot fill the disk")?;
        let (mut length, mut step) = (0, BYTES);
        while step >= 4096 {
            match fallocate(&filler, FallocateFlags::empty(), length, step) {
                Ok(()) => length += step,
                Err(rustix::io::Errno::NOSPC) => step /= 2,
                Err(error) => return Err(error).context("cannot fill the disk"),
            }
        }
        Ok(())
    }

    /// Leaves a sixth of the disk. That is less than the reserve, which queues must not use.
    pub fn fill_most(&self) -> Result<()> {
        let filler = File::create(self.folder.join(FILLER)).context("cannot fill the disk")?;
        let space = rustix::fs::fstatvfs(&filler).context("cannot look at the disk")?;
        let length = space.f_bavail.saturating_sub(space.f_blocks / 6).max(1) * space.f_frsize;
        fallocate(&filler, FallocateFlags::empty(), 0, length).context("cannot fill the disk")
    }

    pub fn make_room(&self) -> Result<()> {
        fs::remove_file(self.folder.join(FILLER)).context("cannot make room on the disk")
    }
}

/// Copies a folder as it is.
pub fn copy_folder(from: &Path, to: &Path) -> Result<()> {
    run(tool("cp -a", from).arg(to)).map(drop)
}
