//! Replaces a file atomically. `apply --prune` of a truncated file would delete the missing resources.

use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf, absolute};

use tempfile::NamedTempFile;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Readers {
    Owner,
    /// Those of the old file, or those that the umask allows.
    Unchanged,
}

/// The new content of a file. Dropping it leaves the old file as it is.
pub struct Staged(Option<(NamedTempFile, PathBuf)>);

impl Staged {
    /// A pipe or a device cannot be replaced, so it gets the text at once.
    pub fn write(path: &Path, text: &str, readers: Readers) -> io::Result<Self> {
        let old = fs::metadata(path).ok();
        let target = match &old {
            Some(old) if !old.is_file() => return fs::write(path, text).map(|()| Self(None)),
            // A symbolic link must stay one.
            Some(_) => path.canonicalize()?,
            None => absolute(path)?,
        };
        let mode = if readers == Readers::Owner || old.is_some() { 0o600 } else { 0o666 };
        let folder = target.parent().unwrap_or(&target).canonicalize()?;
        let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder)?;
        if let (Some(old), Readers::Unchanged) = (old, readers) {
            // Only root may give a file to another user.
            let _ = fchown(&file, Some(old.uid()), Some(old.gid()));
            file.as_file().set_permissions(old.permissions())?;
        }
        file.as_file_mut().write_all(text.as_bytes())?;
        file.as_file().sync_all()?;
        Ok(Self(Some((file, target))))
    }

    pub fn commit(self) -> io::Result<()> {
        if let Some((file, target)) = self.0 {
            file.persist(target)?;
        }
        Ok(())
    }
}
