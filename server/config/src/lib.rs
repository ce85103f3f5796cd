//! The settings of a node. They come from one TOML file, environment variables (`ROOKERY_SECTION_KEY`) and flags
//! (`--section-key`). A flag overrides the environment, which overrides the file, which overrides the default.
//!
//! [`FIELDS`] is the table of all settings: key, default, limits and description. The reference page ([`reference()`])
//! and the flags ([`Flags`]) are generated from it. For each section, a file of this folder turns the values into
//! types.

mod api;
mod backup;
mod cgroup;
mod cluster;
mod defaults;
mod error;
mod field;
mod flags;
mod ingest;
mod key_source;
mod limits;
mod listeners;
mod log;
mod memory;
mod network;
mod node;
mod outbound;
mod ports;
pub mod reference;
mod source;
mod values;

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::Path;

pub use api::{ApiConfig, ApiTls};
pub use backup::{BackupConfig, Location};
pub use cgroup::has_own_cpu_share;
pub use cluster::{ClusterConfig, outward, routed};
pub use defaults::{FIELDS, SECTIONS};
pub use error::ConfigError;
pub use field::{Field, Kind, MAX_LISTED, Section};
pub use flags::Flags;
pub use ingest::IngestConfig;
pub use key_source::{BadKeySource, KeySource};
pub use limits::{CONNECTION_BYTES, HUB_CONNECTION_BYTES, LimitsConfig, TLS_CONNECTION_BYTES, TransferLimits};
pub use listeners::{ListenersConfig, TlsFiles};
pub use log::{LogConfig, LogFormat};
pub use memory::fit as fit_memory;
pub use network::Network;
pub use node::NodeConfig;
pub use outbound::OutboundConfig;
pub use ports::{Holder, Unavailable, why_not};
pub use reference::reference;
pub use source::{Source, nearest};
pub use values::Given;

use values::Values;

/// All settings of a node, checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// The node itself.
    pub node: NodeConfig,
    /// How it reaches the other nodes.
    pub cluster: ClusterConfig,
    /// Where clients connect.
    pub listeners: ListenersConfig,
    /// Where administrators and monitoring connect.
    pub api: ApiConfig,
    /// Limits of the whole node, which depend on the size of the machine.
    pub limits: LimitsConfig,
    /// The log.
    pub log: LogConfig,
    /// Requests to URLs that tenants gave.
    pub outbound: OutboundConfig,
    /// The logs of ingests.
    pub ingest: IngestConfig,
    /// Scheduled backups.
    pub backup: BackupConfig,
}

impl Config {
    /// Reads the settings from `file` (`None`: no file), the environment and `flags`.
    ///
    /// # Errors
    /// The first setting that is unknown, has an invalid value, or contradicts another one.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        flags: &Flags,
    ) -> Result<Self, ConfigError> {
        Self::explain(file, environment, flags).map(|(config, _)| config)
    }

    /// As [`Config::load`]; also returns the settings that differ from the defaults, in the order of the reference
    /// page.
    ///
    /// # Errors
    /// Those of [`Config::load`].
    pub fn explain(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        flags: &Flags,
    ) -> Result<(Self, Vec<Given>), ConfigError> {
        let mut values = Values::defaults();
        if let Some(path) = file {
            source::from_toml(&mut values, path, &source::read(path)?)?;
        }
        source::from_environment(&mut values, environment)?;
        flags.apply(&mut values)?;
        Ok((Self::from_values(&values)?, values.changed()))
    }

    fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let config = Self {
            node: NodeConfig::from_values(values)?,
            cluster: ClusterConfig::from_values(values)?,
            listeners: ListenersConfig::from_values(values)?,
            api: ApiConfig::from_values(values)?,
            limits: LimitsConfig::from_values(values)?,
            log: LogConfig::from_values(values)?,
            outbound: OutboundConfig::from_values(values)?,
            ingest: IngestConfig::from_values(values)?,
            backup: BackupConfig::from_values(values)?,
        };
        config.check_ports(values)?;
        Ok(config)
    }

    /// Checks that no two TCP listeners have the same address. Port 0 means any free port, so it may repeat.
    fn check_ports(&self, values: &Values) -> Result<(), ConfigError> {
        let all = self.addresses();
        for (at, (key, a)) in all.iter().enumerate() {
            for (other, b) in &all[..at] {
                let same_host = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
                if a.port() != 0 && a.port() == b.port() && same_host {
                    return Err(values.refuse(key, format!("port {} is taken by {other} ({b})", a.port())));
                }
            }
        }
        Ok(())
    }
}
