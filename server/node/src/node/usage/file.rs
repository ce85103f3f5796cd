//! The file in which a stopping node leaves the usage that it could not propose.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rookery_base::disk::{Disk, read_all, replace};
use rookery_metadata::{decode_record, encode_record};

use super::meter::Batch;

/// Its methods block.
pub struct UsageFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl UsageFile {
    pub fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self { disk, path: data_dir.join("usage") }
    }

    pub(super) fn read(&self) -> io::Result<Vec<Batch>> {
        if !self.disk.exists(&self.path)? {
            return Ok(Vec::new());
        }
        let bytes = read_all(&*self.disk.open(&self.path)?)?;
        decode_record(&bytes, "usage").map_err(|error| io::Error::other(error.0))
    }

    /// Without batches, removes the file.
    pub(super) fn write(&self, batches: &[Batch]) -> io::Result<()> {
        if !batches.is_empty() {
            let temporary = self.path.with_extension("tmp");
            replace(
                &*self.disk,
                &*self.disk.create(&temporary)?,
                &temporary,
                &self.path,
                [&encode_record(&batches)[..]],
            )
        } else if self.disk.exists(&self.path)? {
            self.disk.remove(&self.path)
        } else {
            Ok(())
        }
    }
}
