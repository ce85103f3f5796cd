//! What an action needs of an API token.

use rookery_metadata::{Role, Scope, TokenGrant};

use super::{ApiError, ApiResult};

/// The least role that may do something, and how much the API token must cover.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    role: Role,
    reach: Reach,
    /// What needs the role, for the error.
    what: &'static str,
    pub(super) is_local: bool,
    pub(super) works_in_migration: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Reach {
    /// What the action names, or nothing: a list has only what the token covers.
    Named,
    Namespace,
    Account,
    Cluster,
}

impl Reach {
    /// The least that a token with this reach covers.
    fn name(self) -> &'static str {
        match self {
            Self::Named => "broker",
            Self::Namespace => "namespace",
            Self::Account => "account",
            Self::Cluster => "cluster",
        }
    }
}

impl Access {
    /// Any role, if the token covers what the action names.
    pub const VIEWER: Self =
        Self { role: Role::Viewer, reach: Reach::Named, what: "this", is_local: false, works_in_migration: false };
    /// The same, for users and administrators.
    pub const USER: Self = Self { role: Role::User, ..Self::VIEWER };
    /// The same, for administrators.
    pub const ADMIN: Self = Self { role: Role::Admin, ..Self::VIEWER };
    /// To publish and subscribe. The least role is the one that can issue credentials for every topic. This node's copy
    /// of the metadata is enough, as for clients that connect.
    pub const MESSAGES: Self = Self::USER.needed("to publish and subscribe").local();

    /// The token must cover a whole namespace.
    pub const fn of_namespace(self) -> Self {
        Self { reach: Reach::Namespace, ..self }
    }

    /// The token must cover a whole account.
    pub const fn of_account(self) -> Self {
        Self { reach: Reach::Account, ..self }
    }

    /// The token must cover the whole cluster.
    pub const fn of_cluster(self) -> Self {
        Self { reach: Reach::Cluster, ..self }
    }

    /// This node's copy of the metadata is enough, so the action also works without a majority.
    pub const fn local(self) -> Self {
        Self { is_local: true, ..self }
    }

    /// The action also works while the cluster migrates old data, because the operator needs it to end the migration.
    pub const fn in_migration(self) -> Self {
        Self { works_in_migration: true, ..self }
    }

    /// Names what needs the role, such as `to publish`.
    pub const fn needed(self, what: &'static str) -> Self {
        Self { what, ..self }
    }

    /// Refuses an API token with this scope and grant, whatever the action names.
    pub(crate) fn permit(self, scope: Scope, grant: TokenGrant) -> ApiResult<()> {
        if grant.role < self.role {
            let (own, what, needed) = (grant.role.name(), self.what, self.role.name());
            let why = format!("this API token has the role {own}, and {what} needs the role {needed}");
            return Err(ApiError::forbidden(why));
        }
        let covered = match (scope, grant.namespace, grant.broker) {
            (_, _, Some(_)) => Reach::Named,
            (_, Some(_), None) => Reach::Namespace,
            (Scope::Account(_), None, None) => Reach::Account,
            (Scope::All, None, None) => Reach::Cluster,
        };
        if covered < self.reach {
            let why = format!("this API token covers one {}, not the whole {}", covered.name(), self.reach.name());
            return Err(ApiError::forbidden(why));
        }
        Ok(())
    }
}
