//! The committed level (R17). New behaviour is switched on by a Raft command, never by the version of a binary.
//!
//! Level 1 is what the first release knows. Commands, and new meanings of old ones, belong to the level that introduced
//! them: see [`crate::metadata::CommandBody::level`] for group 0. The metadata leader raises the level once every node
//! supports it (`placement::level`), and each shard's leader passes it on to its shard
//! ([`crate::sessions::Command::Level`]).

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
    /// The level of the first release.
    pub const FIRST: Level = Level(1);
    /// A client's will is published before what its next connection publishes.
    pub const SECOND: Level = Level(2);
    /// Sessions get a new home when their node stops or dies. A client's credentials are revoked by its client ID.
    pub const THIRD: Level = Level(3);
    /// A cluster can be backed up and restored.
    pub const FOURTH: Level = Level(4);
    /// A change can be made on the condition that nobody has changed the same record since.
    pub const FIFTH: Level = Level(5);
    /// API tokens have roles, changes are in an audit log, and clients have other credentials than tokens.
    pub const SIXTH: Level = Level(6);
    /// Brokers rely on servers outside the cluster: for on-publish hooks and logins.
    pub const SEVENTH: Level = Level(7);
    /// Brokers have push subscriptions.
    pub const EIGHTH: Level = Level(8);
    /// Brokers have client events, and may be hubs or have an ingest.
    pub const NINTH: Level = Level(9);
    /// Namespaces and accounts share the cluster's API tokens, passwords, push subscriptions, ingests and audit log.
    pub const TENTH: Level = Level(10);
    /// The highest level that this binary knows.
    pub const LATEST: Level = Level::TENTH;
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
