//! The URL of a store, and where a request names the bucket: in the path, or in the host name.

/// An endpoint with this wants the bucket in the host name.
const BUCKET_IN_HOST: &str = "://{bucket}.";
/// Stores that give each bucket a host name. Elsewhere, a host may be called like a bucket by chance.
const DOMAINS_OF_STORES: [&str; 8] = [
    ".aliyuncs.com",
    ".amazonaws.com",
    ".backblazeb2.com",
    ".digitaloceanspaces.com",
    ".googleapis.com",
    ".myqcloud.com",
    ".r2.cloudflarestorage.com",
    ".wasabisys.com",
];

/// Whether the S3 client can use this URL as an endpoint.
pub fn is_valid(url: &str) -> bool {
    let has_host = |uri: &http::Uri| {
        let Some(authority) = uri.authority() else { return false };
        !authority.host().is_empty() && (authority.port().is_some() || authority.as_str() == authority.host())
    };
    let uri = filled(url, "bucket").parse();
    uri.is_ok_and(|uri: http::Uri| matches!(uri.scheme_str(), Some("http" | "https")) && has_host(&uri))
}

/// Whether the host name begins with `{bucket}`.
pub fn has_bucket_in_host(url: &str) -> bool {
    url.contains(BUCKET_IN_HOST)
}

/// The endpoint with the name of a bucket in place of `{bucket}`.
pub fn filled(url: &str, bucket: &str) -> String {
    url.replacen(BUCKET_IN_HOST, &format!("://{bucket}."), 1)
}

/// The endpoint of the store, if `url` is the URL of `bucket` as the pages of a store show it. Otherwise `url`.
pub fn of_store(url: &str, bucket: &str) -> String {
    if let Some(store) = url.strip_suffix(&format!("/{bucket}")).filter(|store| is_valid(store)) {
        return store.to_owned();
    }
    let is_known =
        DOMAINS_OF_STORES.iter().any(|domain| after_bucket(url, bucket).is_some_and(|it| it.ends_with(domain)));
    as_template(url, bucket).filter(|_| is_known).unwrap_or_else(|| url.to_owned())
}

/// The endpoint with `{bucket}`, if its host name begins with the name of `bucket`.
pub fn as_template(url: &str, bucket: &str) -> Option<String> {
    Some(format!("{}{BUCKET_IN_HOST}{}", url.split_once("://")?.0, after_bucket(url, bucket)?))
}

fn after_bucket<'a>(url: &'a str, bucket: &str) -> Option<&'a str> {
    url.split_once("://")?.1.strip_prefix(bucket)?.strip_prefix('.')
}
