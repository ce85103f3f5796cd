//! How to reach a server, and with which identity.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use rookery_broker::mqtt::codec::{Version, Will};

use super::ClientError;

/// Everything that [`super::Client::connect`] needs.
#[derive(Clone)]
pub struct Options {
    /// The server.
    pub url: ServerUrl,
    /// `host:port` to connect to instead of the one in the URL. The URL then gives only the server's name (for TLS and
    /// the Host header).
    pub dial: Option<String>,
    /// The certificate authorities to trust, for TLS.
    pub trust: Trust,
    /// The client's certificates and its private key, as PEM.
    pub identity: Option<(String, String)>,
    /// The protocol version.
    pub version: Version,
    /// If it is empty, the server assigns one.
    pub client_id: String,
    /// Clean Start.
    pub clean_start: bool,
    /// How many seconds the session outlives the connection; version 5 only.
    pub session_expiry: Option<u32>,
    /// User name.
    pub user_name: Option<String>,
    /// The password, which is the token.
    pub password: Option<String>,
    /// Whole seconds; 0 means no keep-alive.
    pub keep_alive: Duration,
    /// The will.
    pub will: Option<Will>,
    /// The time limit for all steps up to the CONNACK.
    pub timeout: Duration,
}

impl Options {
    /// Version 5, clean start, no credentials, keep-alive 60 s, 10 s to connect.
    pub fn new(url: ServerUrl) -> Self {
        Self {
            url,
            dial: None,
            trust: Trust::System,
            identity: None,
            version: Version::V5,
            client_id: String::new(),
            clean_start: true,
            session_expiry: None,
            user_name: None,
            password: None,
            keep_alive: Duration::from_secs(60),
            will: None,
            timeout: Duration::from_secs(10),
        }
    }
}

/// The certificate authorities to trust.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Those that the system trusts.
    System,
    /// The authorities in this PEM file, plus any that the system trusts.
    SystemAnd(PathBuf),
    /// Only those in this PEM file.
    CaFile(PathBuf),
    /// Only those in this PEM text.
    CaPem(String),
}

/// The transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scheme {
    /// TCP: `mqtt`.
    Mqtt,
    /// TLS: `mqtts`.
    Mqtts,
    /// WebSocket: `ws`.
    Ws,
    /// WebSocket over TLS: `wss`.
    Wss,
}

impl Scheme {
    /// Whether it uses TLS.
    pub fn is_tls(self) -> bool {
        matches!(self, Scheme::Mqtts | Scheme::Wss)
    }

    /// Whether it uses a WebSocket.
    pub fn is_websocket(self) -> bool {
        matches!(self, Scheme::Ws | Scheme::Wss)
    }

    fn default_port(self) -> u16 {
        match self {
            Scheme::Mqtt => 1883,
            Scheme::Mqtts => 8883,
            Scheme::Ws => 8083,
            Scheme::Wss => 8884,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Scheme::Mqtt => "mqtt",
            Scheme::Mqtts => "mqtts",
            Scheme::Ws => "ws",
            Scheme::Wss => "wss",
        }
    }
}

/// `scheme://host[:port][/path]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerUrl {
    /// The transport.
    pub scheme: Scheme,
    /// A name or an IP address; IPv6 without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
    /// The path of the WebSocket, with a leading `/`.
    pub path: String,
}

impl ServerUrl {
    /// `host:port`, as in a Host header.
    pub fn authority(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme.name(), self.authority())?;
        if self.scheme.is_websocket() { f.write_str(&self.path) } else { Ok(()) }
    }
}

impl FromStr for ServerUrl {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<Self, ClientError> {
        let bad = |problem| ClientError::Url { url: text.to_owned(), problem };
        let (scheme, rest) =
            text.trim().split_once("://").ok_or(bad("it must begin with mqtt://, mqtts://, ws:// or wss://"))?;
        let scheme = match scheme.to_ascii_lowercase().as_str() {
            "mqtt" | "tcp" => Scheme::Mqtt,
            "mqtts" | "ssl" | "tls" => Scheme::Mqtts,
            "ws" => Scheme::Ws,
            "wss" => Scheme::Wss,
            _ => return Err(bad("the scheme must be mqtt, mqtts, ws or wss")),
        };
        let (authority, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
        if authority.contains('@') {
            return Err(bad("it must not contain credentials: use --user and --token-file"));
        }
        let (host, port) = match authority.strip_prefix('[') {
            Some(v6) => v6.split_once(']').ok_or(bad("a bracket is not closed"))?,
            None => authority.find(':').map_or((authority, ""), |at| authority.split_at(at)),
        };
        let port = match port.strip_prefix(':') {
            None if port.is_empty() => scheme.default_port(),
            None => return Err(bad("a port follows a colon")),
            Some(number) => {
                number.parse().ok().filter(|&p| p != 0).ok_or(bad("the port must be a number from 1 to 65535"))?
            }
        };
        if host.is_empty() {
            return Err(bad("the host is missing"));
        }
        let path = if path.len() <= 1 { "/mqtt".to_owned() } else { path.to_owned() };
        Ok(Self { scheme, host: host.to_owned(), port, path })
    }
}
