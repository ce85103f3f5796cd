//! Roles of API tokens, and API tokens that cover one namespace or broker.

use rookery_base::ids::{BrokerId, NamespaceId, TokenId};
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::outcome::Refused;
use super::state::State;
use super::tokens::{self, ApiToken, Scope};
use super::{accounts, namespaces};

/// What the holder of an API token may do with what the token covers. Each role may do what the ones before it may.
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
/// [`Level::ACCESS_CONTROL`](rookery_base::level::Level::ACCESS_CONTROL).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenGrant {
    /// What it may do.
    pub role: Role,
    /// The only namespace that it covers, in the account of its scope. `None`: all of its scope.
    pub namespace: Option<NamespaceId>,
    /// The only broker that it covers, in that namespace.
    pub broker: Option<BrokerId>,
}

impl TokenGrant {
    /// `None` if it allows everything.
    pub fn if_limited(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }
}

impl State {
    /// How much of its scope this API token may use.
    pub fn grant(&self, token: TokenId) -> TokenGrant {
        self.token(token).and_then(|token| token.grant).unwrap_or_default()
    }
}

pub(super) fn create(state: &mut State, cx: Cx, token: ApiToken) -> Answer {
    if let Some(id) = token.namespace() {
        let namespace = namespaces::existing(state, id)?;
        if token.scope != Scope::Account(namespace.account) {
            return Err(Refused::invalid(format!("namespace {} belongs to another account", namespace.name)));
        }
    }
    if token.broker().is_some() && !is_covered(state, &token) {
        return Err(Refused::not_found("the namespace has no such broker"));
    }
    tokens::create(state, cx, token)
}

/// Removes the API tokens of a namespace or broker that is deleted.
pub(super) fn remove_tokens(state: &mut State, cx: Cx, is_affected: impl Fn(&ApiToken) -> bool) {
    let covering: Vec<_> = state.tokens().filter(|it| is_affected(it)).map(|it| it.id).collect();
    covering.into_iter().for_each(|token| tokens::remove(state, cx, token));
}

/// Whether what an API token of a backup covers exists here.
pub(super) fn is_covered(state: &State, token: &ApiToken) -> bool {
    scope_exists(state, token.scope, token.grant.unwrap_or_default())
}

/// Whether the account, the namespace and the broker exist, and belong together.
pub(super) fn scope_exists(state: &State, scope: Scope, grant: TokenGrant) -> bool {
    let account = match scope {
        Scope::All => None,
        Scope::Account(account) if accounts::existing(state, account).is_err() => return false,
        Scope::Account(account) => Some(account),
    };
    grant.namespace.is_none_or(|id| state.namespace(id).is_some_and(|it| Some(it.account) == account))
        && grant.broker.is_none_or(|id| state.broker(id).is_some_and(|it| Some(it.namespace) == grant.namespace))
}
