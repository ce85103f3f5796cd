//! What callers can ask for. An action is parsed, so its values are valid. Whether the cluster's state allows it is
//! checked when it is carried out.

mod accounts;
mod clients;
mod hubs;
mod ingests;
mod names;
mod pushes;

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::ids::{AccountId, BrokerId, NamespaceId, RequestId, TokenId};
use rookery_cluster::limits::MAX_CREDENTIALS_PER_CALL;
use rookery_cluster::metadata::{LoginRules, Name, Preset, Role};

pub use self::accounts::AccountAction;
pub(super) use self::clients::client_id;
pub use self::clients::{ClientsAction, ClientsFilter, Traced, position_text};
pub use self::hubs::{HandlerFields, HubAction, HubRef};
pub use self::ingests::{DestinationFields, Hidden, IngestAction, IngestFields, KeyFields, output_names, outputs};
pub use self::names::NamesAction;
pub use self::pushes::{PushAction, TargetFields};
use super::ApiError;
use super::client_auth::{AuthChange, Wanted, wanted};
use super::hooks::HookChange;
use super::keys::Rotation;
use super::limits::Limits;
use super::time::from_rfc3339;
use crate::auth::{Clients, Lifetime, Order, start_of_hash};

/// Longest lifetime, seconds: 100 years, as for all durations.
const MAX_LIFETIME_S: i64 = 100 * 365 * 24 * 3600;
/// Lifetime of a join token if the caller does not choose one, seconds.
const JOIN_TOKEN_S: u64 = 3600;
/// Longest lifetime of a join token, seconds: one week.
const MAX_JOIN_TOKEN_S: u64 = 7 * 24 * 3600;
/// Most stored credentials in one answer.
pub(super) const MAX_STORED_PER_PAGE: usize = 1000;
/// Most nodes that one join token can admit.
const MAX_JOIN_USES: u32 = 1000;

/// Most records of the audit log in one answer: 1.5 MiB, if all their texts are as long as possible.
pub(super) const MAX_AUDIT_PART: usize = 1000;

/// What a caller asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named after the calls of the API, whose .proto file says what they mean")]
pub enum Action {
    CreateNamespace {
        name: Name,
        description: String,
        account: Option<AccountId>,
        preset: Preset,
    },
    ListNamespaces {
        account: Option<AccountId>,
    },
    ListAccounts,
    Account(AccountAction),
    DescribeNamespace {
        namespace: Target<NamespaceId>,
    },
    DeleteNamespace {
        namespace: Target<NamespaceId>,
    },
    CreateBroker {
        namespace: Target<NamespaceId>,
        name: Name,
        description: String,
        expiration: Option<Lifetime>,
        on_publish: Option<String>,
        preset: Preset,
        limits: Limits,
        auth: AuthChange,
        hook: HookChange,
    },
    UpdateBroker {
        broker: BrokerRef,
        description: Option<String>,
        expiration: Option<Lifetime>,
        on_publish: Option<String>,
        preset: Option<Preset>,
        limits: Limits,
        auth: AuthChange,
        name: Option<Name>,
        hook: HookChange,
    },
    ListBrokers {
        namespace: Target<NamespaceId>,
    },
    DescribeBroker {
        broker: BrokerRef,
    },
    DeleteBroker {
        broker: BrokerRef,
    },
    Issue {
        broker: BrokerRef,
        order: Order,
        wanted: Wanted,
    },
    Revoke {
        broker: BrokerRef,
        jtis: Vec<String>,
    },
    Unrevoke {
        broker: BrokerRef,
        jtis: Vec<String>,
    },
    ShowRevocations {
        broker: BrokerRef,
    },
    PublicKeys {
        broker: BrokerRef,
    },
    CreateToken {
        name: String,
        expiration: Option<Lifetime>,
        account: Option<AccountId>,
        role: Role,
        namespace: Option<Target<NamespaceId>>,
    },
    ListTokens,
    RevokeToken {
        token: Target<TokenId>,
    },
    Status,
    Members,
    CreateJoinToken {
        seconds: u64,
        uses: u32,
    },
    RemoveNode {
        node: String,
    },
    Backup(BackupAsked),
    RotateKeys {
        broker: BrokerRef,
        rotation: Rotation,
    },
    RemoveKey {
        broker: BrokerRef,
        kid: String,
    },
    ChangeSealingKey,
    Clients(ClientsAction),
    Names(NamesAction),
    IssuePasswords {
        broker: BrokerRef,
        order: Order,
    },
    ListStored {
        broker: BrokerRef,
        page: StoredPage,
    },
    DeleteStored {
        broker: BrokerRef,
        named: Vec<String>,
    },
    ReadAudit {
        after: u64,
        limit: usize,
    },
    SetLogin {
        broker: BrokerRef,
        rules: Option<LoginRules>,
    },
    DescribeLogin {
        broker: BrokerRef,
    },
    Push(PushAction, BrokerRef),
    ListIngests(BrokerRef),
    Ingest(IngestAction, BrokerRef, Name),
    Hub(HubAction, HubRef),
}

