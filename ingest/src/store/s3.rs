//! A bucket of S3, or of a store with the same API, as a destination.

use std::env;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredential};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, Error, GetOptions, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
    StaticCredentialProvider,
};
use rookery_cluster::metadata::Bucket;

use super::web::{LargeAnswer, Through};
use super::{Listing, MAX_NAMES, Store, Web, profile};
use crate::render::Object;

/// A larger object is uploaded in parts of this size, bytes. S3 wants at least 5 MiB.
const PART_BYTES: usize = 8 << 20;
/// Characters of an error that are kept. It may contain a whole page of the server.
const MAX_ERROR_CHARS: usize = 600;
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
    },
}

/// A bucket.
pub struct S3(AmazonS3);

impl S3 {
    /// Prepares for requests, and sends none yet. May read files.
    ///
    /// # Errors
    /// The node has no credentials.
    pub fn open(bucket: &Bucket, credentials: &Credentials<'_>, web: Arc<dyn Web>) -> Result<Self, String> {
        let mut builder = match *credentials {
            Credentials::Key { id, secret } => {
                AmazonS3Builder::new().with_access_key_id(id).with_secret_access_key(secret)
            }
            Credentials::Node { profile } => of_node(profile)?,
        };
        if let Some(endpoint) = &bucket.endpoint {
            builder = builder.with_config(Setting::S3Endpoint, endpoint);
        }
        if let Some(region) = &bucket.region {
            builder = builder.with_region(region);
        }
        // One more try at once bridges a connection that the server has closed. The delivery has the longer pauses.
        let retry = RetryConfig { max_retries: 1, ..RetryConfig::default() };
        let builder = builder.with_bucket_name(&bucket.name).with_retry(retry).with_http_connector(Through(web));
        // Not every store has the request that deletes many objects.
        builder.with_disable_bulk_delete(true).build().map(Self).map_err(short)
    }

    async fn upload(&self, Object { key, content_type, metadata, bytes }: Object) -> Result<(), Error> {
        let path = Path::parse(key)?;
        let metadata = metadata.into_iter().map(|(name, value)| (Attribute::Metadata(name.into()), value));
        let attributes: Attributes = metadata.chain([(Attribute::ContentType, content_type.to_owned())]).collect();
        if bytes.len() <= PART_BYTES {
            return self.0.put_opts(&path, bytes.into(), attributes.into()).await.map(drop);
        }
        let mut upload = self.0.put_multipart_opts(&path, attributes.into()).await?;
        let uploaded = async {
            for part in bytes.chunks(PART_BYTES) {
                upload.put_part(bytes.slice_ref(part).into()).await?;
            }
            upload.complete().await.map(drop)
        };
        let uploaded = uploaded.await;
        if uploaded.is_err() {
            // If this fails too, the parts stay until a lifecycle rule of the bucket removes them.
            let _ = upload.abort().await;
        }
        uploaded
    }
}

impl Store for S3 {
    fn put(&self, object: Object) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { self.upload(object).await.map_err(short) })
    }

    fn has(&self, key: String) -> BoxFuture<'_, Result<bool, String>> {
        Box::pin(async {
            match self.0.head(&Path::parse(key).map_err(|error| error.to_string())?).await {
                Ok(_) => Ok(true),
                // S3 answers 403 for a missing object unless the credentials may list the bucket.
                Err(Error::NotFound { .. } | Error::PermissionDenied { .. }) => Ok(false),
                Err(error) => Err(short(error)),
            }
        })
    }

    fn get(&self, key: String, most: u64) -> BoxFuture<'_, Result<Option<Bytes>, String>> {
        Box::pin(async move {
            let mut options = GetOptions::default();
            options.extensions.insert(LargeAnswer(most as usize));
            match async { self.0.get_opts(&Path::parse(&key)?, options).await?.bytes().await }.await {
                Ok(bytes) if bytes.len() as u64 > most => Err(format!("{key} has more than {most} bytes")),
                Err(Error::NotFound { .. }) => Ok(None),
                read => read.map(Some).map_err(short),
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
                let page = self.0.list_paginated(Some(&prefix), options.clone()).await.map_err(short)?;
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

    fn remove(&self, key: String) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            match async { self.0.delete(&Path::parse(key)?).await }.await {
                Err(Error::NotFound { .. }) => Ok(()),
                removed => removed.map_err(short),
            }
        })
    }
}

fn short(error: Error) -> String {
    error.to_string().replace(char::is_control, " ").chars().take(MAX_ERROR_CHARS).collect()
}

/// The node's own credentials, in the order in which Amazon's tools look for them.
fn of_node(chosen: Option<&str>) -> Result<AmazonS3Builder, String> {
    let mut builder = AmazonS3Builder::from_env();
    let has = |builder: &AmazonS3Builder, setting| builder.get_config_value(&setting).is_some();
    let named = chosen.map(str::to_owned).or_else(|| env::var("AWS_PROFILE").ok());
    let profile = profile::read(named.as_deref().unwrap_or("default"));
    for (name, setting) in [("region", Setting::Region), ("endpoint_url", Setting::Endpoint)] {
        if let Some(value) = profile.get(name).filter(|_| !has(&builder, setting)) {
            builder = builder.with_config(setting, value);
        }
    }
    if chosen.is_none() && has(&builder, Setting::AccessKeyId) {
        return Ok(builder);
    }
    if let Some((key_id, secret_key)) = profile.get("aws_access_key_id").zip(profile.get("aws_secret_access_key")) {
        let (key_id, secret_key, token) =
            (key_id.clone(), secret_key.clone(), profile.get("aws_session_token").cloned());
        let key = AwsCredential { key_id, secret_key, token };
        return Ok(builder.with_credentials(Arc::new(StaticCredentialProvider::new(key))));
    }
    if let Some(name) = named {
        return Err(format!("this node has no profile {name:?} with aws_access_key_id and aws_secret_access_key"));
    }
    let roles =
        [Setting::WebIdentityTokenFile, Setting::ContainerCredentialsRelativeUri, Setting::ContainerCredentialsFullUri];
    let asks_instance = !env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|it| it.eq_ignore_ascii_case("true"));
    if asks_instance || roles.into_iter().any(|setting| has(&builder, setting)) {
        return Ok(builder);
    }
    Err("this node has no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for it, or give the \
         ingest an access key"
        .to_owned())
}
