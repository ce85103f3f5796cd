//! The committed level (R17). New behaviour is switched on by a Raft command, never by the version of a binary.
//!
//! A new meaning of a command belongs to the level that introduced it: see [`rookery_metadata::CommandBody::level`] for
//! group 0. A level has a name for each thing that it brings. The metadata leader raises the level once every node
//! supports it (`placement::level`), and each shard's leader passes it on to its shard
//! ([`rookery_shard::Command::Level`]).

use std::fmt;

use serde::{Deserialize, Serialize};

/// What all nodes have agreed to use. It rises only when every node's binary supports the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u16);

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl Level {
    /// The level of release 0.0.1.
    pub const FIRST: Level = Level(1);
    /// A client's will is published before what its next connection publishes.
    pub const ORDERED_WILLS: Level = Level(2);
    /// Sessions get a new home when their node stops or dies.
    pub const SESSION_HANDOVER: Level = Level(3);
    /// A cluster can be backed up and restored.
    pub const BACKUPS: Level = Level(4);
    /// A change can be made on the condition that nobody has changed the same record since.
    pub const CONDITIONAL_CHANGES: Level = Level(5);
    /// API tokens have roles, changes are in an audit log, and clients have other credentials than tokens. Keys are
    /// rotated with an overlap, and former names go on working.
    pub const ACCESS_CONTROL: Level = Level(6);
    /// Brokers ask on-publish hooks, and accept logins from elsewhere.
    pub const HOOKS_AND_LOGINS: Level = Level(7);
    /// Brokers have push subscriptions.
    pub const PUSH_SUBSCRIPTIONS: Level = Level(8);
    /// Brokers may have ingests, or be hubs. The level of release 0.1.0.
    pub const INGESTS_AND_HUBS: Level = Level(9);
    /// Brokers publish client events.
    pub const CLIENT_EVENTS: Level = Level(9);
    /// Namespaces and accounts share the cluster's API tokens, passwords, push subscriptions, ingests and audit log.
    pub const TENANT_SHARES: Level = Level(10);
    /// Snapshots of the metadata are tagged, and commands may be. So their records can get fields.
    pub const TAGGED_RECORDS: Level = Level(10);
    /// The last level without queues in shards. The next three are the steps of the queue migration.
    pub const BEFORE_QUEUES: Level = Level(10);
    /// Shards have queues.
    pub const REPLICATED_QUEUES: Level = Level(11);
    /// Nodes can be drained, dead ones are replaced, and shards can have five replicas.
    pub const MAINTENANCE: Level = Level(11);
    /// A broker can allow packets of more than 1 MiB.
    pub const LARGE_PACKETS: Level = Level(11);
    /// Nodes give their saved sessions to the shards.
    pub const QUEUE_IMPORT: Level = Level(12);
    /// The level of release 0.2.0, and the lowest at which a node serves clients.
    pub const QUEUES_IN_USE: Level = Level(13);
    /// Brokers have named queues.
    pub const NAMED_QUEUES: Level = Level(13);
    /// Brokers have links to other brokers.
    pub const LINKS: Level = Level(13);
    /// Brokers can have a home region.
    pub const HOME_REGIONS: Level = Level(13);
    /// Brokers have users, anonymous clients and revocation lists. Sessions have owners, and filters more variables.
    pub const IDENTITIES: Level = Level(13);
    /// The metadata numbers its changes, for watchers.
    pub const REVISIONS: Level = Level(13);
    /// One identity cannot use up the sessions or queues of its broker, and shards queue only what a session may read.
    pub const IDENTITY_SHARES: Level = Level(14);
    /// A link has many rules, which can be changed, and options.
    pub const LINK_RULES: Level = Level(14);
    /// A QoS 0 publish on the topic of its client's will takes the same path as the will.
    pub const BIRTH_MESSAGES: Level = Level(14);
    /// ACLs may be longer and have `$#`, and a user name can replace the client ID. A deleted user's certificate is
    /// refused. Revocation lists are ordered by their numbers.
    pub const EXACT_ACCESS: Level = Level(14);
    /// The metadata has daily totals of usage, and ceilings on the limits of brokers.
    pub const USAGE: Level = Level(14);
    /// API tokens record their creators and can cover one broker, and people can sign in by OpenID Connect.
    pub const SIGN_IN: Level = Level(14);
    /// The hash of a user's password may be Argon2.
    pub const ARGON2_HASHES: Level = Level(14);
    /// Nodes search and sort their clients, and tap messages.
    pub const DIAGNOSTICS: Level = Level(14);
    /// Brokers have the limit `strict_receive_maximum`.
    pub const STRICT_RECEIVE_MAXIMUM: Level = Level(14);
    /// Shards count deliveries and drops, keep dead letters, and slow down links. Named queues have options.
    pub const WORK_QUEUES: Level = Level(14);
    /// A node that has been replaced does not count towards the majority for retained messages.
    pub const RETAINED_WITHOUT_DEAD: Level = Level(14);
    /// A node reports a full disk to all shards, even those it does not replicate. It also reports when anonymous clients
    /// reach their disk limit.
    pub const ALL_DISKS: Level = Level(14);
    /// A backup pins the messages of all shards before it copies them.
    pub const PINNED_BACKUPS: Level = Level(14);
    /// `queue_messages` and `queue_bytes` may be 0, which the preset `standard` uses. It allows more subscriptions too.
    pub const DISK_SIZED_QUEUES: Level = Level(14);
    /// A shard's leader announces the filters of a subscription while it commits them.
    pub const EARLY_FILTERS: Level = Level(14);
    /// Messages for push subscriptions carry the date of their publish.
    pub const LONG_STAMPS: Level = Level(14);
    /// The IDs of server-sent events depend on the IDs of the cluster and the broker.
    pub const EVENT_ID_OFFSETS: Level = Level(14);
    /// A broker can move to other shards, and can be restored into a running cluster.
    pub const BROKER_MOVES: Level = Level(14);
    /// Sessions reserve memory for delayed wills, and a claim can say that its broker has no room for another will.
    pub const BOUNDED_WILLS: Level = Level(14);
    /// A shard names the version of its filters when a session is resumed.
    pub const RESUMED_FILTERS_VERSION: Level = Level(14);
    /// The highest level that this binary supports.
    pub const LATEST: Level = Level(14);
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
