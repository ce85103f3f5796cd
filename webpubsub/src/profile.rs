//! What a node knows of a connection, and how the REST API chooses among connections.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::filter::{Filter, Subject};
use crate::roles::{Grants, Permission, Roles};

/// A connection, or the session of an MQTT client. It moves with its client to another node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Its user. It never changes.
    pub user: Option<String>,
    /// Whether it came with a token.
    pub has_token: bool,
    /// Its roles as they were given.
    pub role_names: Vec<String>,
    /// The same, parsed.
    #[serde(skip)]
    pub roles: Roles,
    /// What the REST API has changed of them.
    pub grants: Grants,
    /// Its groups, each with the highest QoS of its messages.
    pub groups: BTreeMap<String, u8>,
    /// What event handlers have stored for it.
    pub state: Option<String>,
    /// How many events it has had since `connect`.
    pub events: u64,
    /// Identifies the session of an MQTT client.
    pub session: Option<String>,
}

impl Profile {
    /// Gives it these roles.
    pub fn set_roles(&mut self, names: Vec<String>) {
        (self.roles, self.role_names) = (Roles::new(&names), names);
    }

    /// Whether it may do this with `group`. `None`: with every group.
    pub fn may(&self, permission: Permission, group: Option<&str>) -> bool {
        self.roles.allow(&self.grants, permission, group)
    }

    /// Whom a message for this MQTT session alone names: its user, or else the session.
    pub fn addressee(&self) -> Option<&str> {
        self.session.as_deref().map(|session| self.user.as_deref().unwrap_or(session))
    }

    /// The profile of a new connection that continues the session `earlier`. Without a user ID, the session may belong
    /// to a different client. The connection then inherits no grants and no state, and keeps only the groups that are
    /// in `first` or that its roles allow.
    #[must_use]
    pub fn continuing(self, mut earlier: Self, first: &[String]) -> Self {
        if self.user.is_none() {
            let first: BTreeSet<&String> = first.iter().collect();
            earlier
                .groups
                .retain(|group, _| first.contains(group) || self.may(Permission::JoinLeaveGroup, Some(group)));
            (earlier.grants, earlier.state) = (Grants::default(), None);
        }
        Self { role_names: self.role_names, roles: self.roles, state: self.state.or(earlier.state), ..earlier }
    }
}

/// Where a search for connections begins.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    #[default]
    Hub,
    Group(String),
    User(String),
    Connection(String),
}

/// The connections that a request is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Those of this scope,
    pub scope: Scope,
    /// without those with these IDs,
    pub excluded: BTreeSet<String>,
    /// if they meet this condition.
    pub filter: Option<Filter>,
}

impl Selection {
    /// All connections of a scope.
    pub fn of(scope: Scope) -> Self {
        Self { scope, ..Self::default() }
    }

    /// Whether a connection of the scope is selected.
    pub fn takes(&self, connection: &str, profile: &Profile) -> bool {
        let subject = Subject { connection, user: profile.user.as_deref(), groups: &profile.groups };
        !self.excluded.contains(connection) && self.filter.as_ref().is_none_or(|filter| filter.holds(&subject))
    }
}
