//! Objects of S3 as blocking readers and writers.

use std::io::{self, Read, Write};
use std::path::PathBuf;

use bytes::Bytes;
use rookery_config::OutboundConfig;
use rookery_delivery::ingest::web;
use rookery_ingest::store::{Credentials, S3, Store as _, Upload, Variables};
use rookery_metadata::BucketAccess;
use tokio::runtime::{Builder, Runtime};

use super::storage::NewFile;

/// Bytes in one request. S3 allows 10,000 parts, so a backup has at most 156 GiB.
const PART_BYTES: usize = 16 << 20;
/// The first request is small, because most readers want only the header.
const FIRST_READ_BYTES: usize = 4096;
/// Most names in one directory.
const MAX_NAMES: usize = 100_000;

pub struct Bucket {
    s3: S3,
    runtime: Runtime,
}

impl Bucket {
    /// Uses the credentials of this process. Unfinished uploads are noted in the folder `notes`.
    pub fn open(name: &str, outbound: &OutboundConfig, notes: PathBuf) -> io::Result<Self> {
        let variables = Variables::of_process();
        let bucket = rookery_metadata::Bucket {
            name: name.to_owned(),
            prefix: String::new(),
            endpoint: None,
            region: None,
            access: BucketAccess::Node { profile: None },
        };
        let web = web::of_operators(outbound, &variables).map_err(io::Error::other)?;
        let s3 = S3::open(&bucket, &Credentials::Node { profile: None, variables: &variables }, web, notes);
        Ok(Self { s3: s3.map_err(io::Error::other)?, runtime: Builder::new_current_thread().enable_all().build()? })
    }

    fn wait<T>(&self, request: impl Future<Output = Result<T, String>>) -> io::Result<T> {
        self.runtime.block_on(request).map_err(io::Error::other)
    }

    pub fn has(&self, key: &str) -> io::Result<bool> {
        self.wait(self.s3.has(key.to_owned()))
    }

    pub fn delete(&self, key: &str) -> io::Result<()> {
        self.wait(self.s3.delete(key))
    }

    pub fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = Vec::new();
        while names.len() < MAX_NAMES {
            let page = self.wait(self.s3.list(prefix.to_owned(), names.last().cloned().unwrap_or_default()))?;
            names.extend(page.names);
            if !page.has_more {
                return Ok(names);
            }
        }
        Err(io::Error::other(format!("it has more than {MAX_NAMES} objects: give the backups their own prefix")))
    }

    pub fn read(&self, key: &str) -> Download<'_> {
        Download { bucket: self, key: key.to_owned(), part: Bytes::new(), fetched: 0, size: u64::MAX }
    }

    pub fn create(&self, key: &str) -> NewObject<'_> {
        NewObject { bucket: self, key: key.to_owned(), part: Vec::new(), upload: None, bytes: 0 }
    }
}

pub struct Download<'a> {
    bucket: &'a Bucket,
    key: String,
    part: Bytes,
    fetched: u64,
    size: u64,
}

impl Read for Download<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() && self.fetched < self.size {
            let length = if self.fetched == 0 { FIRST_READ_BYTES } else { PART_BYTES };
            let range = self.fetched..self.size.min(self.fetched + length as u64);
            (self.part, self.size) = self.bucket.wait(self.bucket.s3.read_range(&self.key, range))?;
            self.fetched += self.part.len() as u64;
        }
        self.part.split_to(self.part.len().min(into.len())).as_ref().read(into)
    }
}

pub struct NewObject<'a> {
    bucket: &'a Bucket,
    key: String,
    part: Vec<u8>,
    upload: Option<Upload>,
    bytes: u64,
}

impl NewObject<'_> {
    fn send_part(&mut self) -> io::Result<Upload> {
        let part = Bytes::from(std::mem::take(&mut self.part));
        self.bytes += part.len() as u64;
        let Some(mut upload) = self.upload.take() else {
            return self.bucket.wait(self.bucket.s3.begin_upload(&self.key, part));
        };
        self.bucket.wait(upload.add(part))?;
        Ok(upload)
    }
}

impl Write for NewObject<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES {
            self.upload = Some(self.send_part()?);
        }
        self.part.write(&bytes[..bytes.len().min(PART_BYTES - self.part.len())])
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl NewFile for NewObject<'_> {
    fn commit(mut self: Box<Self>) -> io::Result<u64> {
        let upload = self.send_part()?;
        self.bucket.wait(upload.complete())?;
        Ok(self.bytes)
    }
}

impl Drop for NewObject<'_> {
    fn drop(&mut self) {
        self.bucket.runtime.block_on(self.bucket.s3.abort_upload());
    }
}
