//! Section `api`.

use std::net::SocketAddr;

use super::error::ConfigError;
use super::values::Values;

/// Where administrators and monitoring connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiConfig {
    /// `api.grpc`.
    pub grpc: SocketAddr,
    /// `api.tls`.
    pub tls: ApiTls,
    /// `api.names`.
    pub names: Vec<String>,
    /// Whether `api.prefer_certificate` is `operator`.
    pub prefers_operator_certificate: bool,
    /// `api.rest`; `None` if it is off.
    pub rest: Option<SocketAddr>,
    /// `api.http`; `None` if it is off.
    pub http: Option<SocketAddr>,
    /// `api.console`.
    pub console: bool,
}

/// Whether the administration API uses TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiTls {
    /// Yes, unless the port listens on loopback.
    Auto,
    /// Always.
    On,
    /// Never.
    Off,
}

impl ApiConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let tls = match values.text("api.tls") {
            "on" => ApiTls::On,
            "off" => ApiTls::Off,
            _ => ApiTls::Auto,
        };
        let (grpc, rest, http) =
            (values.address("api.grpc")?, values.listener("api.rest")?, values.listener("api.http")?);
        Ok(Self {
            grpc,
            rest,
            tls,
            names: values.texts("api.names"),
            prefers_operator_certificate: values.text("api.prefer_certificate") == "operator",
            http,
            console: values.text("api.console") == "on",
        })
    }

    /// Whether the administration API uses TLS at this address, `api.grpc` or `api.rest`.
    pub fn uses_tls(&self, at: SocketAddr) -> bool {
        match self.tls {
            ApiTls::On => true,
            ApiTls::Off => false,
            ApiTls::Auto => !at.ip().is_loopback(),
        }
    }
}
