//! Identifiers. Each kind has a type of its own, so that no interface takes a bare integer.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

macro_rules! int_id {
    ($(#[$doc:meta])* $name:ident($int:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub struct $name(pub $int);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

macro_rules! hex_id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        // Aligned to 16 bytes, it would pad the keys of every session and filter.
        #[repr(C, packed(8))]
        pub struct $name(pub u128);
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:032x}", { self.0 })
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({:032x})", stringify!($name), { self.0 })
            }
        }
        impl FromStr for $name {
            type Err = BadId;
            fn from_str(text: &str) -> Result<Self, BadId> {
                if text.len() != 32 {
                    return Err(BadId);
                }
                u128::from_str_radix(text, 16).map(Self).map_err(|_| BadId)
            }
        }
    };
}

/// A text that is not 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an id is 32 hexadecimal digits")]
pub struct BadId;

int_id! {
    /// A node of the cluster, from 1; never reused.
    NodeId(u64)
}
int_id! {
    /// One run of a node's process. A starting node registers a larger number (R3).
    IncarnationNumber(u64)
}
int_id! {
    /// An ingest; random. One that is deleted and created again has another ID.
    IngestId(u64)
}
int_id! {
    /// A Raft group: 0 is the metadata group, 1 and up are session shards. Home 1 has the groups from 10,000, and so on.
    GroupId(u32)
}
int_id! {
    /// Nodes that serve some brokers together, with their own leases and shards: 0 is the whole cluster, 1 and up are homes.
    CellId(u32)
}
int_id! {
    /// One of `limits::SLOTS` hash slots of a placement (R6).
    Slot(u16)
}
int_id! {
    /// How often the claim on a client ID changed hands. Messages with an older epoch are dropped.
    Epoch(u64)
}
int_id! {
    /// A session that outlives its connections: the epoch under which it was created, unique in its shard.
    SessionId(u64)
}
int_id! {
    /// A queue of a shard. Later queues have higher numbers, and no number is used again.
    QueueId(u64)
}
impl From<SessionId> for QueueId {
    /// The session's queue.
    fn from(session: SessionId) -> Self {
        Self(session.0)
    }
}
int_id! {
    /// Place in what one incarnation of a node proposes to one shard, from 1 (R13).
    Sequence(u64)
}
int_id! {
    /// One connection of a node's incarnation, across all its workers (R5).
    Nonce(u64)
}
int_id! {
    /// An event loop of this node, from 0.
    WorkerId(u16)
}
int_id! {
    /// A position in a Raft group's log.
    LogIndex(u64)
}
hex_id! {
    /// A whole cluster; made when it is initialised.
    ClusterId
}
hex_id! {
    /// A tenant account.
    AccountId
}
hex_id! {
    /// A namespace: a collection of brokers.
    NamespaceId
}
hex_id! {
    /// A broker: a tenant with its own hostname, keys, credentials and limits.
    BrokerId
}
hex_id! {
    /// Made by whoever first sends a write; a retry carries the same one and gets the same outcome.
    RequestId
}
hex_id! {
    /// An API token's public half.
    TokenId
}
hex_id! {
    /// A push subscription. One that is deleted and created again has another ID.
    PushId
}
hex_id! {
    /// A named queue. One that is deleted and created again has another ID.
    NamedQueueId
}
hex_id! {
    /// A link between two brokers. One that is deleted and created again has another ID.
    LinkId
}

/// The beginning of the client ID of a push subscription's session.
const PUSH_CLIENT_PREFIX: &str = "$push/";
/// The beginning of the client ID of a link's sessions in its own cluster.
const LINK_CLIENT_PREFIX: &str = "$link/";

impl PushId {
    /// The client ID of the push subscription's session.
    pub fn client_id(self, name: &str) -> ClientId {
        internal_client_id(PUSH_CLIENT_PREFIX, name, self)
    }
}

