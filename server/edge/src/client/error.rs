//! Why a client cannot connect, or why a request failed.

use std::io;
use std::time::Duration;

use rookery_broker::mqtt::codec::{DecodeError, EncodeError, PacketType, ReasonCode};

/// What went wrong. The connection has ended, except after [`ClientError::Failed`] and [`ClientError::Encode`].
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The URL is invalid.
    #[error("{url:?} is not a server's URL: {problem}")]
    Url {
        /// What was given.
        url: String,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// There is no TCP connection.
    #[error("cannot connect to {to}: {error}")]
    Connect {
        /// `host:port`.
        to: String,
        /// The system's error.
        error: io::Error,
    },
    /// The TLS handshake failed.
    #[error("the TLS handshake with {name} failed: {error}")]
    Tls {
        /// The server name.
        name: String,
        /// The cause.
        error: io::Error,
    },
    /// The certificate authorities cannot be used.
    #[error("cannot trust {what}: {problem}")]
    Trust {
        /// The file.
        what: String,
        /// The cause.
        problem: String,
    },
    /// The client's own certificate cannot be used.
    #[error("the client certificate cannot be used: {0}")]
    Identity(&'static str),
    /// The WebSocket handshake failed.
    #[error("the WebSocket handshake failed: {0}")]
    WebSocket(String),
    /// The CONNACK has a failure code.
    #[error("the server refused the connection: {reason}{}", detail(.text))]
    Refused {
        /// The reason code; a return code of 3.1.1 is converted.
        reason: ReasonCode,
        /// The Reason String.
        text: Option<String>,
    },
    /// The server sent DISCONNECT.
    #[error("the server disconnected: {reason}{}{}", detail(.text), .elsewhere.as_ref().map(|at| format!("; it refers to {at}")).unwrap_or_default())]
    Disconnected {
        /// The reason code.
        reason: ReasonCode,
        /// The Reason String.
        text: Option<String>,
        /// The Server Reference.
        elsewhere: Option<String>,
    },
    /// The server closed the connection without a reason.
    #[error("the server closed the connection")]
    Closed,
    /// The connection broke.
    #[error("the connection broke: {0}")]
    Lost(io::Error),
    /// The server refused a publish or a filter. The connection continues.
    #[error("{what} failed: {reason}")]
    Failed {
        /// What was refused.
        what: &'static str,
        /// The reason code.
        reason: ReasonCode,
    },
    /// An answer did not come in time.
    #[error("no {what} within {after:?}")]
    Timeout {
        /// The missing answer.
        what: &'static str,
        /// How long the client waited.
        after: Duration,
    },
    /// The server does not speak MQTT.
    #[error("this port speaks {speaks}")]
    Foreign {
        /// What it speaks, and which URL to use instead.
        speaks: &'static str,
    },
    /// The server sent an invalid packet.
    #[error("the server sent an invalid packet: {0}")]
    Decode(DecodeError),
    /// The client cannot encode a packet.
    #[error("this cannot be sent: {0}")]
    Encode(EncodeError),
    /// The server sent a packet that does not belong here.
    #[error("the server sent an unexpected {packet:?}")]
    Unexpected {
        /// Its type.
        packet: PacketType,
    },
}

impl ClientError {
    /// Converts an error of the stream. If the server closes in the middle of a packet, that counts as an ordinary
    /// close.
    pub(super) fn lost(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => Self::Closed,
            _ => Self::Lost(error),
        }
    }
}

fn detail(text: &Option<String>) -> String {
    text.as_ref().map_or_else(String::new, |text| format!(" ({text})"))
}
