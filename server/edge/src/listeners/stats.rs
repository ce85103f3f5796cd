//! Counters of listeners. `node::health` turns them into metrics.

use std::collections::BTreeMap;

/// Why a connection was closed before it was served.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refusal {
    /// The node has as many connections as `limits.connections` allows.
    Connections,
    /// The connections have used up their part of `limits.memory_mib`.
    Memory,
    /// The source address has as many connections as `limits.connections_per_address` allows.
    Address,
    /// Its source address has [`MAX_HANDSHAKES_PER_ADDRESS`](super::MAX_HANDSHAKES_PER_ADDRESS) handshakes in progress.
    Handshakes,
    /// Too many clients wait for a TLS handshake, or this one has waited too long.
    HandshakeQueue,
    /// The listener is only for proxies, and the source address is not in `listeners.proxy_from`.
    ProxySource,
}

impl Refusal {
    /// The label of the counter.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Connections => "connections",
            Self::Memory => "connection_memory",
            Self::Address => "connections_per_address",
            Self::Handshakes => "handshakes_per_address",
            Self::HandshakeQueue => "handshake_queue",
            Self::ProxySource => "proxy_source",
        }
    }
}

/// Why a handshake failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Failure {
    /// It took longer than the deadline.
    Timeout,
    /// The client closed the connection, or it broke.
    Gone,
    /// The connection did not begin with a valid PROXY header.
    Proxy,
    /// The TLS handshake failed, or the client did not speak TLS.
    Tls,
    /// The client's list of protocols (ALPN) does not have that of the listener.
    Alpn,
    /// The request is not for a WebSocket (HTTP 400, 405 or 426; no answer if it was not HTTP).
    WebSocket,
    /// The request is larger than [`MAX_REQUEST_BYTES`](super::upgrade::MAX_REQUEST_BYTES) (HTTP 431).
    TooLarge,
    /// The path of the request is unknown (HTTP 404).
    Path,
    /// The client did not offer the subprotocol `mqtt` (HTTP 400, MQTT-6.0.0-3).
    Subprotocol,
    /// The Host header is invalid or differs from the TLS server name (HTTP 400).
    Host,
}

impl Failure {
    /// The label of the counter.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Gone => "gone",
            Self::Proxy => "proxy",
            Self::Tls => "tls",
            Self::Alpn => "alpn",
            Self::WebSocket => "websocket",
            Self::TooLarge => "request_too_large",
            Self::Path => "path",
            Self::Subprotocol => "subprotocol",
            Self::Host => "host",
        }
    }
}

/// Counters of all listeners of one kind, since they were opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerStats {
    /// Sockets accepted.
    pub accepted: u64,
    /// Clients that wait for a TLS handshake now.
    pub waiting: u64,
    /// Sockets passed to workers.
    pub handed_over: u64,
    /// Sockets closed before any handshake, by reason.
    pub refused: BTreeMap<Refusal, u64>,
    /// Failed handshakes, by reason.
    pub handshake_failures: BTreeMap<Failure, u64>,
    /// Resumed TLS sessions, which need no signature.
    pub resumed: u64,
    /// Errors of accept itself; usually there are no file descriptors left.
    pub accept_errors: u64,
}
