//! A folder as a destination. Other programs read the files, so only the umask restricts their permissions.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_base::disk::{SystemDisk, replace};

use super::{Listing, Store};
use crate::render::Object;

/// The folder at this path. It is created with the first object.
pub struct Folder(pub PathBuf);

impl Store for Folder {
    fn put(&self, object: Object) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(on_disk(self.0.join(&object.key), "write", move |path| write(path, &object.bytes)))
    }

    fn try_put(&self, key: String) -> BoxFuture<'_, Result<(), String>> {
        let path = self.0.join(key);
        Box::pin(on_disk(self.0.clone(), "write to", move |_| {
            // An empty folder, so that no reader finds a file. The destination itself is not created yet.
            let existing = path.ancestors().find(|it| it.symlink_metadata().is_ok());
            let (existing, name) = existing.zip(path.file_name()).ok_or(ErrorKind::NotFound)?;
            fs::create_dir(existing.join(name)).and_then(|()| fs::remove_dir(existing.join(name)))
        }))
    }

    fn has(&self, key: String) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(on_disk(self.0.join(key), "look for", Path::try_exists))
    }

    fn get(&self, key: String, most: u64) -> BoxFuture<'_, Result<Option<Bytes>, String>> {
        Box::pin(on_disk(self.0.join(key), "read", move |path| if_there(read(path, most))))
    }

    fn list(&self, folder: String, after: String) -> BoxFuture<'_, Result<Listing, String>> {
        Box::pin(on_disk(self.0.join(folder), "list", move |path| {
            let mut listing = Listing::default();
            for entry in if_there(fs::read_dir(path))?.into_iter().flatten() {
                listing.add(&entry?.file_name().to_string_lossy(), &after);
            }
            Ok(listing)
        }))
    }
}

fn if_there<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

fn read(path: &Path, most: u64) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let mut bytes = Vec::with_capacity(file.metadata()?.len().min(most) as usize);
    if file.take(most.saturating_add(1)).read_to_end(&mut bytes)? as u64 > most {
        return Err(io::Error::other(format!("it has more than {most} bytes")));
    }
    Ok(bytes.into())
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
    replace(&SystemDisk, &File::create(&partial)?, &partial, path, [bytes])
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
