//! Section `outbound`.

use std::path::PathBuf;

use super::error::ConfigError;
use super::network::Network;
use super::values::Values;

/// Requests to URLs that tenants gave.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutboundConfig {
    /// `outbound.allow`: networks that such requests may go to although they are not public.
    pub allow: Vec<Network>,
    /// `outbound.ca`: further authorities for the servers' certificates.
    pub ca: Option<PathBuf>,
}

impl OutboundConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        Ok(Self { allow: values.networks("outbound.allow")?, ca: values.path("outbound.ca") })
    }
}
