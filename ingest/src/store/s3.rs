//! A bucket of S3, or of a store with the same API, as a destination.

mod large;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::multipart::MultipartStore as _;
use object_store::path::Path;
use object_store::{Attribute, Attributes, Error, GetOptions, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use rookery_metadata::Bucket;

pub use self::large::Upload;
use super::errors::{explain, is_not_implemented, wants_checksum};
use super::parts::{self, Note, PART_BYTES};
use super::web::{LargeAnswer, Through};
use super::{Listing, MAX_NAMES, Store, Variables, Web, endpoint, environment};
use crate::render::Object;

/// Most bytes of a page of a listing. A key has up to 1,024 bytes, before XML escapes it.
const MAX_PAGE_BYTES: usize = 8 << 20;
/// Pages without a new name that a listing reads. S3 sends such pages where many objects were deleted.
const MAX_EMPTY_PAGES: usize = 100;

/// What signs the requests to a bucket.
pub enum Credentials<'a> {
    /// An access key.
    Key {
        /// Its ID.
        id: &'a str,
        /// Its secret.
        secret: &'a str,
    },
    /// The node's own credentials, from `profile`. Without `profile`, they come from the environment, the default
    /// profile or the machine's role.
    Node {
        /// The name of a profile.
        profile: Option<&'a str>,
        /// The node's environment.
        variables: &'a Variables,
    },
}

/// A bucket.
pub struct S3 {
    client: AmazonS3,
    with_checksums: AmazonS3,
    /// Some stores refuse checksums. Amazon gets them from the start; another store only after it has demanded one.
    sends_checksums: AtomicBool,
    url: String,
    notes: PathBuf,
}

impl S3 {
    /// Prepares for requests, and sends none yet. May read files. Unfinished uploads are noted in the folder `notes`.
    ///
    /// # Errors
    /// The node has no credentials, or one of its settings is not valid.
    pub fn open(
        bucket: &Bucket,
        credentials: &Credentials<'_>,
        web: Arc<dyn Web>,
        notes: PathBuf,
    ) -> Result<Self, String> {
        let mut builder = match *credentials {
            Credentials::Key { id, secret } => {
                AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(secret)
            }
            Credentials::Node { profile, variables } => environment::of_node(bucket, profile, variables, &web)?,
        };
        if let Some(endpoint) = &bucket.endpoint {
            builder = builder.with_config(Setting::S3Endpoint, endpoint);
        }
        if let Some(region) = &bucket.region {
            builder = builder.with_region(region);
        }
        let url = [Setting::S3Endpoint, Setting::Endpoint].iter().find_map(|it| builder.get_config_value(it));
        if let Some(url) = url.as_ref().filter(|url| endpoint::has_bucket_in_host(url)) {
            let url = endpoint::filled(url.trim_end_matches('/'), &bucket.name);
            builder = builder.with_config(Setting::S3Endpoint, url).with_virtual_hosted_style_request(true);
        }
        // One more try at once bridges a connection that the server has closed. The delivery has the longer pauses.
        let retry = RetryConfig { max_retries: 1, ..RetryConfig::default() };
        let builder = builder.with_bucket_name(&bucket.name).with_retry(retry).with_http_connector(Through(web));
        // Not every store has the request that deletes many objects.
        let builder = builder.with_disable_bulk_delete(true);
        let client = builder.clone().build().map_err(explain)?;
        let builder = builder.with_credentials(client.credentials().clone());
        let is_amazon = url.as_ref().is_none_or(|url| url.ends_with(".amazonaws.com"));
        Ok(Self {
            client,
            sends_checksums: (is_amazon && builder.get_config_value(&Setting::Checksum).is_none()).into(),
            with_checksums: builder.with_checksum_algorithm(Checksum::SHA256).build().map_err(explain)?,
            url: format!("{}/{}", url.unwrap_or_default(), bucket.name),
            notes,
        })
    }

