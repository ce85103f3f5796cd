//! A small file whose content is always replaced as a whole. It has two slots, which are written in turn. If a crash
//! interrupts a write, the other slot still has the earlier content.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rookery_base::disk;
use rookery_base::disk::{Disk, DiskFile, read_all};

/// Size of a slot. Each slot is a disk block of its own. So a write to one slot cannot damage the other.
pub(super) const SLOT: usize = 4096;

/// The open file. Its users number the contents from 0, and find the latest undamaged slot by that number.
pub(super) struct TwoSlots(Arc<dyn DiskFile>);

impl TwoSlots {
    /// Opens the file and reads both slots. `None` if there is no such file.
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> io::Result<Option<(TwoSlots, Vec<Vec<u8>>)>> {
        if !disk.exists(path)? {
            return Ok(None);
        }
        let file = disk.open(path)?;
        let slots = read_all(&*file)?.chunks(SLOT).map(<[u8]>::to_vec).collect();
        Ok(Some((TwoSlots(file), slots)))
    }

    /// Creates the file with the first content, number 0, and syncs it.
    pub(super) fn create(disk: &dyn Disk, path: &Path, mut content: Vec<u8>) -> io::Result<TwoSlots> {
        let fresh = path.with_extension("new");
        let file = disk.create(&fresh)?;
        content.resize(SLOT * 2, 0);
        disk::replace(disk, &*file, &fresh, path, [&content[..]])?;
        Ok(TwoSlots(file))
    }

    /// Replaces the older slot by the content `number`, and syncs the file.
    pub(super) fn write(&self, number: u64, content: &[u8]) -> io::Result<()> {
        self.0.write_at((number % 2) * SLOT as u64, content)?;
        self.0.sync_data()
    }
}
