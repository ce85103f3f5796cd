//! The answers to actions, the same for every protocol.

mod clients;
mod hubs;
mod ingests;
mod pushes;

use std::collections::BTreeMap;

use bytes::Bytes;
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::consensus::GroupStatus;
use rookery_cluster::distance::RoundTrip;
use rookery_cluster::ids::{AccountId, BrokerId, ClusterId, GroupId, IncarnationNumber, NamespaceId, NodeId, TokenId};
use rookery_cluster::metadata::{AuditEvent, Role};

pub use self::clients::{ClientView, ClientsView, ConnectView, StepView, TraceView};
pub use self::hubs::{HubReply, HubToken, HubView, RefusalView};
pub use self::ingests::{IngestKeyView, IngestReply};
pub use self::pushes::PushView;
use super::keys::KeyView;
use super::logins::LoginView;
use super::page::Listed;
use crate::auth::Credential;
use crate::outbound::without_secrets;

/// The answer to an action.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub enum Reply {
    Done,
    Account(AccountView),
    Accounts(Listed<AccountView>),
    Namespace(NamespaceView),
    Namespaces(Listed<NamespaceView>),
    Broker(BrokerView),
    Brokers(Listed<BrokerView>),
    Issued(Vec<Credential>),
    Revocations(Listed<RevocationView>),
    /// Of the named credentials: those that were taken for client IDs, and those that were taken for credentials of an
    /// earlier release.
    Revoked {
        clients: Vec<String>,
        older: Vec<String>,
    },
    /// Of the named credentials: those that were not revoked.
    Unrevoked(Vec<String>),
    Keys(Vec<KeyView>),
    /// The new API token and its secret.
    NewToken(TokenView, String),
    /// The API tokens. If the last one that can administer the cluster expires soon, also a warning that says what to
    /// do.
    Tokens(Listed<TokenView>, Option<String>),
    /// The same warning, if there is one.
    TokenRevoked(Option<String>),
    Status(StatusView),
    Members(Vec<MemberView>),
    /// The join token (a secret), when it expires, and the hash of the cluster's authority, with which a joining node
    /// checks the cluster.
    JoinToken {
        token: String,
        expires: UnixMillis,
        ca_hash: String,
    },
    Backup(BackupPart),
    /// The ID of the current sealing key, and the number of stored secrets that were encrypted again with it.
    SealingKey {
        id: String,
        changed: usize,
    },
    Clients(ClientsView),
    Trace(TraceView),
    Client(Box<ClientView>),
    /// What was ended: a connection, a session, or both.
    Kicked {
        disconnected: bool,
        session_ended: bool,
    },
    Stored(StoredList),
    /// Of the named credentials: those that the cluster does not store.
    StoredDeleted(Vec<String>),
    Audit(AuditPage),
    /// Where the clients of a broker can log in besides the cluster.
    Login(LoginView),
    Push(Box<PushView>),
    Pushes(Listed<PushView>),
    Ingest(IngestReply),
    Hub(HubReply),
}

/// A part of the list of stored credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredList {
    /// The credentials, in no particular order.
    pub credentials: Vec<StoredView>,
    /// Where the next part begins; empty after the last one.
    pub next: String,
    /// How many the broker has.
    pub total: usize,
}

/// A stored credential.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct StoredView {
    pub client_id: String,
    pub jti: String,
    /// `PASSWORD`.
    pub kind: &'static str,
    pub expires: Option<UnixMillis>,
    pub revoked: bool,
}

impl Reply {
    /// If it is a page of a list: how many rows the whole list has.
    pub(super) fn total(&self) -> Option<usize> {
        match self {
            Self::Accounts(Listed { total, .. })
            | Self::Namespaces(Listed { total, .. })
            | Self::Brokers(Listed { total, .. })
            | Self::Revocations(Listed { total, .. })
            | Self::Tokens(Listed { total, .. }, _)
            | Self::Pushes(Listed { total, .. })
            | Self::Ingest(IngestReply::All(Listed { total, .. }) | IngestReply::Keys(Listed { total, .. }))
            | Self::Hub(HubReply::All(Listed { total, .. })) => Some(*total),
            _ => None,
        }
    }

    /// The reply for somebody who may see no secrets. Nobody with such a role gets replies that are secrets themselves.
    pub(super) fn for_viewers(mut self) -> Self {
        let hide = |broker: &mut BrokerView| broker.on_publish = broker.on_publish.as_deref().map(without_secrets);
        let hide_url = |view: &mut PushView| view.push.target.url = without_secrets(&view.push.target.url);
        match &mut self {
            Self::Broker(broker) => hide(broker),
            Self::Brokers(brokers) => brokers.rows.iter_mut().for_each(hide),
            Self::Login(login) => login.hide(),
            Self::Push(view) => hide_url(view),
            Self::Pushes(views) => views.rows.iter_mut().for_each(hide_url),
            Self::Hub(reply) => reply.hide(),
            Self::Ingest(reply) => reply.hide(),
            _ => {}
        }
        self
    }
}

