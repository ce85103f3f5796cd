//! The node's own credentials and settings for S3, from the variables and files that Amazon's tools read.

use std::collections::BTreeMap;
use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting, AwsCredential};
use rookery_metadata::Bucket;

use super::container::Container;
use super::{Web, endpoint, profile};

/// The variables that begin with `AWS_`. Values are trimmed, and an empty one counts as not set.
#[derive(Default)]
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Those of this process.
    pub fn of_process() -> Self {
        std::env::vars_os().map(|(name, value)| (name.display().to_string(), value.display().to_string())).collect()
    }

    /// The value of a variable.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}

impl<T: AsRef<str>> FromIterator<(T, T)> for Variables {
    fn from_iter<I: IntoIterator<Item = (T, T)>>(all: I) -> Self {
        let all = all.into_iter().map(|(name, value)| (name.as_ref().to_owned(), trimmed(value.as_ref()).to_owned()));
        Self(all.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()).collect())
    }
}

/// Without the line end or the byte-order mark that a value gets when it is made from a file.
pub(super) fn trimmed(value: &str) -> &str {
    value.trim_start_matches('\u{feff}').trim()
}

/// Refuses a value that cannot be part of a request. `name` says where the node found it.
pub(super) fn check(name: &str, setting: Setting, value: &str) -> Result<(), String> {
    let (is_good, expected) = match setting {
        Setting::Endpoint | Setting::S3Endpoint | Setting::StsEndpoint | Setting::MetadataEndpoint => {
            (endpoint::is_valid(value), "a URL that begins with https:// or http://")
        }
        Setting::Region | Setting::DefaultRegion => {
            (value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)), "a region such as eu-west-1")
        }
        Setting::AccessKeyId | Setting::Token => (value.bytes().all(|it| it.is_ascii_graphic()), "one word of ASCII"),
        _ => (!value.contains(char::is_control), "one line"),
    };
    if is_good { Ok(()) } else { Err(format!("on this node, {name} must be {expected}")) }
}

/// The node's settings, and its credentials in the order in which Amazon's tools look for them.
pub(super) fn of_node(
    bucket: &Bucket,
    chosen: Option<&str>,
    variables: &Variables,
    web: &Arc<dyn Web>,
) -> Result<AmazonS3Builder, String> {
    let has = |builder: &AmazonS3Builder, setting| builder.get_config_value(&setting).is_some();
    let set = |builder: AmazonS3Builder, name: &str, setting, value: &str| match setting {
        // A variable that another setting overrides is not checked.
        Setting::Endpoint if variables.get("AWS_ENDPOINT_URL_S3").is_some() => Ok(builder),
        Setting::DefaultRegion if variables.get("AWS_REGION").is_some() => Ok(builder),
        Setting::Endpoint | Setting::S3Endpoint if bucket.endpoint.is_some() => Ok(builder),
        Setting::Region | Setting::DefaultRegion if bucket.region.is_some() => Ok(builder),
        Setting::AccessKeyId | Setting::SecretAccessKey | Setting::Token if chosen.is_some() => Ok(builder),
        _ => check(name, setting, value).map(|()| builder.with_config(setting, value)),
    };
    let mut builder = AmazonS3Builder::new();
    for (name, value) in &variables.0 {
        if name == "AWS_EC2_METADATA_SERVICE_ENDPOINT" {
            builder = set(builder, name, Setting::MetadataEndpoint, value.trim_end_matches('/'))?;
        } else if let Ok(setting) = name.to_ascii_lowercase().parse() {
            builder = set(builder, name, setting, value)?;
        }
    }
    let named = chosen.or_else(|| variables.get("AWS_PROFILE"));
    let title = named.unwrap_or("default");
    let mut profile = profile::read(title, variables);
    for (name, setting) in [("region", Setting::Region), ("endpoint_url", Setting::Endpoint)] {
        if let Some(value) = profile.get(name).filter(|_| !has(&builder, setting)) {
            builder = set(builder, &format!("{name} of the profile {title:?}"), setting, value)?;
        }
    }
    let half_a_key = || Err("this node has only one of AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned());
    let has_secret = has(&builder, Setting::SecretAccessKey);
    if has(&builder, Setting::AccessKeyId) {
        return if has_secret { Ok(builder) } else { half_a_key() };
    }
    if let Some((key_id, secret_key)) = profile.remove("aws_access_key_id").zip(profile.remove("aws_secret_access_key"))
    {
        let key = AwsCredential { key_id, secret_key, token: profile.remove("aws_session_token") };
        check_key(&format!("the profile {title:?}"), &key)?;
        return Ok(builder.with_credentials(Arc::new(StaticCredentialProvider::new(key))));
    }
    if let Some(name) = named {
        return Err(format!("this node has no profile {name:?} with aws_access_key_id and aws_secret_access_key"));
    }
    if has_secret {
        return half_a_key();
    }
    // With only one of the two, the client would ask the instance's metadata.
    if has(&builder, Setting::WebIdentityTokenFile) && has(&builder, Setting::RoleArn) {
        return Ok(builder);
    }
    if let Some(container) = Container::of(variables, web)? {
        return Ok(builder.with_credentials(Arc::new(container)));
    }
    if !variables.get("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true")) {
        return Ok(builder);
    }
    Err("this node has no credentials for S3: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY for it. An ingest \
         can also have its own access key"
        .to_owned())
}

/// Checks the parts of a key that go into headers.
pub(super) fn check_key(source: &str, key: &AwsCredential) -> Result<(), String> {
    check(&format!("the access key ID of {source}"), Setting::AccessKeyId, &key.key_id)?;
    check(&format!("the session token of {source}"), Setting::Token, key.token.as_deref().unwrap_or_default())
}
