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
    /// A client's credentials are revoked by its client ID.
    pub const CLIENT_REVOCATION: Level = Level(3);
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
    /// A backup contains the certificate authority.
    pub const AUTHORITY_IN_BACKUPS: Level = Level(10);
    /// The last level at which homes keep the queues of sessions. The next three are the steps of one switch, which the
    /// node's module `switch` drives.
    pub const BEFORE_QUEUES: Level = Level(10);
    /// Shards have queues. Publishes of QoS 1 and 2 wait, and clients with sessions do.
    pub const REPLICATED_QUEUES: Level = Level(11);
    /// Nodes can be drained, dead ones are replaced, and shards can have five replicas.
    pub const MAINTENANCE: Level = Level(11);
    /// A broker can allow packets of more than 1 MiB.
    pub const LARGE_PACKETS: Level = Level(11);
    /// Shards keep notes for the connections of hubs.
    pub const NOTES: Level = Level(11);
    /// Homes give their sessions to the shards.
    pub const QUEUE_IMPORT: Level = Level(12);
    /// Workers use the queues in the shards.
    pub const QUEUES_IN_USE: Level = Level(13);
    /// Brokers have named queues.
    pub const NAMED_QUEUES: Level = Level(13);
    /// The endpoint of an ingest may have `{bucket}` in its host name.
    pub const BUCKETS_IN_HOSTS: Level = Level(13);
    /// Brokers have links to other brokers.
    pub const LINKS: Level = Level(13);
    /// Publishes for another region go by way of one of its nodes.
    pub const GATEWAYS: Level = Level(13);
    /// Views can unnest arrays and name units, and can be rebuilt.
    pub const RICHER_VIEWS: Level = Level(13);
    /// Brokers can have a home region.
    pub const HOME_REGIONS: Level = Level(13);
    /// A node whose links go off and on gets no lease.
    pub const QUARANTINE: Level = Level(13);
    /// Tokens of other issuers may be signed with ES384 and PS256.
    pub const MORE_LOGIN_ALGORITHMS: Level = Level(13);
    /// Brokers have users, anonymous clients and revocation lists. Sessions have owners, and filters more variables.
    pub const IDENTITIES: Level = Level(13);
    /// Messages for push subscriptions carry the client ID of their publisher.
    pub const NAMED_PUBLISHERS: Level = Level(13);
    /// One command replaces an access key in all hubs that share it.
    pub const SHARED_HUB_KEYS: Level = Level(13);
    /// The metadata numbers its changes, for watchers.
    pub const REVISIONS: Level = Level(13);
    /// The highest level that this binary supports.
    pub const LATEST: Level = Level(13);
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
