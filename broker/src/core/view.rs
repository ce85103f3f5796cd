//! What the core needs to know from outside: clocks, metadata, and authenticated clients.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use rookery_base::clock::{Moment, UnixMillis};
use rookery_base::ids::{BrokerId, ClientId, Epoch, IngestId, LogIndex, NodeId, TokenId};
use rookery_base::topics::Acl;
use rookery_shard::worker_api::Ownership;
use rookery_storage::retained::RetainedFull;
use serde::{Deserialize, Serialize};

use super::gates::Targets;
use super::stats::DropReason;
use crate::mqtt::codec::ReasonCode;
use crate::mqtt::session::hub::Forwarded;
use crate::mqtt::session::{Ending, Settings};

/// How a client is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Transport {
    /// MQTT over TCP.
    Tcp,
    /// MQTT over TLS.
    Tls,
    /// WebSocket.
    Ws,
    /// WebSocket over TLS.
    Wss,
    /// HTTP requests: those of a program, or those of a push subscription.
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
    /// Whether this node may serve (R1).
    fn has_lease(&self, now: Moment) -> bool;
    /// The wall clock.
    fn wall(&self) -> UnixMillis;
    /// The addresses of other nodes for `transport`, separated by spaces, as Server Reference has them (MQTT 5 §4.11). `None`
    /// if there are no others.
    fn elsewhere(&self, transport: Transport) -> Option<String>;
    /// Checks that an admitted client may stay. Its broker must exist, and its principal must still be valid.
    fn admits(&self, admitted: &Admitted) -> Result<(), Ending>;
    /// The settings of a broker; `None` if it does not exist.
    fn settings(&self, broker: BrokerId) -> Option<Arc<Settings>>;
    /// Whether the cluster withholds the reason codes of transient conditions from clients that may give up after them.
    fn closes_on_transient(&self) -> bool {
        false
    }

    /// What admission control aims at.
    fn targets(&self) -> Targets {
        Targets::default()
    }
    /// The last epoch that this node knows of the client's shard.
    fn known_epoch(&self, _broker: BrokerId, _client: &str) -> Epoch {
        Epoch(0)
    }

    /// Whether the broker belongs to the cell of this worker, and no move has paused it.
    fn serves_broker(&self, _broker: BrokerId) -> bool {
        true
    }
    /// Whether this worker belongs to a home, and its node has no lease of the cluster.
    fn is_cut_off(&self, _now: Moment) -> bool {
        false
    }
    /// Whether the broker may be served nevertheless.
    fn serves_cut_off(&self, _broker: BrokerId) -> bool {
        false
    }
    /// Whether `node` is in another region than this node.
    fn is_in_other_region(&self, _node: NodeId) -> bool {
        false
    }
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
    /// Whether that is the name of the listener's default broker instead.
    pub is_default: bool,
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
    /// Shared with the connection, if the check may have to wait for a login server or a slow hash.
    pub presence: Option<Arc<()>>,
    /// The name in a certificate that a proxy has verified.
    pub proxy_certified: Option<Arc<str>>,
    /// Whether the credentials are those of an HTTP request instead.
    pub is_http: bool,
}

impl AuthRequest {
    /// Whether the client is known to have hung up.
    pub fn is_abandoned(&self) -> bool {
        self.presence.as_ref().is_some_and(|shared| Arc::strong_count(shared) == 1)
    }
}

impl std::fmt::Debug for AuthRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AuthRequest")
            .field("client_id", &self.client_id)
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}

/// What is known of a client that is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applicant {
    /// Its address.
    pub from: SocketAddr,
    /// The host name that it has used.
    pub server_name: Option<Arc<str>>,
    /// The broker of its credential.
    pub broker: Option<BrokerId>,
    /// Its client ID, or nothing.
    pub client: String,
}

/// A client whose credentials were checked.
#[derive(Clone, Debug)]
pub struct Admitted {
    /// The broker.
    pub broker: BrokerId,
    /// The client ID of its connection.
    pub client: ClientId,
    /// The name in its credential, if the client has chosen its ID or the connection serves an HTTP request.
    pub subject: Option<ClientId>,
    /// What it was admitted with.
    pub principal: Principal,
    /// The ID by which its credential can be revoked; empty if it has none.
    pub jti: Arc<str>,
    /// When the first of the client's credentials ends.
    pub expires: Option<UnixMillis>,
    /// The topics that the token allows.
    pub acl: Arc<Acl>,
    /// The broker's limits.
    pub settings: Arc<Settings>,
    /// The client's certificate, if the broker wants one.
    pub certificate: Option<Arc<Certificate>>,
    /// Whose sessions it may take over.
    pub ownership: Ownership,
}

/// An admitted client on its way to the cell that serves its broker, or will serve it after a pause.
#[derive(Clone, Debug)]
pub struct Passed {
    /// Who it is.
    pub admitted: Admitted,
    /// Its address.
    pub from: SocketAddr,
    /// How it is connected.
    pub transport: Transport,
    /// Whether it is a client inside a node.
    pub is_local: bool,
    /// The bytes read from the client so far. The password is removed from the CONNECT.
    pub read: Bytes,
}

impl Admitted {
    /// A client that may use all topics, and has no credential that expires or can be revoked by its ID.
    pub fn new(broker: BrokerId, client: ClientId, principal: Principal, settings: Arc<Settings>) -> Self {
        let (jti, acl) = (Arc::default(), Acl::all().into_shared());
        Self {
            broker,
            client,
            subject: None,
            principal,
            jti,
            expires: None,
            acl,
            settings,
            certificate: None,
            ownership: Ownership::default(),
        }
    }