impl LinkId {
    /// The client ID of the link's sessions in its own cluster.
    pub fn client_id(self, name: &str) -> ClientId {
        internal_client_id(LINK_CLIENT_PREFIX, name, self)
    }
}

/// Whether a client ID has the form of [`PushId::client_id`]. No client from outside may have such an ID.
pub fn is_push_client_id(id: &str) -> bool {
    is_internal_client_id::<PushId>(PUSH_CLIENT_PREFIX, id)
}

/// Whether a client ID has the form of [`LinkId::client_id`]. No client from outside may have such an ID.
pub fn is_link_client_id(id: &str) -> bool {
    is_internal_client_id::<LinkId>(LINK_CLIENT_PREFIX, id)
}

fn internal_client_id(prefix: &str, name: &str, id: impl std::fmt::Display) -> ClientId {
    format!("{prefix}{name}/{id}").into()
}

fn is_internal_client_id<Id: std::str::FromStr>(prefix: &str, client: &str) -> bool {
    let parts = client.strip_prefix(prefix).and_then(|rest| rest.split_once('/'));
    parts.is_some_and(|(_, id)| id.parse::<Id>().is_ok())
}

impl GroupId {
    /// The metadata group.
    pub const METADATA: GroupId = GroupId(0);

    /// The cell that it belongs to.
    pub const fn cell(self) -> CellId {
        CellId(self.0 / CellId::GROUPS)
    }

    /// Whether it is the metadata group or the lease group of a home. All other groups are shards.
    pub const fn keeps_leases(self) -> bool {
        self.0.is_multiple_of(CellId::GROUPS)
    }
}

impl CellId {
    /// The cell of all nodes.
    pub const CLUSTER: CellId = CellId(0);
    /// The numbers of groups that are reserved for each cell.
    pub const GROUPS: u32 = 10_000;

    /// The group that keeps its leases.
    pub const fn lease_group(self) -> GroupId {
        GroupId(self.0 * Self::GROUPS)
    }

    /// Its counterpart of one of the cluster's groups.
    pub const fn group(self, of_cluster: GroupId) -> GroupId {
        GroupId(self.lease_group().0 + of_cluster.0)
    }
}

/// A client ID as MQTT has it: UTF-8 text, cheap to clone.
pub type ClientId = Arc<str>;

impl Sequence {
    /// The one after it.
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Whether a client ID has the form of those that the service makes: a ULID, 26 characters of Crockford's base 32, the
/// first of them 0 to 7.
pub fn is_generated_client_id(id: &str) -> bool {
    let base32 = |byte: u8| matches!(byte, b'0'..=b'9' | b'A'..=b'Z') && !b"ILOU".contains(&byte);
    id.len() == 26 && id.as_bytes()[0] <= b'7' && id.bytes().all(base32)
}

/// A node's time of service, from a new lease to a stop or the lease's end: what a lease, a claim or a stream belongs
/// to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    /// The node.
    pub node: NodeId,
    /// Counts the node's incarnations.
    pub number: IncarnationNumber,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node, self.number)
    }
}

/// Identifies a session in the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionName {
    /// Its shard.
    pub shard: GroupId,
    /// Its ID there.
    pub id: SessionId,
}

/// What a will is known by wherever it arrives: the connection that left it. Epochs of a shard are given once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WillName {
    /// The client's shard.
    pub shard: GroupId,
    /// Under which the connection served.
    pub epoch: Epoch,
}

impl WillName {
    /// No epoch has this bit.
    const EVENT: u64 = 1 << 63;

    /// The name of a shard's client event. Events are published like wills, and may be repeated like them.
    pub const fn of_event(shard: GroupId, number: u64) -> Self {
        Self { shard, epoch: Epoch(Self::EVENT | number) }
    }

    /// The number of the event, if this is the name of one.
    pub fn event(self) -> Option<u64> {
        self.epoch.0.checked_sub(Self::EVENT)
    }
}
