//! Checks a destination, and whether the caller may choose it.
//!
//! A folder and the nodes' own credentials belong to whoever runs the cluster. So only an administrator of the whole
//! cluster may choose them. Tenants bring an access key, and their endpoints follow the rule for all their URLs.

use rookery_base::ids::{BrokerId, IngestId};
use rookery_edge::auth::bucket_purpose;
use rookery_edge::outbound::is_same_origin;
use rookery_ingest::store::endpoint;
use rookery_metadata::{Bucket, BucketAccess, Destination, Name};
use rookery_proto::ingest;

use crate::api::{ApiError, ApiErrorKind, ApiResult, Caller, broker_by_id};

/// Longest prefix, bytes. With the longest names of a view and a partition, a key still has at most 1,024.
const MAX_PREFIX_BYTES: usize = 200;
/// Longest folder, endpoint or credential, bytes.
const MAX_TEXT_BYTES: usize = 1024;

/// The destination that the ingest `id` gets. If it has a bucket now, it keeps what `fields` leave out.
pub fn destination(caller: &Caller, id: IngestId, fields: &ingest::Destination) -> ApiResult<Destination> {
    let old = match caller.state.ingest(id).map(|it| &it.settings.destination) {
        Some(Destination::Bucket(bucket)) => Some(bucket),
        _ => None,
    };
    let (name, prefix) = match (fields.url.trim().strip_prefix("s3://"), old) {
        (Some(place), _) => place.split_once('/').unwrap_or((place, "")),
        (None, Some(old)) if fields.url.is_empty() => (&*old.name, &*old.prefix),
        (None, _) => {
            let folder = folder(fields)?;
            return operates(caller, "a directory").map(|()| folder);
        }
    };
    if !is_word(name, 3, 63, ".-_") || !name.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err(invalid("a bucket's name has 3 to 63 letters, digits, dots and hyphens"));
    }
    let removed = [
        (fields.no_endpoint, &fields.endpoint),
        (fields.no_region, &fields.region),
        (fields.no_access_key, &fields.access_key_id),
        (fields.no_profile, &fields.profile),
    ];
    if removed.iter().any(|(is_removed, value)| *is_removed && given(value).is_some()) {
        return Err(invalid("a field cannot be both given and removed"));
    }
    let region = given(&fields.region).or_else(|| old.filter(|_| !fields.no_region)?.region.as_deref());
    if region.is_some_and(|region| !is_word(region, 1, 63, "-_")) {
        return Err(invalid("a region has only letters, digits and hyphens"));
    }
    let prefix = checked(prefix)?;
    let endpoint = match (given(&fields.endpoint), old.filter(|_| !fields.no_endpoint)) {
        (Some(url), _) => Some(endpoint::of_store(url.trim_end_matches('/'), name)),
        // 0.1.0 stored the URL of a bucket as it was given. A new key alone must not move the objects.
        (None, Some(old)) if old.name == name && old.prefix == prefix => old.endpoint.clone(),
        (None, old) => old.and_then(store_of),
    };
    let url = endpoint.as_ref().map(|url| endpoint::filled(url, name));
    if url.as_ref().is_some_and(|url| !is_endpoint(url)) {
        return Err(invalid("an endpoint is a URL such as https://s3.example.com or https://{bucket}.s3.example.com"));
    }
    let is_same_store = match (old.and_then(store_of), &endpoint) {
        (Some(old), Some(new)) => is_same_origin(&endpoint::filled(&old, name), &endpoint::filled(new, name)),
        (old, new) => old == *new,
    };
    let access = access(caller, id, fields, old.map(|old| &old.access), is_same_store)?;
    match (&access, url) {
        (BucketAccess::Node { .. }, _) => operates(caller, "the nodes' own credentials")?,
        (_, Some(url)) => caller.outbound.check(&url).map_err(|why| invalid(&why.to_string()))?,
        (_, None) => {}
    }
    Ok(Destination::Bucket(Bucket {
        name: name.to_owned(),
        prefix,
        endpoint,
        region: region.map(str::to_owned),
        access,
    }))
}

fn store_of(bucket: &Bucket) -> Option<String> {
    bucket.endpoint.as_ref().map(|url| endpoint::of_store(url, &bucket.name))
}

fn access(
    caller: &Caller,
    id: IngestId,
    fields: &ingest::Destination,
    old: Option<&BucketAccess>,
    is_same_store: bool,
) -> ApiResult<BucketAccess> {
    match (given(&fields.access_key_id), given(&fields.secret_access_key), given(&fields.profile), old) {
        (None, None, None, Some(key @ BucketAccess::Key { .. })) if !fields.no_access_key => {
            // The caller may not know the secret, and would get signed requests at a server of their choice.
            let why = "destination: the endpoint leads to another server: give the access key and its secret again";
            (is_same_store || caller.administers_cluster()).then(|| key.clone()).ok_or_else(|| ApiError::forbidden(why))
        }
        (None, None, None, Some(own @ BucketAccess::Node { .. })) if !fields.no_profile => Ok(own.clone()),
        (None, None, profile, _) if profile.is_none_or(is_credential) => {
            Ok(BucketAccess::Node { profile: profile.map(str::to_owned) })
        }
        (Some(key), Some(secret), None, _) if is_credential(key) && is_credential(secret) => {
            let sealed =
                caller.sealer_for(&caller.state).seal(&bucket_purpose(id), secret.as_bytes(), caller.rng.as_ref());
            Ok(BucketAccess::Key { id: key.to_owned(), sealed: sealed.into() })
        }
        _ => Err(invalid("give an access key ID and its secret, or a profile, each as one word of ASCII")),
    }
}

/// The destination of an ingest for which the caller names none.
pub fn default_folder(caller: &Caller, broker: BrokerId, name: &Name) -> ApiResult<Destination> {
    let (namespace, broker) = broker_by_id(&caller.state, broker)?;
    default_folder_of(caller, &format!("{}/{}", namespace.name, broker.name), name)
}

/// As [`default_folder`]. `owner` is `NAMESPACE/BROKER`, which need not exist.
pub fn default_folder_of(caller: &Caller, owner: &str, name: &Name) -> ApiResult<Destination> {
    let port = caller.cluster.ingests();
    let Some(folder) = port.and_then(|port| port.folder()) else {
        return Err(match port {
            Some(port) if !port.serves() => ApiError::new(ApiErrorKind::Unavailable, "this node is not ready yet"),
            _ => invalid("name one, because this node has no default in its setting ingest.folder"),
        });
    };
    Ok(Destination::Folder(format!("{}/{owner}/{name}", folder.display())))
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
        return Err(invalid("give s3://BUCKET/PREFIX too, because the ingest has no bucket yet"));
    }
    if !path.starts_with('/') || path.len() > MAX_TEXT_BYTES || path.contains(char::is_control) {
        return Err(invalid("it must be s3://BUCKET/PREFIX, or the absolute path of a directory"));
    }
    let ingest::Destination { endpoint, region, access_key_id, secret_access_key, profile, .. } = fields;
    if [endpoint, region, access_key_id, secret_access_key, profile].iter().any(|field| !field.is_empty()) {
        return Err(invalid("a directory has no endpoint, region or credentials"));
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
    is_word(url, 1, MAX_TEXT_BYTES, ".-_~:/[]") && endpoint::is_valid(url)
}