/// The part of a list of stored credentials that a caller asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredPage {
    /// Only credentials of this client.
    pub client: Option<String>,
    /// The `next` of the previous part. `None` for the first part.
    pub after: Option<u64>,
    /// How many credentials to return.
    pub most: usize,
}

/// The part of a backup that a caller asks for.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupAsked {
    /// The key that encrypts private keys in the backup.
    pub seal: [u8; 32],
    /// The `next` of the previous part; empty for the first part.
    pub after: Bytes,
}

impl fmt::Debug for BackupAsked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupAsked").field("after", &self.after).finish_non_exhaustive()
    }
}

impl Action {
    /// Whether it changes something.
    pub(super) fn writes(&self) -> bool {
        self.write_kind().is_some()
    }

    /// The kind of write, which is part of a request ID's identity. So these texts must never change. `None` for reads.
    pub(super) fn write_kind(&self) -> Option<&'static str> {
        Some(match self {
            Self::CreateNamespace { .. } => "create namespace",
            Self::DeleteNamespace { .. } => "delete namespace",
            Self::Account(action) => action.write_kind(),
            Self::CreateBroker { .. } => "create broker",
            Self::UpdateBroker { .. } => "update broker",
            Self::DeleteBroker { .. } => "delete broker",
            Self::Revoke { .. } => "revoke",
            Self::Unrevoke { .. } => "unrevoke",
            Self::CreateToken { .. } => "create token",
            Self::RevokeToken { .. } => "revoke token",
            Self::CreateJoinToken { .. } => "create join token",
            Self::RemoveNode { .. } => "remove node",
            Self::RotateKeys { .. } => "rotate keys",
            Self::RemoveKey { .. } => "remove key",
            // Repeating it changes nothing.
            Self::ChangeSealingKey => return None,
            Self::Names(action) => action.write_kind(),
            Self::IssuePasswords { .. } => "issue passwords",
            Self::DeleteStored { .. } => "delete credentials",
            Self::SetLogin { .. } => "set login",
            Self::Push(action, _) => return action.write_kind(),
            Self::Ingest(action, ..) => return action.write_kind(),
            Self::Hub(action, _) => return action.write_kind(),
            Self::ListAccounts
            | Self::ListIngests(_)
            | Self::ListNamespaces { .. }
            | Self::DescribeNamespace { .. }
            | Self::ListBrokers { .. }
            | Self::DescribeBroker { .. }
            | Self::Issue { .. }
            | Self::ShowRevocations { .. }
            | Self::PublicKeys { .. }
            | Self::ListTokens
            | Self::Status
            | Self::Members
            | Self::Backup(_)
            | Self::Clients(_)
            | Self::ListStored { .. }
            | Self::ReadAudit { .. }
            | Self::DescribeLogin { .. } => return None,
        })
    }
}

