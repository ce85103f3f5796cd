//! Why a run has no result.

use std::io;

use rookery_broker::mqtt::codec::ReasonCode;

/// What ended a run.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The flags contradict each other, or a value is impossible.
    #[error("{0}")]
    Options(String),
    /// The credentials cannot be used.
    #[error("{file}: {problem}")]
    Credentials {
        /// The file.
        file: String,
        /// What is wrong.
        problem: String,
    },
    /// A server cannot be reached.
    #[error("cannot connect to {server}: {error}")]
    Connect {
        /// `host:port`.
        server: String,
        /// The system's error.
        error: io::Error,
    },
    /// The server refused a CONNECT or SUBSCRIBE.
    #[error("{server} refused {what}: {reason}")]
    Refused {
        /// `host:port`.
        server: String,
        /// What it refused.
        what: &'static str,
        /// The reason code.
        reason: ReasonCode,
    },
    /// The server closed a connection that was in use.
    #[error("{server} closed the connection of {client}{}", because(.reason))]
    Closed {
        /// `host:port`.
        server: String,
        /// The client ID.
        client: String,
        /// The reason code, if the server sent a DISCONNECT.
        reason: Option<ReasonCode>,
    },
    /// The server sent something that is not MQTT, or that does not belong there.
    #[error("{server} sent something unexpected: {what}")]
    Protocol {
        /// `host:port`.
        server: String,
        /// What it sent.
        what: String,
    },
    /// The server stopped acknowledging messages.
    #[error("the server has acknowledged no message for {0:?}")]
    Silent(std::time::Duration),
    /// No write succeeded.
    #[error("the administration API refused every write: {0}")]
    Api(String),
    /// A process does not exist.
    #[error("cannot read the CPU time and memory of process {pid}: {error}")]
    Process {
        /// Its ID.
        pid: u32,
        /// The system's error.
        error: io::Error,
    },
    /// The event loop failed.
    #[error("the event loop failed: {0}")]
    Io(#[from] io::Error),
}

fn because(reason: &Option<ReasonCode>) -> String {
    reason.map_or_else(String::new, |reason| format!(": {reason}"))
}
