//! Section `listeners`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;

use super::error::ConfigError;
use super::field::broker_at;
use super::network::Network;
use super::values::Values;

/// Where MQTT clients connect. An empty list means that the listener is off.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenersConfig {
    /// `listeners.mqtt`.
    pub mqtt: Vec<SocketAddr>,
    /// `listeners.mqtts`.
    pub mqtts: Vec<SocketAddr>,
    /// `listeners.ws`.
    pub ws: Vec<SocketAddr>,
    /// `listeners.wss`.
    pub wss: Vec<SocketAddr>,
    /// `listeners.tls_cert` and `listeners.tls_key`; `None`: the cluster's authority signs a certificate.
    pub tls: Option<TlsFiles>,
    /// The same for clients that know only RSA.
    pub tls_rsa: Option<TlsFiles>,
    /// `listeners.tls_dir`.
    pub tls_dir: Option<PathBuf>,
    /// `listeners.serve_http`.
    pub serves_http: bool,
    /// `listeners.proxy`: those of the addresses above where each connection begins with a PROXY header.
    pub proxy: Vec<SocketAddr>,
    /// `listeners.proxy_from`: the networks that may connect there.
    pub proxy_from: Vec<Network>,
    /// `listeners.default_broker`: host names of brokers, each for one address or for all others.
    pub default_brokers: BTreeMap<Option<SocketAddr>, String>,
}

/// A certificate chain and its key, PEM.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsFiles {
    /// The chain, the server's own certificate first.
    pub cert: PathBuf,
    /// The private key of that certificate.
    pub key: PathBuf,
}

impl ListenersConfig {
    pub(super) fn from_values(values: &Values) -> Result<Self, ConfigError> {
        let files = |cert, key| match (values.path(cert), values.path(key)) {
            (Some(cert), Some(key)) => Ok(Some(TlsFiles { cert, key })),
            (None, None) => Ok(None),
            (Some(_), None) => Err(values.refuse(cert, format!("needs {key} as well"))),
            (None, Some(_)) => Err(values.refuse(key, format!("needs {cert} as well"))),
        };
        let mut config = Self {
            default_brokers: BTreeMap::new(),
            mqtt: values.listeners("listeners.mqtt")?,
            mqtts: values.listeners("listeners.mqtts")?,
            ws: values.listeners("listeners.ws")?,
            wss: values.listeners("listeners.wss")?,
            tls: files("listeners.tls_cert", "listeners.tls_key")?,
            tls_rsa: files("listeners.tls_rsa_cert", "listeners.tls_rsa_key")?,
            tls_dir: values.path("listeners.tls_dir"),
            serves_http: values.text("listeners.serve_http") == "on",
            proxy: values.listeners("listeners.proxy")?,
            proxy_from: values.networks("listeners.proxy_from")?,
        };
        if config.serves_http && config.ws.is_empty() && config.wss.is_empty() {
            return Err(values.refuse("listeners.serve_http", "needs listeners.wss or listeners.ws".into()));
        }
        config.check_proxy(values)?;
        config.read_default_brokers(values)?;
        Ok(config)
    }

    /// The kinds of listeners, each with the setting of its addresses.
    pub fn all(&self) -> [(&'static str, &[SocketAddr]); 4] {
        [
            ("listeners.mqtt", &self.mqtt),
            ("listeners.mqtts", &self.mqtts),
            ("listeners.ws", &self.ws),
            ("listeners.wss", &self.wss),
        ]
    }

    /// The host name of the broker for those clients at `address` that name none.
    pub fn default_broker(&self, address: SocketAddr) -> Option<&str> {
        [Some(address), None].iter().find_map(|at| self.default_brokers.get(at)).map(String::as_str)
    }

    fn listens(&self, at: &SocketAddr) -> bool {
        self.all().iter().any(|(_, all)| all.contains(at))
    }

    fn read_default_brokers(&mut self, values: &Values) -> Result<(), ConfigError> {
        const KEY: &str = "listeners.default_broker";
        for (at, broker) in values.texts(KEY).iter().filter_map(|text| broker_at(text)) {
            if let Some(at) = at.filter(|at| !self.listens(at)) {
                return Err(values.refuse(KEY, format!("no listener has the address {at}")));
            }
            if self.default_brokers.insert(at, format!("{broker}.{}", values.text("node.domain"))).is_some() {
                return Err(values.refuse(KEY, "it names two brokers for one listener".into()));
            }
        }
        Ok(())
    }

    fn check_proxy(&self, values: &Values) -> Result<(), ConfigError> {
        if let Some(at) = self.proxy.iter().find(|at| !self.listens(at)) {
            return Err(values.refuse("listeners.proxy", format!("no listener has the address {at}")));
        }
        if !self.proxy.is_empty() && self.proxy_from.is_empty() {
            return Err(values.refuse("listeners.proxy", "needs listeners.proxy_from as well".into()));
        }
        Ok(())
    }
}