    /// Takes the broker's new settings, and keeps its exemptions.
    pub fn reconfigure(&mut self, settings: &Arc<Settings>) {
        let own = &self.settings;
        self.settings = if own.exempt { Arc::new(settings.with_exemptions(own)) } else { settings.clone() };
    }

    /// The name that it has authenticated with. `None` if it is anonymous, or if its credential names the client ID.
    pub fn user(&self) -> Option<&ClientId> {
        self.subject.as_ref().filter(|name| !name.is_empty() && self.ownership.owner.is_some())
    }

    /// Whether it has shown no credential. Then it may not even report the state of a bridge without the right.
    pub fn is_anonymous(&self) -> bool {
        matches!(self.principal, Principal::Anonymous(_))
    }

    /// Which of its user properties subscribers get. A link needs them to find loops, whatever the broker's limit says.
    #[inline]
    pub fn forwarded(&self, is_link: bool) -> Forwarded {
        if !(self.settings.forward_user_properties || is_link) {
            Forwarded::Nothing
        } else if self.settings.is_hub && !matches!(self.principal, Principal::Hub(_)) {
            Forwarded::Unreserved
        } else {
            Forwarded::All
        }
    }

    /// The ingest whose log gets the client's messages.
    pub fn ingest(&self) -> Option<IngestId> {
        if let Principal::Ingest(ingest) = self.principal { Some(ingest) } else { None }
    }
}

/// What a client was admitted with. Its connection ends when that is gone (P2). It is sent to the nodes of a home, so new
/// variants come last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Principal {
    /// A token that the broker's key with this ID has signed.
    Token(Arc<str>),
    /// A password whose hash the cluster stores.
    Password,
    /// Only a certificate.
    Certificate,
    /// A token of another issuer, or the answer of a login server.
    Login {
        /// The version of the broker's login rules.
        rules: LogIndex,
        /// The fingerprint of the issuer's key; `None` for a login server.
        key: Option<u64>,
    },
    /// An API token, which an HTTP request has shown.
    ApiToken(TokenId),
    /// A token that the hub's access key with this ID has signed; `None`: the client is anonymous.
    Hub(Option<u64>),
    /// A push subscription. It has no credential.
    Push,
    /// A link. It has no credential.
    Link,
    /// A key of this ingest.
    Ingest(IngestId),
    /// Unused. It keeps the numbers of the later variants.
    Absent,
    /// A user's password. The number is the version of the user and of the rules for it.
    User(u64),
    /// No credential. The number is the version of the rules for anonymous clients.
    Anonymous(u64),
}

/// What must stay true about the certificate of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The ID by which it can be revoked.
    pub id: Arc<str>,
    /// The version of the broker's authority with which it was checked.
    pub checked: LogIndex,
    /// When it ends; `None`: never.
    pub expires: Option<UnixMillis>,
    /// The client's name in it.
    pub name: ClientId,
    /// For it and each authority above it: what a revocation list has for it, and its ID with the issuer's name. Empty if a
    /// proxy has verified it.
    pub chain: Vec<(u128, Box<str>)>,
    /// The versions of the broker's rules for certificates and, if it stands for a user, of the rules for users and of that user.
    pub rules: [u64; 3],
}

pub(super) const DISK_FULL: Ending =
    Ending::with(ReasonCode::QUOTA_EXCEEDED, "a disk that must store this message is nearly full");

const RETAINED_FULL: Ending =
    Ending::with(ReasonCode::QUOTA_EXCEEDED, "the broker has reached its limit of retained messages");
const NO_RETAINED_MEMORY: Ending = Ending::with(
    ReasonCode::QUOTA_EXCEEDED,
    "the namespace's retained messages have used up their share of this node's limits.retained_mib",
);
const NO_RETAINED_DISK: Ending = Ending::with(
    ReasonCode::QUOTA_EXCEEDED,
    "the namespace's retained messages have used up their share of this node's disk",
);
const NO_DISK_FOR_ANONYMOUS: Ending = Ending::with(
    ReasonCode::QUOTA_EXCEEDED,
    "a disk has too little room for more retained messages of anonymous clients",
);

/// Whether this refusal lasts until retained messages are deleted, or a limit is raised.
pub(super) fn is_retained_full(why: Ending) -> bool {
    [RETAINED_FULL, NO_RETAINED_MEMORY, NO_RETAINED_DISK, NO_DISK_FOR_ANONYMOUS].contains(&why)
}

/// Why a retained message is not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unkept {
    /// A limit of retained messages is reached.
    LimitReached(RetainedFull),
    /// A disk has no room for the broker's messages.
    DiskFull,
}

impl From<RetainedFull> for Unkept {
    fn from(limit: RetainedFull) -> Self {
        Self::LimitReached(limit)
    }
}

impl Unkept {
    /// The counter for the message, and the answer to the publisher.
    pub(super) fn outcome(self) -> (DropReason, Ending) {
        match self {
            Self::LimitReached(RetainedFull::Limit) => (DropReason::RetainedFull, RETAINED_FULL),
            Self::LimitReached(RetainedFull::Memory) => (DropReason::RetainedFull, NO_RETAINED_MEMORY),
            Self::LimitReached(RetainedFull::Disk) => (DropReason::RetainedFull, NO_RETAINED_DISK),
            Self::LimitReached(RetainedFull::DiskForAnonymous) => (DropReason::RetainedFull, NO_DISK_FOR_ANONYMOUS),
            Self::DiskFull => (DropReason::DiskFull, DISK_FULL),
        }
    }
}