/// A part of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPart {
    /// The cluster that the backup is made of.
    pub cluster: ClusterId,
    /// How many session shards it has.
    pub shards: u32,
    /// The entries for the file, see `rookery_cluster::backup`.
    pub items: Vec<Bytes>,
    /// Where the next part begins; empty after the last one.
    pub next: Bytes,
    /// The names of nodes that are down.
    pub absent: Vec<String>,
}

/// An account.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct AccountView {
    pub id: AccountId,
    pub name: String,
    pub max_namespaces: u32,
    pub created_on: UnixMillis,
    pub modified_on: UnixMillis,
}

/// A namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct NamespaceView {
    pub id: NamespaceId,
    /// The account that has it.
    pub account: AccountId,
    pub name: String,
    pub description: String,
    pub created_on: UnixMillis,
    pub modified_on: UnixMillis,
    /// Names that it had before, and that still work.
    pub former_names: Vec<String>,
}

/// A broker.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct BrokerView {
    pub id: BrokerId,
    pub name: String,
    pub namespace: String,
    pub description: String,
    pub created_on: UnixMillis,
    pub modified_on: UnixMillis,
    /// Lifetime of new credentials, seconds.
    pub expiration: Option<u64>,
    /// Where clients connect.
    pub endpoint: String,
    /// The URL of the hook for published messages.
    pub on_publish: Option<String>,
    /// The name of the preset.
    pub preset: &'static str,
    /// The limits as texts, by name.
    pub limits: BTreeMap<&'static str, String>,
    /// What clients must show: `TOKEN`, `MTLS`, `MTLS_AND_TOKEN`.
    pub auth_type: &'static str,
    /// The part of a certificate that is the client ID: `CN`, `SAN_DNS`, `SAN_URI`, `SAN_EMAIL`.
    pub client_id_from: &'static str,
    /// The authority of clients' certificates, PEM, if there is one.
    pub client_ca: Option<String>,
    /// The signing keys, the oldest first.
    pub keys: Vec<KeyView>,
    /// Names that it had before, and that still work.
    pub former_names: Vec<String>,
    /// The filters of the topics whose messages go to the hook; empty: all.
    pub on_publish_topics: Vec<String>,
    /// What happens to messages when the hook fails: `drop` or `deliver`.
    pub on_publish_failure: &'static str,
}

/// A revoked credential.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct RevocationView {
    pub jti: String,
    /// Set if all credentials of this client are revoked.
    pub client_id: Option<String>,
    pub revoked_on: UnixMillis,
}

/// An API token.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct TokenView {
    pub id: TokenId,
    pub name: String,
    pub created_on: UnixMillis,
    pub expires: Option<UnixMillis>,
    /// The account that it covers; `None`: the whole cluster.
    pub account: Option<AccountId>,
    /// What it may do there.
    pub role: Role,
    /// The name of the only namespace that it covers.
    pub namespace: Option<String>,
    /// When it was last used, to about ten minutes.
    pub last_used: Option<UnixMillis>,
}

/// Some records of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditPage {
    /// Oldest first.
    pub records: Vec<AuditView>,
    /// Where the next ones begin: after this number.
    pub next: u64,
    /// How many records up to `next`, of all accounts, the cluster has dropped.
    pub dropped: u64,
}

/// A record of the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct AuditView {
    pub number: u64,
    pub at: UnixMillis,
    pub deed: AuditEvent,
    /// `done` or `refused`.
    pub outcome: &'static str,
    /// Why it was refused.
    pub reason: String,
    /// The ID of what was created.
    pub created: Option<String>,
}

/// The cluster as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct StatusView {
    pub node: NodeId,
    pub version: &'static str,
    /// Whether this node can serve clients; if not, why.
    pub ready: Result<(), String>,
    /// Whether all replicas are where they must be; if not, what is missing.
    pub settled: Result<(), String>,
    pub leases: Vec<LeaseView>,
    pub groups: Vec<GroupView>,
    /// Round trips, each with the node that measured it.
    pub round_trips: Vec<(NodeId, RoundTrip)>,
    pub warnings: Vec<String>,
    /// What is wrong now; empty if all is well.
    pub problems: Vec<String>,
    /// The further losses after which the cluster still serves all clients.
    pub bears: String,
}

/// The last state of a node's lease that the cluster committed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct LeaseView {
    pub node: NodeId,
    pub name: String,
    pub incarnation: IncarnationNumber,
    /// `live`, `expired`, `never`.
    pub state: &'static str,
    /// When the node registered its present incarnation; 0 if it never did.
    pub since: UnixMillis,
}

/// A Raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct GroupView {
    pub id: GroupId,
    pub status: GroupStatus,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after what they hold")]
pub struct MemberView {
    pub id: NodeId,
    pub name: String,
    pub incarnation: IncarnationNumber,
    pub address: String,
    /// `alive`, `suspect`, `down`, `unknown`.
    pub state: &'static str,
    /// `leader`, `voter`, `learner`, `none`.
    pub role: &'static str,
    pub region: String,
    pub zone: String,
    pub version: String,
    pub leased: bool,
    /// Whether the node is being removed.
    pub leaving: bool,
}
