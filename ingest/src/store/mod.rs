//! Where objects are stored: S3, or a folder.

mod container;
pub mod endpoint;
mod environment;
mod errors;
mod folder;
mod parts;
mod profile;
mod s3;
mod web;

use bytes::Bytes;
use futures_util::future::BoxFuture;

pub use self::environment::Variables;
pub use self::folder::Folder;
pub use self::s3::{Credentials, S3, Upload};
pub use self::web::{Web, WebAnswer, WebRequest};
use crate::render::Object;

/// Most names in a [`Listing`].
const MAX_NAMES: usize = 1000;

/// A page of the names in a folder.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// The last parts of the keys of objects and folders, sorted. At most 1,000.
    pub names: Vec<String>,
    /// Whether more names may follow the last one.
    pub has_more: bool,
}

impl Listing {
    /// Adds a name in its place, if it comes after `after` and is not that of a partial file.
    fn add(&mut self, name: &str, after: &str) {
        if name <= after || (name.starts_with('.') && name.ends_with(".partial")) {
            return;
        }
        if let Err(at) = self.names.binary_search_by(|known| known.as_str().cmp(name)) {
            self.names.insert(at, name.to_owned());
            self.has_more |= self.names.len() > MAX_NAMES;
            self.names.truncate(MAX_NAMES);
        }
    }
}

/// A destination. Its errors are sentences for the ingest's owner.
pub trait Store: Send + Sync {
    /// Stores an object durably, in place of any other with its key. No reader sees a part of it.
    fn put(&self, object: Object) -> BoxFuture<'_, Result<(), String>>;
    /// Finds out whether [`Store::put`] would work for this key, which no object has. It needs no further rights.
    fn try_put(&self, key: String) -> BoxFuture<'_, Result<(), String>>;
    /// Whether an object is known to be there.
    fn has(&self, key: String) -> BoxFuture<'_, Result<bool, String>>;
    /// Reads an object. `None`: it is not there. An object with more than `most` bytes is an error.
    fn get(&self, key: String, most: u64) -> BoxFuture<'_, Result<Option<Bytes>, String>>;
    /// The names one level below `folder` that come after the name `after`. `folder` has no slash at its end, and may be
    /// empty. A missing folder has no names.
    fn list(&self, folder: String, after: String) -> BoxFuture<'_, Result<Listing, String>>;
}
