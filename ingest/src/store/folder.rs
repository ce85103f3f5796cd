//! A folder as a destination. Other programs read the files, so only the umask restricts their permissions.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use futures_util::future::BoxFuture;
use rookery_cluster::disk::{SystemDisk, replace};

use super::Store;
use crate::render::Object;

/// The folder at this path. It is created with the first object.
pub struct Folder(pub PathBuf);

impl Store for Folder {
    fn put(&self, object: Object) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(on_disk(self.0.join(&object.key), "write", move |path| write(path, &object.bytes)))
    }

    fn has(&self, key: String) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(on_disk(self.0.join(key), "look for", Path::try_exists))
    }
}

async fn on_disk<T: Send + 'static>(
    path: PathBuf,
    verb: &'static str,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let work = move || work(&path).map_err(|error| format!("cannot {verb} {}: {error}", path.display()));
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let (folder, name) = path.parent().zip(path.file_name()).ok_or(ErrorKind::InvalidInput)?;
    create(folder)?;
    // Always the same name, so that the next try replaces what a crash has left.
    let partial = folder.join(format!(".{}.partial", name.display()));
    replace(&SystemDisk, &File::create(&partial)?, &partial, path, &[bytes])
}

/// Creates a folder and its parents durably.
fn create(folder: &Path) -> io::Result<()> {
    let Some(parent) = folder.parent().filter(|_| !folder.is_dir()) else { return Ok(()) };
    create(parent)?;
    match fs::create_dir(folder) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => File::open(parent)?.sync_all(),
    }
}
