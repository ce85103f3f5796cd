//! Objects that need not fit in memory, such as backups.

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use object_store::aws::AmazonS3;
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStore as _, ObjectStoreExt as _};

use super::{LargeAnswer, Note, S3, explain, wants_checksum};

/// An unfinished upload. Readers see nothing before [`Upload::complete`].
pub struct Upload {
    client: AmazonS3,
    path: Path,
    id: String,
    parts: Vec<PartId>,
    /// Has the key and the ID, so that the upload can be aborted even after a crash.
    note: Note,
}

fn path(key: &str) -> Result<Path, String> {
    Path::parse(key).map_err(|error| error.to_string())
}

impl S3 {
    /// Uploads the first part of an object. Only one upload at a time may use a folder of notes.
    pub async fn begin_upload(&self, key: &str, first: Bytes) -> Result<Upload, String> {
        if !self.sends_checksums.load(Ordering::Relaxed) {
            match self.begin_with(&self.client, path(key)?, first.clone()).await {
                Err(error) if wants_checksum(&error) => self.sends_checksums.store(true, Ordering::Relaxed),
                begun => return begun.map_err(explain),
            }
        }
        self.begin_with(&self.with_checksums, path(key)?, first).await.map_err(explain)
    }

    async fn begin_with(&self, client: &AmazonS3, path: Path, first: Bytes) -> Result<Upload, Error> {
        self.abort_upload().await;
        let id = client.create_multipart(&path).await?;
        let note = Note::new(&self.notes, &self.url);
        note.write(&[path.to_string(), id.clone()]).await;
        let parts = vec![client.put_part(&path, &id, 0, first.into()).await?];
        Ok(Upload { client: client.clone(), path, id, parts, note })
    }

    /// Tries to abort the last upload, if it is unfinished.
    pub async fn abort_upload(&self) {
        let note = Note::new(&self.notes, &self.url);
        let [key, id] = &note.read().await[..] else { return };
        let Ok(path) = path(key) else { return };
        match self.client.abort_multipart(&path, id).await {
            Ok(()) | Err(Error::NotFound { .. }) => note.write(&[]).await,
            Err(error) => {
                tracing::warn!(key, error = explain(error), "cannot abort an upload; the store keeps its parts");
            }
        }
    }

    /// Reads a range of an object, which must begin inside the object. Also returns the object's size.
    pub async fn read_range(&self, key: &str, range: Range<u64>) -> Result<(Bytes, u64), String> {
        let mut options = GetOptions::default();
        options.extensions.insert(LargeAnswer((range.end - range.start) as usize));
        options.range = Some(range.into());
        let found = self.client.get_opts(&path(key)?, options).await.map_err(explain)?;
        let size = found.meta.size;
        Ok((found.bytes().await.map_err(explain)?, size))
    }

    pub async fn delete(&self, key: &str) -> Result<(), String> {
        self.client.delete(&path(key)?).await.map_err(explain)
    }
}

impl Upload {
    /// All parts but the last need the same size, at least 5 MiB.
    pub async fn add(&mut self, part: Bytes) -> Result<(), String> {
        let added = self.client.put_part(&self.path, &self.id, self.parts.len(), part.into()).await;
        self.parts.push(added.map_err(explain)?);
        Ok(())
    }

    pub async fn complete(self) -> Result<(), String> {
        self.client.complete_multipart(&self.path, &self.id, self.parts).await.map_err(explain)?;
        self.note.write(&[]).await;
        Ok(())
    }
}