/// Something that the caller names by its ID or its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target<Id> {
    /// The text has 32 hexadecimal digits. It may still be a name.
    Id(Id, String),
    /// The text is a name.
    Name(String),
}

/// A broker and its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRef {
    /// Its namespace.
    pub namespace: Target<NamespaceId>,
    /// The broker.
    pub broker: Target<BrokerId>,
}

impl<Id: FromStr> Target<Id> {
    /// Parses the caller's text for `what`.
    ///
    /// # Errors
    /// The text is empty.
    pub fn parse(what: &str, text: &str) -> Result<Self, ApiError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(ApiError::invalid(format!("{what} is missing")));
        }
        let text = text.to_owned();
        Ok(text.parse().map_or(Self::Name(text.clone()), |id| Self::Id(id, text)))
    }
}

/// Parses a text that may be empty.
pub(super) fn optional<Id: FromStr>(what: &str, text: &str) -> Result<Option<Target<Id>>, ApiError> {
    if text.trim().is_empty() { Ok(None) } else { Target::parse(what, text).map(Some) }
}

impl<Id> Target<Id> {
    /// The text as the caller wrote it.
    pub fn text(&self) -> &str {
        match self {
            Self::Id(_, text) | Self::Name(text) => text,
        }
    }
}

impl BrokerRef {
    /// Parses the caller's text for both.
    ///
    /// # Errors
    /// One of them is empty.
    pub fn parse(namespace: &str, broker: &str) -> Result<Self, ApiError> {
        Ok(Self { namespace: Target::parse("namespace", namespace)?, broker: Target::parse("broker", broker)? })
    }
}

/// Parses the name of something new.
pub(super) fn new_name(text: &str) -> Result<Name, ApiError> {
    Name::parse(text.trim()).map_err(|bad| ApiError::invalid(bad.to_string()))
}

/// Parses a request ID; `None` if it is empty.
pub(super) fn request_id(text: &str) -> Result<Option<RequestId>, ApiError> {
    optional_id("request_id", text)
}

/// Parses the time at which something was last changed; `None` if it is empty.
pub(super) fn modified_on(text: &str) -> Result<Option<UnixMillis>, ApiError> {
    match from_rfc3339(text) {
        None if !text.is_empty() => Err(ApiError::invalid("unchanged_since must be the `modified_on` of an answer")),
        time => Ok(time),
    }
}

/// Parses an account ID; `None` if it is empty.
pub(super) fn account(text: &str) -> Result<Option<AccountId>, ApiError> {
    optional_id("account", text)
}

fn optional_id<Id: FromStr>(what: &str, text: &str) -> Result<Option<Id>, ApiError> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| ApiError::invalid(format!("{what} must have 32 hexadecimal digits")))
}

/// Parses a lifetime: seconds, or -1 for never.
pub(super) fn lifetime(seconds: Option<i64>) -> Result<Option<Lifetime>, ApiError> {
    duration("expiration", seconds)
}

/// The same for the field `what`.
pub(super) fn duration(what: &str, seconds: Option<i64>) -> Result<Option<Lifetime>, ApiError> {
    match seconds {
        None => Ok(None),
        Some(-1) => Ok(Some(Lifetime::Never)),
        Some(s @ 1..=MAX_LIFETIME_S) => Ok(Some(Lifetime::Seconds(s.unsigned_abs()))),
        Some(_) => Err(ApiError::invalid(format!(
            "{what} must be a number of seconds, above 0 and at most 100 years, or -1 for never"
        ))),
    }
}

