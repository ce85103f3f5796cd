//! What the core needs to know from outside: clocks, metadata, and authenticated clients.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use rookery_cluster::clock::{Moment, UnixMillis};
use rookery_cluster::ids::{BrokerId, ClientId, IngestId, LogIndex, NodeId};
use rookery_cluster::retained::RetainedFull;
use rookery_cluster::topics::Acl;

use super::stats::DropReason;
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::{Ending, Settings};

/// How a client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transport {
    /// MQTT over TCP.
    Tcp,
    /// MQTT over TLS.
    Tls,
    /// MQTT over WebSocket.
    Ws,
    /// MQTT over WebSocket over TLS.
    Wss,
    /// HTTP: the node itself speaks MQTT for the client.
    Http,
}

impl Transport {
    /// Its name for administrators and in events.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tcp => "mqtt",
            Self::Tls => "mqtts",
            Self::Ws => "ws",
            Self::Wss => "wss",
            Self::Http => "http",
        }
    }
}

/// What a step of the core sees of the node. It does not change during the step.
pub trait View {
    /// Until when this node may serve (R1).
    fn serving_until(&self) -> Moment;
    /// The wall clock.
    fn wall(&self) -> UnixMillis;
    /// The addresses of other nodes for `transport`, separated by spaces, as Server Reference has them (MQTT 5 §4.11). `None`
    /// if there are no others.
    fn elsewhere(&self, transport: Transport) -> Option<String>;
    /// Checks that an admitted client may stay: that its broker, its token and the token's signing key are still valid.
    fn admits(&self, admitted: &Admitted) -> Result<(), ReasonCode>;
    /// The settings of a broker; `None` if it does not exist.
    fn settings(&self, broker: BrokerId) -> Option<Arc<Settings>>;
    /// The name by which operators know a node; its number if it has none.
    fn node_name(&self, node: NodeId) -> String {
        node.to_string()
    }
}

/// The credentials of a CONNECT, to be checked.
#[derive(Clone, PartialEq, Eq)]
pub struct AuthRequest {
    /// TLS server name or Host header, where there was one.
    pub server_name: Option<Arc<str>>,
    /// Client ID as sent, maybe empty.
    pub client_id: String,
    /// User name as sent.
    pub user_name: Option<String>,
    /// Password as sent: the token.
    pub password: Option<Bytes>,
    /// The certificates that the client showed in the TLS handshake (DER), its own one first.
    pub certificates: Option<Arc<[Bytes]>>,
    /// The client's address, for the log.
    pub from: SocketAddr,
}

impl std::fmt::Debug for AuthRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthRequest")
            .field("client_id", &self.client_id)
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}

/// A client whose credentials were checked.
#[derive(Clone, Debug)]
pub struct Admitted {
    /// The broker.
    pub broker: BrokerId,
    /// The client, from the token.
    pub client: ClientId,
    /// The token's identifier.
    pub jti: Arc<str>,
    /// The key that signed it.
    pub kid: Arc<str>,
    /// When the first of the client's credentials ends.
    pub expires: Option<UnixMillis>,
    /// The topics that the token allows.
    pub acl: Arc<Acl>,
    /// The broker's limits.
    pub settings: Arc<Settings>,
    /// The client's certificate, if the broker wants one.
    pub certificate: Option<Arc<Certificate>>,
    /// The ingest whose key the client has shown. Its log gets the client's messages.
    pub ingest: Option<IngestId>,
}

/// What must stay true about the certificate of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The ID by which it can be revoked.
    pub id: Arc<str>,
    /// The version of the broker's authority with which it was checked.
    pub checked: LogIndex,
    /// When it ends; `None`: never.
    pub expires: Option<UnixMillis>,
}

/// Why a retained message is not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unkept {
    /// The broker has reached a limit of retained messages.
    LimitReached,
    /// The clock of a node of version 0.0.1 is behind. That node would refuse the message's time.
    ClockAhead,
}

impl From<RetainedFull> for Unkept {
    fn from(_: RetainedFull) -> Self {
        Self::LimitReached
    }
}

impl Unkept {
    /// The counter for the message, and the answer to the publisher.
    pub(super) fn outcome(self) -> (DropReason, Ending) {
        let (counter, reason, what) = match self {
            Self::LimitReached => {
                let what = "the broker has reached its limit of retained messages";
                (DropReason::RetainedFull, ReasonCode::QUOTA_EXCEEDED, what)
            }
            Self::ClockAhead => {
                let what = "the clock of a node with an earlier version is too far behind";
                (DropReason::ClockAhead, ReasonCode::IMPLEMENTATION_SPECIFIC, what)
            }
        };
        (counter, Ending::with(reason, what))
    }
}
