//! Section `backup`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::error::ConfigError;
use super::key_source::KeySource;
use super::values::Values;

/// Scheduled backups, and the access to stored ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupConfig {
    /// `backup.to`. `None`: this node makes no scheduled backups.
    pub to: Option<Location>,
    /// `backup.every`.
    pub every: Duration,
    /// `backup.keep`. `None`: all.
    pub keep: Option<usize>,
    /// `backup.key`.
    pub key: Option<KeySource>,
}

/// A file or directory, on this machine or in S3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Location {
    Path(PathBuf),
    /// `key` has no slash at either end, and may be empty.
    S3 {
        bucket: String,
        key: String,
    },
}

impl BackupConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let to = values.path("backup.to").map(|to| Location::parse(&to)).transpose();
        let keep = values.integer("backup.keep")? as usize;
        Ok(Self {
            to: to.map_err(|problem| values.refuse("backup.to", problem))?,
            every: Duration::from_secs(values.integer("backup.every")?),
            keep: (keep > 0).then_some(keep),
            key: values.text("backup.key").parse().ok(),
        })
    }
}

impl Location {
    /// Reads a path, or `s3://BUCKET/KEY`.
    ///
    /// # Errors
    /// It is another URL.
    pub fn parse(given: &Path) -> Result<Self, String> {
        let Some((scheme, rest)) = given.to_str().and_then(|text| text.split_once("://")) else {
            return Ok(Self::Path(given.to_owned()));
        };
        let (bucket, key) = rest.split_once('/').unwrap_or((rest, ""));
        let is_bucket = !bucket.is_empty() && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        if !scheme.eq_ignore_ascii_case("s3") || !is_bucket {
            return Err("write a path or s3://BUCKET/PREFIX; the URL of a store goes in AWS_ENDPOINT_URL".to_owned());
        }
        Ok(Self::S3 { bucket: bucket.to_owned(), key: key.trim_matches('/').to_owned() })
    }

    /// The file `name` in this directory.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        match self {
            Self::Path(path) => Self::Path(path.join(name)),
            Self::S3 { bucket, key } => {
                Self::S3 { bucket: bucket.clone(), key: format!("{key}/{name}").trim_matches('/').to_owned() }
            }
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => path.display().fmt(f),
            Self::S3 { bucket, key } => write!(f, "s3://{bucket}/{key}"),
        }
    }
}
