//! Section `ingest`.

use std::path::PathBuf;

use super::error::ConfigError;
use super::values::Values;

/// The logs of ingests, and their destinations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngestConfig {
    /// `ingest.folder`: where ingests without a destination deliver to.
    pub folder: Option<PathBuf>,
    /// `ingest.region`: a part of every key.
    pub region: String,
    /// `ingest.backlog_mib`, in bytes.
    pub backlog_bytes: u64,
}

impl IngestConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let (folder, region) = (values.path("ingest.folder"), values.text("ingest.region").to_owned());
        Ok(Self { folder, region, backlog_bytes: values.integer("ingest.backlog_mib")? << 20 })
    }
}
