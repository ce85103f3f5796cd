//! Roles of API tokens, and API tokens that cover one namespace.

use serde::{Deserialize, Serialize};

use crate::ids::{NamespaceId, TokenId};
use crate::metadata::apply::{Answer, Cx};
use crate::metadata::outcome::Refused;
use crate::metadata::state::State;
use crate::metadata::tokens::{self, ApiToken, Scope};
use crate::metadata::{accounts, namespaces};

/// What the holder of an API token may do with what the token covers. Each role may do what the ones before it may.
/// Append-only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Looks at everything but secrets.
    Viewer,
    /// Also changes brokers, and issues and revokes credentials.
    User,
    /// Does everything.
    #[default]
    Admin,
}

impl Role {
    /// All roles.
    pub const ALL: [Self; 3] = [Self::Viewer, Self::User, Self::Admin];

    /// Its name for users.
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::User => "user",
            Self::Admin => "admin",
        }
    }
}

/// How much of its scope an API token may use. The default is all of it, as for every token before
/// [`Level::SIXTH`](crate::level::Level::SIXTH).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenGrant {
    /// What it may do.
    pub role: Role,
    /// The only namespace that it covers, in the account of its scope. `None`: all of its scope.
    pub namespace: Option<NamespaceId>,
}

impl State {
    /// How much of its scope this API token may use.
    pub fn grant(&self, token: TokenId) -> TokenGrant {
        self.access.administration.grants.get(&token).copied().unwrap_or_default()
    }
}

pub(super) fn create(state: &mut State, cx: Cx, token: ApiToken, grant: TokenGrant) -> Answer {
    if let Some(id) = grant.namespace {
        let namespace = namespaces::existing(state, id)?;
        if token.scope != Scope::Account(namespace.account) {
            return Err(Refused::invalid(format!("namespace {} belongs to another account", namespace.name)));
        }
    }
    let id = token.id;
    let created = tokens::create(state, cx, token, grant.namespace)?;
    set(state, id, grant);
    Ok(created)
}

/// Sets how much of its scope a new API token may use.
pub(in crate::metadata) fn set(state: &mut State, token: TokenId, grant: TokenGrant) {
    if grant != TokenGrant::default() {
        state.access.administration.grants.insert(token, grant);
    }
}

/// Removes the API tokens that cover only this namespace.
pub(in crate::metadata) fn remove_tokens_of(state: &mut State, cx: Cx, namespace: NamespaceId) {
    let grants = state.access.administration.grants.iter();
    let covering: Vec<_> = grants.filter(|(_, it)| it.namespace == Some(namespace)).map(|(id, _)| *id).collect();
    covering.into_iter().for_each(|token| tokens::remove(state, cx, token));
}

/// Whether what an API token of a backup covers exists here.
pub(in crate::metadata) fn is_covered(state: &State, token: &ApiToken, grant: TokenGrant) -> bool {
    let account = match token.scope {
        Scope::All => None,
        Scope::Account(account) if accounts::existing(state, account).is_err() => return false,
        Scope::Account(account) => Some(account),
    };
    grant.namespace.is_none_or(|id| state.namespace(id).is_some_and(|it| Some(it.account) == account))
}
