//! Tokens of the administration API. Only a hash of the secret is stored. The secret has 32 random bytes, which nobody
//! can guess, so plain SHA-256 is as good as a slow password hash.

use std::fmt;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, NamespaceId, TokenId};
use rookery_base::level::Level;
use rookery_base::quota::Holder;
use serde::{Deserialize, Serialize};

use super::accounts::{self, check_label};
use super::apply::{Answer, Cx};
use super::command::CommandBody as Body;
use super::journal::Change;
use super::outcome::{Created, Outcome, Refused};
use super::provenance::{self, Provenance};
use super::roles::TokenGrant;
use super::shares::SharedLimit;
use super::state::State;

/// Most API tokens that cover the whole cluster. Below [`Level::TENANT_SHARES`], all others count too.
pub const MAX_API_TOKENS: usize = 10_000;
/// The API tokens that cover an account or a namespace. They count apart, so an operator can always create one.
pub(super) const OF_TENANTS: SharedLimit = SharedLimit { what: "API tokens", account: usize::MAX, cluster: 20_000 };

/// What an API token gives access to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Scope {
    /// Everything: all accounts, nodes, tokens.
    All,
    /// One account and its namespaces.
    Account(AccountId),
}

impl Scope {
    /// Whether the scope includes `account`.
    pub fn covers(self, account: AccountId) -> bool {
        match self {
            Scope::All => true,
            Scope::Account(own) => own == account,
        }
    }
}

/// An API token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiToken {
    /// Its public part.
    pub id: TokenId,
    /// SHA-256 of its secret part.
    pub hash: [u8; 32],
    /// A name for people.
    pub name: String,
    /// What it gives access to.
    pub scope: Scope,
    /// When it was created.
    pub created_on: UnixMillis,
    /// When it becomes invalid. `None`: never.
    pub expires: Option<UnixMillis>,
    /// How much of its scope it may use. `None`: all of it.
    pub grant: Option<TokenGrant>,
    /// When it was last used, some minutes more or less. `None`: never, or long ago by an earlier release.
    pub last_used: Option<UnixMillis>,
    pub provenance: Provenance,
}

impl ApiToken {
    /// The namespace to which the token is limited, if any.
    pub(super) fn namespace(&self) -> Option<NamespaceId> {
        self.grant?.namespace
    }

    /// The broker to which the token is limited, if any.
    pub(super) fn broker(&self) -> Option<BrokerId> {
        self.grant?.broker
    }

    /// The tenant in whose share the token counts. `None` if it covers the cluster.
    fn holder(&self) -> Option<Holder> {
        let Scope::Account(account) = self.scope else { return None };
        let holder = self.namespace().map_or(Holder::account(account), |it| Holder::namespace(account, it));
        Some(self.broker().map_or(holder, |broker| holder.broker(broker)))
    }
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiToken").field("id", &self.id).field("scope", &self.scope).finish_non_exhaustive()
    }
}

pub(super) fn run(state: &mut State, cx: Cx, body: &Body) -> Answer {
    match body {
        Body::CreateToken { id, hash, name, scope, expires } => {
            let (name, created_on) = (name.clone(), cx.at);
            let (id, hash, scope, expires) = (*id, *hash, *scope, *expires);
            let provenance = Provenance::default();
            let token =
                ApiToken { id, hash, name, scope, created_on, expires, grant: None, last_used: None, provenance };
            create(state, cx, token)
        }
        Body::RevokeToken { id } => provenance::revoke(state, cx, &[*id], false),
        _ => Err(Refused::invalid("not a command about API tokens")),
    }
}

pub(super) fn create(state: &mut State, cx: Cx, token: ApiToken) -> Answer {
    check_label("a token's name", &token.name)?;
    if let Scope::Account(account) = token.scope {
        accounts::existing(state, account)?;
    }
    if state.tokens.contains_key(&token.id) {
        return Err(Refused::exists(format!("API token {} already exists", token.id)));
    }
    check_room(state, &token)?;
    let id = token.id;
    state.tokens.insert(id, Arc::new(token));
    state.note(cx.index, Change::Token(id));
    Ok(Outcome::Created(Created::Token(id)))
}

fn check_room(state: &State, token: &ApiToken) -> Result<(), Refused> {
    let (total, is_shared) = (state.tokens.len(), state.level >= Level::TENANT_SHARES);
    if let Some(own) = token.holder().filter(|_| is_shared) {
        let held = state.tokens().filter_map(|it| Some((it.holder()?, 1)));
        return OF_TENANTS.check_share(state, (own, 1), total, held);
    }
    let counted = || state.tokens().filter(|it| !is_shared || it.scope == Scope::All).count();
    if total >= MAX_API_TOKENS && counted() >= MAX_API_TOKENS {
        return Err(Refused::limit(format!("the cluster has {MAX_API_TOKENS} API tokens, the most it can hold")));
    }
    Ok(())
}

/// Most API tokens of all scopes together.
pub(super) fn most(state: &State) -> usize {
    MAX_API_TOKENS + if state.level < Level::TENANT_SHARES { 0 } else { OF_TENANTS.cluster }
}

pub(super) fn remove(state: &mut State, cx: Cx, id: TokenId) {
    state.tokens.remove(&id);
    state.note(cx.index, Change::Token(id));
}