    async fn upload(&self, client: &AmazonS3, object: &Object) -> Result<(), Error> {
        let (Object { content_type, metadata, bytes, .. }, path) = (object, Path::parse(&object.key)?);
        let metadata = metadata.iter().cloned().map(|(name, value)| (Attribute::Metadata(name.into()), value));
        let attributes: Attributes = metadata.chain([(Attribute::ContentType, (*content_type).to_owned())]).collect();
        if bytes.len() <= PART_BYTES {
            return client.put_opts(&path, bytes.clone().into(), attributes.into()).await.map(drop);
        }
        parts::upload(client, &path, attributes, bytes, &Note::new(&self.notes, &format!("{}/{path}", self.url))).await
    }
}

impl Store for S3 {
    fn put(&self, object: Object) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if !self.sends_checksums.load(Ordering::Relaxed) {
                match self.upload(&self.client, &object).await {
                    Err(error) if wants_checksum(&error) => self.sends_checksums.store(true, Ordering::Relaxed),
                    uploaded => return uploaded.map_err(explain),
                }
            }
            self.upload(&self.with_checksums, &object).await.map_err(explain)
        })
    }

    /// Begins an upload and aborts it. An object would notify consumers, and the node may not be allowed to delete it.
    fn try_put(&self, key: String) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let path = Path::parse(&key).map_err(|error| error.to_string())?;
            // Deliveries work even if the store does not let the node clean up.
            match self.client.create_multipart(&path).await {
                Ok(id) => _ = self.client.abort_multipart(&path, &id).await,
                Err(error) if is_not_implemented(&error) => {
                    let (metadata, bytes) = Default::default();
                    self.put(Object { key, content_type: "text/plain", metadata, bytes }).await?;
                    _ = self.client.delete(&path).await;
                }
                Err(error) => return Err(explain(error)),
            }
            Ok(())
        })
    }

    fn has(&self, key: String) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async {
            match self.client.head(&Path::parse(key).map_err(|error| error.to_string())?).await {
                Ok(_) => Ok(true),
                // S3 answers 403 for a missing object unless the credentials may list the bucket.
                Err(Error::NotFound { .. } | Error::PermissionDenied { .. }) => Ok(false),
                Err(error) => Err(explain(error)),
            }
        })
    }

    fn get(&self, key: String, most: u64) -> BoxFuture<'_, Result<Option<Bytes>, String>> {
        Box::pin(async move {
            let mut options = GetOptions::default();
            options.extensions.insert(LargeAnswer(most as usize));
            match async { self.client.get_opts(&Path::parse(&key)?, options).await?.bytes().await }.await {
                Ok(bytes) if bytes.len() as u64 > most => Err(format!("{key} has more than {most} bytes")),
                Err(Error::NotFound { .. }) => Ok(None),
                read => read.map(Some).map_err(explain),
            }
        })
    }

    fn list(&self, folder: String, after: String) -> BoxFuture<'_, Result<Listing, String>> {
        Box::pin(async move {
            let prefix = if folder.is_empty() { folder } else { folder + "/" };
            let offset = (!after.is_empty()).then(|| format!("{prefix}{after}"));
            let (delimiter, max_keys) = (Some("/".into()), Some(MAX_NAMES));
            let mut options = PaginatedListOptions { offset, delimiter, max_keys, ..<_>::default() };
            options.extensions.insert(LargeAnswer(MAX_PAGE_BYTES));
            for _ in 0..MAX_EMPTY_PAGES {
                let page = self.client.list_paginated(Some(&prefix), options.clone()).await.map_err(explain)?;
                options.page_token = page.page_token.filter(|token| !token.is_empty());
                let mut listing = Listing { names: Vec::new(), has_more: options.page_token.is_some() };
                let keys = page.result.objects.iter().map(|it| &it.location).chain(&page.result.common_prefixes);
                keys.filter_map(|key| key.as_ref().strip_prefix(&prefix)).for_each(|name| listing.add(name, &after));
                if !listing.has_more || !listing.names.is_empty() {
                    return Ok(listing);
                }
            }
            Err(format!("cannot list {prefix}: the store has sent {MAX_EMPTY_PAGES} empty pages"))
        })
    }
}
