//! Checks a destination, and whether the caller may choose it.
//!
//! A folder and the nodes' own credentials belong to whoever runs the cluster. So only an administrator of the whole
//! cluster may choose them. Tenants bring an access key, and their endpoints follow the rule for all their URLs.

use rookery_cluster::ids::{BrokerId, IngestId};
use rookery_cluster::metadata::{Bucket, BucketAccess, Destination, Name};
use rookery_proto::ingest;

use crate::api::{ApiError, ApiErrorKind, ApiResult, Caller, broker_by_id};
use crate::auth::bucket_purpose;

/// Longest prefix, bytes. With the longest names of a view and a partition, a key still has at most 1,024.
const MAX_PREFIX_BYTES: usize = 200;
/// Longest folder, endpoint or credential, bytes.
const MAX_TEXT_BYTES: usize = 1024;

pub fn destination(caller: &Caller, id: IngestId, fields: &ingest::Destination) -> ApiResult<Destination> {
    let Some(place) = fields.url.strip_prefix("s3://") else {
        let folder = folder(fields)?;
        return operates(caller, "a folder").map(|()| folder);
    };
    let (name, prefix) = place.split_once('/').unwrap_or((place, ""));
    if !is_word(name, 3, 63, ".-_") || !name.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err(invalid("a bucket's name has 3 to 63 letters, digits, dots and hyphens"));
    }
    let region = given(&fields.region);
    if region.is_some_and(|region| !is_word(region, 1, 63, "-_")) {
        return Err(invalid("a region has only letters, digits and hyphens"));
    }
    let endpoint = given(&fields.endpoint).map(|url| url.trim_end_matches('/'));
    if endpoint.is_some_and(|url| !is_endpoint(url)) {
        return Err(invalid("an endpoint is a URL such as https://s3.example.com"));
    }
    let access = match (given(&fields.access_key_id), given(&fields.secret_access_key), given(&fields.profile)) {
        (None, None, profile) if profile.is_none_or(is_credential) => {
            operates(caller, "the nodes' own credentials")?;
            BucketAccess::Node { profile: profile.map(str::to_owned) }
        }
        (Some(key), Some(secret), None) if is_credential(key) && is_credential(secret) => {
            endpoint.map_or(Ok(()), |url| caller.outbound.check(url)).map_err(|why| invalid(&why.to_string()))?;
            let sealed =
                caller.sealer_for(&caller.state).seal(&bucket_purpose(id), secret.as_bytes(), caller.rng.as_ref());
            BucketAccess::Key { id: key.to_owned(), sealed: sealed.into() }
        }
        _ => return Err(invalid("give an access key ID and its secret, or a profile, each as one word of ASCII")),
    };
    let (endpoint, region) = (endpoint.map(str::to_owned), region.map(str::to_owned));
    Ok(Destination::Bucket(Bucket { name: name.to_owned(), prefix: checked(prefix)?, endpoint, region, access }))
}

/// The destination of an ingest for which the caller names none.
pub fn default_folder(caller: &Caller, broker: BrokerId, name: &Name) -> ApiResult<Destination> {
    let port = caller.cluster.ingests();
    let Some(folder) = port.and_then(|port| port.folder()) else {
        return Err(match port {
            Some(port) if !port.serves() => ApiError::new(ApiErrorKind::Unavailable, "this node is not ready yet"),
            _ => invalid("name one, because this node has no default in its setting ingest.folder"),
        });
    };
    let (namespace, broker) = broker_by_id(&caller.state, broker)?;
    Ok(Destination::Folder(format!("{}/{}/{}/{name}", folder.display(), namespace.name, broker.name)))
}

fn invalid(why: &str) -> ApiError {
    ApiError::invalid(format!("destination: {why}"))
}

fn operates(caller: &Caller, what: &str) -> ApiResult<()> {
    if caller.administers_cluster() {
        return Ok(());
    }
    let why = format!(
        "destination: only an administrator of the whole cluster may choose {what}: name a bucket and its access key"
    );
    Err(ApiError::forbidden(why))
}

fn folder(fields: &ingest::Destination) -> ApiResult<Destination> {
    let path = &fields.url;
    if path.is_empty() {
        return Err(invalid("give its URL or folder too, because a destination is replaced as a whole"));
    }
    if !path.starts_with('/') || path.len() > MAX_TEXT_BYTES || path.contains(char::is_control) {
        return Err(invalid("it must be s3://BUCKET/PREFIX, or the absolute path of a folder"));
    }
    if *fields != (ingest::Destination { url: path.clone(), ..ingest::Destination::default() }) {
        return Err(invalid("a folder has no endpoint, region or credentials"));
    }
    Ok(Destination::Folder(path.clone()))
}

fn checked(prefix: &str) -> ApiResult<String> {
    let prefix = prefix.trim_matches('/');
    let is_plain = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(char::is_control);
    if prefix.len() > MAX_PREFIX_BYTES || !(prefix.is_empty() || prefix.split('/').all(is_plain)) {
        return Err(invalid(&format!(
            "a prefix has at most {MAX_PREFIX_BYTES} bytes, and no part that is empty, . or .."
        )));
    }
    Ok(prefix.to_owned())
}

fn given(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

/// Whether the text has `least` to `most` letters, digits and characters of `also`.
fn is_word(text: &str, least: usize, most: usize, also: &str) -> bool {
    (least..=most).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || also.contains(c))
}

fn is_credential(text: &str) -> bool {
    text.len() <= MAX_TEXT_BYTES && text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn is_endpoint(url: &str) -> bool {
    is_word(url, 1, MAX_TEXT_BYTES, ".-_~:/[]") && rookery_ingest::store::is_endpoint(url)
}
