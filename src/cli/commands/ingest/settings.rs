//! The flags for the settings of an ingest.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use rookery_base::units::{duration, size};
use rookery_proto::ingest::{ChangeIngestRequest, Destination};

use super::Which;
use crate::cli::Failure;
use crate::cli::connect::{read_file, variable};

#[derive(Debug, Args)]
pub struct Settings {
    /// s3://BUCKET/PREFIX, or a directory on the nodes. Default: a directory below the node's setting ingest.folder.
    #[arg(long, value_name = "URL|FOLDER")]
    destination: Option<String>,
    /// Fail and change nothing if the destination's connection test fails. Default: only warn.
    #[arg(long)]
    check: bool,
    /// Seal a segment this long after its first frame, from 100ms to 1h. A new ingest has 60s.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    seal_age: Option<Duration>,
    /// Seal a segment when it has this size, from 1KB to 64MB. A new ingest has 512KB.
    #[arg(long, value_name = "SIZE", value_parser = size)]
    seal_size: Option<u64>,
    /// Acknowledge a frame only when a second node has it on its disk too.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    replicated: Option<bool>,
    /// The outputs for each segment, separated by commas. A new ingest has all three.
    #[arg(long, value_delimiter = ',', value_parser = ["segments", "parquet", "views"])]
    outputs: Vec<String>,
    /// The URL of a store other than Amazon's. Its host name may begin with {bucket}. An update keeps each S3 setting
    /// that is not given; an empty value removes it.
    #[arg(long, value_name = "URL", help_heading = "S3")]
    s3_endpoint: Option<String>,
    /// The region of the bucket.
    #[arg(long, value_name = "REGION", help_heading = "S3")]
    s3_region: Option<String>,
    /// The access key. Without it, each node uses its own environment, profile or role.
    #[arg(long, value_name = "ID", help_heading = "S3")]
    s3_access_key_id: Option<String>,
    /// A file with the secret of the access key. Without it, the variable AWS_SECRET_ACCESS_KEY has the secret.
    #[arg(long, value_name = "FILE", requires = "s3_access_key_id", help_heading = "S3")]
    s3_secret_file: Option<PathBuf>,
    /// The profile in each node's ~/.aws/credentials.
    #[arg(long, value_name = "NAME", conflicts_with = "s3_access_key_id", help_heading = "S3")]
    s3_profile: Option<String>,
}

impl Settings {
    pub fn request(&self, which: &Which) -> Result<ChangeIngestRequest, Failure> {
        Ok(ChangeIngestRequest {
            ingest: Some(which.request("")),
            destination: Some(self.destination()?).filter(|given| *given != Destination::default()),
            check: self.check,
            seal_age_ms: self.seal_age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            seal_bytes: self.seal_size,
            replicated: self.replicated,
            outputs: self.outputs.clone(),
        })
    }

    fn destination(&self) -> Result<Destination, Failure> {
        let url = match self.destination.as_deref().map(|url| url.strip_prefix("file://").unwrap_or(url)) {
            None => String::new(),
            Some(url) if url.contains("://") => url.to_owned(),
            Some(folder) => {
                let path =
                    std::path::absolute(folder).map_err(|error| Failure::usage(format!("--destination: {error}")))?;
                path.display().to_string()
            }
        };
        let secret_access_key = match (&self.s3_access_key_id, &self.s3_secret_file) {
            (None, _) => String::new(),
            (Some(_), Some(file)) => read_file(file)?,
            (Some(id), None) if id.trim().is_empty() => String::new(),
            (Some(_), None) => variable("AWS_SECRET_ACCESS_KEY").ok_or_else(|| {
                Failure::usage("the access key has no secret").hint("set --s3-secret-file or AWS_SECRET_ACCESS_KEY")
            })?,
        };
        let [(no_endpoint, endpoint), (no_region, region), (no_access_key, access_key_id), (no_profile, profile)] =
            [&self.s3_endpoint, &self.s3_region, &self.s3_access_key_id, &self.s3_profile]
                .map(|flag| (flag.as_ref().is_some_and(|it| it.trim().is_empty()), flag.clone().unwrap_or_default()));
        let removed = Destination { no_endpoint, no_region, no_access_key, no_profile, ..<_>::default() };
        Ok(Destination { url, endpoint, region, access_key_id, secret_access_key, profile, ..removed })
    }
}
