//! Why a connection does not reach a worker, in words for the operator.

use rustls::{AlertDescription as Alert, Error, InvalidMessage, PeerIncompatible};

use super::{Failure, Refusal};
use crate::refusals::Kind;

/// Why a connection does not reach a worker.
pub(super) enum Lost {
    Refused(Refusal),
    Failed(Failure),
    Tls(Error),
}

impl From<Refusal> for Lost {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Failure> for Lost {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl Lost {
    /// `None` if the client has only hung up, as health checks do.
    pub fn explained(&self) -> Option<(Kind, String)> {
        let (kind, why) = match self {
            Self::Failed(Failure::Gone) => return None,
            Self::Tls(error) => return Some(of_tls(error)),
            Self::Refused(Refusal::Connections) => (Kind::CONNECTIONS, "the node has reached limits.connections"),
            Self::Refused(Refusal::Memory) => (
                Kind::CONNECTIONS,
                "the node has no memory for more connections: add memory, or set limits.connections",
            ),
            Self::Refused(Refusal::Address) => {
                (Kind::CONNECTIONS, "the address has reached limits.connections_per_address")
            }
            Self::Refused(Refusal::Handshakes) => (Kind::CONNECTIONS, "too many handshakes at once from this address"),
            Self::Refused(Refusal::HandshakeQueue) => (Kind::UNAVAILABLE, "too many clients wait for a TLS handshake"),
            Self::Refused(Refusal::ProxySource) => (Kind::PROXY, "the address is not in listeners.proxy_from"),
            Self::Failed(Failure::Timeout) => (Kind::TOO_SLOW, "the handshakes timed out"),
            Self::Failed(Failure::Proxy) => (Kind::PROXY, "the connection does not begin with a valid PROXY header"),
            Self::Failed(Failure::Tls) => (Kind::TLS, "the listener has no certificate"),
            Self::Failed(Failure::Alpn) => (Kind::TLS, "the client's ALPN list lacks mqtt, or http/1.1 for WebSocket"),
            Self::Failed(Failure::WebSocket) => (Kind::WEBSOCKET, "the client sent no request for a WebSocket"),
            Self::Failed(Failure::TooLarge) => (Kind::WEBSOCKET, "the headers of the request are too large"),
            Self::Failed(Failure::Path) => (Kind::WEBSOCKET, "the path of the request is neither / nor /mqtt"),
            Self::Failed(Failure::Subprotocol) => (Kind::WEBSOCKET, "the client does not offer the subprotocol mqtt"),
            Self::Failed(Failure::Host) => (Kind::WEBSOCKET, "the Host header is invalid, or not the TLS server name"),
        };
        Some((kind, why.to_owned()))
    }
}

fn of_tls(error: &Error) -> (Kind, String) {
    let (kind, why) = match error {
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon
            | PeerIncompatible::NoKxGroupsInCommon
            | PeerIncompatible::NoSignatureSchemesInCommon,
        ) => (Kind::TLS_OUTDATED, "the client offers no TLS cipher suite that works with the node's certificate"),
        Error::PeerIncompatible(_) => (Kind::TLS_OUTDATED, "the client's TLS is older than 1.2, or lacks an extension"),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => (Kind::TLS, "the client does not speak TLS"),
        Error::AlertReceived(
            Alert::UnknownCA | Alert::BadCertificate | Alert::CertificateUnknown | Alert::CertificateExpired,
        ) => (Kind::TLS, "the client does not trust the node's TLS certificate"),
        Error::InvalidCertificate(_) => (Kind::CERTIFICATE, "the client's TLS certificate cannot be used"),
        // This is how rustls says that the node has no certificate for the name.
        Error::General(text) if text.contains("no server certificate") => {
            (Kind::NO_BROKER, "no broker has the TLS server name (SNI)")
        }
        _ => (Kind::TLS, "the TLS handshake failed"),
    };
    (kind, format!("{why} ({error})"))
}
