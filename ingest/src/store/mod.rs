//! Where objects are stored: S3, or a folder.

mod folder;
mod profile;
mod s3;
mod web;

use futures_util::future::BoxFuture;

pub use self::folder::Folder;
pub use self::s3::{Credentials, S3};
pub use self::web::{Web, WebAnswer, WebRequest, is_endpoint};
use crate::render::Object;

/// A destination. Its errors are sentences for the ingest's owner.
pub trait Store: Send + Sync {
    /// Stores an object durably, in place of any other with its key. No reader sees a part of it.
    fn put(&self, object: Object) -> BoxFuture<'_, Result<(), String>>;
    /// Whether an object is known to be there.
    fn has(&self, key: String) -> BoxFuture<'_, Result<bool, String>>;
}