/// The clients that credentials are issued for.
pub(super) fn clients(number: u32, client_ids: Vec<String>) -> Result<Clients, ApiError> {
    let number = number as usize;
    let named = client_ids.len();
    let count = if named > 0 { named } else { number.max(1) };
    if count > MAX_CREDENTIALS_PER_CALL {
        return Err(ApiError::invalid(format!("at most {MAX_CREDENTIALS_PER_CALL} credentials are issued per call")));
    }
    if named > 0 && number > 1 && number != named {
        return Err(ApiError::invalid(format!(
            "number is {number}, but there are {named} client IDs: leave number out"
        )));
    }
    Ok(if named > 0 { Clients::Named(client_ids) } else { Clients::Generate(count) })
}

/// The credentials to revoke, or whose revocation to withdraw.
pub(super) fn jtis(jtis: Vec<String>) -> Result<Vec<String>, ApiError> {
    if jtis.is_empty() || jtis.len() > MAX_CREDENTIALS_PER_CALL {
        return Err(ApiError::invalid(format!("name 1 to {MAX_CREDENTIALS_PER_CALL} credentials per call")));
    }
    if jtis.iter().any(|jti| jti.trim().is_empty()) {
        return Err(ApiError::invalid("a credential's ID is empty"));
    }
    Ok(jtis)
}

/// Issues credentials of a type: `PASSWORD`, or one of [`wanted`].
pub(super) fn issue(kind: &str, csr: &str, broker: BrokerRef, order: Order) -> Result<Action, ApiError> {
    if kind.trim().eq_ignore_ascii_case("PASSWORD") && csr.trim().is_empty() {
        return Ok(Action::IssuePasswords { broker, order });
    }
    Ok(Action::Issue { broker, order, wanted: wanted(kind, csr)? })
}

/// Lists stored credentials. `client` and `after` may be empty, and `most` may be 0.
pub(super) fn list_stored(broker: BrokerRef, client: &str, after: &str, most: u64) -> Result<Action, ApiError> {
    let after = match after {
        "" => None,
        id => Some(start_of_hash(id).ok_or_else(|| ApiError::invalid("after must be the `next` of an answer"))?),
    };
    let most = usize::try_from(most).unwrap_or(MAX_STORED_PER_PAGE).min(MAX_STORED_PER_PAGE);
    let most = if most == 0 { MAX_STORED_PER_PAGE } else { most };
    let client = Some(client.to_owned()).filter(|client| !client.is_empty());
    Ok(Action::ListStored { broker, page: StoredPage { client, after, most } })
}

/// A node by its name or number.
pub(super) fn remove_node(node: String) -> Result<Action, ApiError> {
    if node.is_empty() { Err(ApiError::invalid("node is missing")) } else { Ok(Action::RemoveNode { node }) }
}

/// Records of the audit log after the one with the number `after`; 0 is as many as possible.
pub(super) fn read_audit(after: u64, limit: u64) -> Action {
    let limit = usize::try_from(limit).ok().filter(|limit| (1..MAX_AUDIT_PART).contains(limit));
    Action::ReadAudit { after, limit: limit.unwrap_or(MAX_AUDIT_PART) }
}

/// The part of a backup.
pub(super) fn backup(seal: &[u8], after: Bytes) -> Result<Action, ApiError> {
    let seal = seal.try_into().map_err(|_| ApiError::invalid("seal must have 32 random bytes"))?;
    Ok(Action::Backup(BackupAsked { seal, after }))
}

/// How long a join token is valid, and how many nodes it admits.
pub(super) fn join_token(expiration: Option<i64>, uses: u32) -> Result<Action, ApiError> {
    let seconds = expiration.map_or(Some(JOIN_TOKEN_S), |s| u64::try_from(s).ok());
    let seconds = seconds.filter(|s| (1..=MAX_JOIN_TOKEN_S).contains(s));
    let seconds = seconds.ok_or_else(|| ApiError::invalid("a join token can be valid for 1 second to 7 days"))?;
    if uses > MAX_JOIN_USES {
        return Err(ApiError::invalid(format!("a join token admits at most {MAX_JOIN_USES} nodes")));
    }
    Ok(Action::CreateJoinToken { seconds, uses: uses.max(1) })
}
