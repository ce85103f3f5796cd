//! Why a request was not answered.

use std::error::Error;
use std::time::Duration;

/// Why a request was not answered. The text names only the scheme, host and port of the URL: its path and query may
/// contain a tenant's secrets. Nor does it say which address a name has: that could be a secret of the node's network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OutboundError {
    /// The URL cannot be parsed.
    #[error("the URL is not valid: {0}")]
    Url(String),
    /// Another scheme.
    #[error("the URL must begin with https:// or http://")]
    Scheme,
    /// The URL contains a user name or a password.
    #[error("the URL must not contain a user name or a password")]
    Credentials,
    /// The host has no address that the node may connect to.
    #[error("{host} has {kind}, and this node connects only to public ones and to those in its setting outbound.allow")]
    Address {
        /// The host in the URL.
        host: String,
        /// What kind of address it is.
        kind: &'static str,
    },
    /// A public host without TLS.
    #[error("{host} needs https://; http:// works only for the addresses in the node's setting outbound.allow")]
    Plain {
        /// The host in the URL.
        host: String,
    },
    /// The same for another protocol than HTTP.
    #[error("{host} needs TLS; without it, the node connects only to the addresses in its setting outbound.allow")]
    NoTls {
        /// The host in the URL.
        host: String,
    },
    /// A header cannot be sent.
    #[error("the header {0:?} is not valid, or the node sets it itself")]
    Header(String),
    /// The host's name was not resolved.
    #[error("{host} cannot be resolved: {error}")]
    Name {
        /// The host in the URL.
        host: String,
        /// The resolver's error.
        error: String,
    },
    /// The server did not answer, or not with HTTP.
    #[error("{at} did not respond: {error}")]
    Failed {
        /// Scheme, host and port.
        at: String,
        /// The first cause.
        error: String,
    },
    /// The answer was not complete in time.
    #[error("{at} did not respond within {} ms", within.as_millis())]
    TimedOut {
        /// Scheme, host and port.
        at: String,
        /// The request's time limit.
        within: Duration,
    },
    /// The answer is larger than the caller accepts.
    #[error("the response of {at} has more than {most} bytes")]
    TooLarge {
        /// Scheme, host and port.
        at: String,
        /// The request's limit.
        most: usize,
    },
    /// This node cannot check the certificates of servers.
    #[error("this node cannot use https://: {0}; install the system's CA certificates, or set outbound.ca")]
    NoAuthorities(String),
}

impl OutboundError {
    /// What `error` of the request to `at` means.
    pub(super) fn of(error: &reqwest::Error, at: &str) -> Self {
        let mut first: &dyn Error = error;
        while let Some(source) = first.source() {
            if let Some(own) = source.downcast_ref::<Self>() {
                return own.clone();
            }
            first = source;
        }
        // Only the outermost error's text contains the URL.
        let error = if error.source().is_some() { first.to_string() } else { "the request failed".to_owned() };
        Self::Failed { at: at.to_owned(), error }
    }
}
