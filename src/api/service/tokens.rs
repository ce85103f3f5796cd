//! Actions on API tokens.

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::ids::{AccountId, NamespaceId, TokenId};
use rookery_cluster::metadata::{Administer, ApiToken, CommandBody, Created, List, Role, Scope, State, TokenGrant};

use super::{Caller, Service, misrouted};
use crate::api::action::{Action, Target};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{Reply, TokenView};
use crate::api::time::rfc3339;
use crate::auth::{Lifetime, looks_like_api_token, named_api_token, new_api_token};

impl Service {
    pub(super) async fn tokens(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::CreateToken { name, expiration, account, role, namespace } => {
                let (scope, namespace) = caller.covered(account, namespace.as_ref())?;
                self.create_token(caller, name, expiration, scope, TokenGrant { role, namespace }).await
            }
            Action::ListTokens => {
                let state = caller.state;
                let page =
                    caller.page.of_list(state, (List::Tokens, caller.within()), |id| state.token(TokenId(id)))?;
                Ok(Reply::Tokens(page.map(|it| view(state, it)), self.access_warning(caller)))
            }
            Action::RevokeToken { token } => {
                let now = self.0.clock.wall();
                let command = |state: &State| {
                    let id = caller.token(state, &token)?;
                    if administers_alone(state, id, now) {
                        return Err(ApiError::new(ApiErrorKind::Precondition, LAST));
                    }
                    Ok(CommandBody::RevokeToken { id })
                };
                self.restrict(caller, command).await?;
                Ok(Reply::TokenRevoked(self.access_warning(caller)))
            }
            other => Err(misrouted(&other)),
        }
    }

    async fn create_token(
        &self,
        caller: Caller<'_>,
        name: String,
        expiration: Option<Lifetime>,
        scope: Scope,
        grant: TokenGrant,
    ) -> Result<Reply, ApiError> {
        let expires = expiry(expiration, self.0.clock.wall(), caller.expires())?;
        let new = new_api_token(self.0.rng.as_ref());
        let (id, hash) = (new.id, new.hash);
        let body = match grant == TokenGrant::default() {
            true => CommandBody::CreateToken { id, hash, name, scope, expires },
            false => CommandBody::Administer(Administer::CreateToken { id, hash, name, scope, expires, grant }),
        };
        let (index, created) = self.write(caller, |_| Ok(body)).await?;
        if created != Some(Created::Token(new.id)) {
            return Err(made_before("API token", "list the API tokens, revoke it and make another"));
        }
        let state = self.see(index).await?;
        let token = state.token(new.id).ok_or_else(|| ApiError::not_found("the API token was revoked meanwhile"))?;
        Ok(Reply::NewToken(view(&state, token), new.text))
    }
}

/// When a new API token expires. `latest` is when the token of its creator does.
fn expiry(
    asked: Option<Lifetime>,
    now: UnixMillis,
    latest: Option<UnixMillis>,
) -> Result<Option<UnixMillis>, ApiError> {
    let expires = match asked {
        Some(Lifetime::Seconds(seconds)) => Some(UnixMillis(now.0 + seconds * 1000)),
        Some(Lifetime::Never) => None,
        None => latest,
    };
    let Some(latest) = latest.filter(|latest| expires.is_none_or(|expires| expires > *latest)) else {
        return Ok(expires);
    };
    let why = format!(
        "this API token expires on {}, and cannot create one that lasts longer: choose a shorter expiration, or use \
         {AS_OWNER}",
        rfc3339(latest)
    );
    Err(ApiError::new(ApiErrorKind::Forbidden, why))
}

/// How to create an API token of any lifetime without having one.
const AS_OWNER: &str = "`rookery token create NAME --data-dir DIR`, with the data folder of a node on its machine";
/// Why the last administrator's token cannot be revoked.
const LAST: &str =
    "no other API token can administer the whole cluster: create one first (`rookery token create NAME`)";
/// How long before its expiry people are warned about the last API token that can administer the cluster.
const WARNING_MS: u64 = 14 * 24 * 3_600_000;

impl Service {
    /// A warning if the last API token that can administer the cluster expires soon, with what to do.
    pub fn warning_of_expiry(&self) -> Option<String> {
        warning_of_expiry(&self.0.metadata.view(), self.0.clock.wall())
    }

    /// The same warning, for callers who can act on it.
    fn access_warning(&self, caller: Caller<'_>) -> Option<String> {
        self.warning_of_expiry().filter(|_| caller.scope == Scope::All)
    }
}

fn administrators(state: &State) -> impl Iterator<Item = &ApiToken> {
    let all = state.tokens().map(|token| &**token).filter(|token| token.scope == Scope::All);
    all.filter(|token| state.grant(token.id).role == Role::Admin)
}

/// Whether no other API token covers the whole cluster.
fn administers_alone(state: &State, id: TokenId, now: UnixMillis) -> bool {
    let good = |token: &ApiToken| token.expires.is_none_or(|expires| now < expires);
    let mut good = administrators(state).filter(|token| good(token)).map(|token| token.id);
    good.next() == Some(id) && good.next().is_none()
}

/// Until when some API token covers the whole cluster; `None`: for ever.
pub fn administered_until(state: &State) -> Option<UnixMillis> {
    let mut last = UnixMillis(0);
    for token in administrators(state) {
        last = last.max(token.expires?);
    }
    Some(last)
}

fn warning_of_expiry(state: &State, now: UnixMillis) -> Option<String> {
    // While a cluster is being founded, it has no token yet.
    let until = state.cluster().and_then(|_| administered_until(state))?;
    if until <= now {
        return Some(format!("no API token can administer the cluster any more: make one with {AS_OWNER}"));
    }
    (until.0 - now.0 <= WARNING_MS).then(|| {
        format!(
            "the last API token that can administer the cluster expires on {}: make another with {AS_OWNER}",
            rfc3339(until)
        )
    })
}

/// The error for a retry of a call that created a secret: the secret was only in the lost answer.
pub(super) fn made_before(what: &str, then: &str) -> ApiError {
    let message = format!(
        "an earlier try of this request created the {what}, but its secret was only in the lost answer: {then}"
    );
    ApiError::new(ApiErrorKind::AlreadyExists, message)
}

impl Caller<'_> {
    /// When the caller's API token expires. No token that it creates may last longer.
    pub(super) fn expires(self) -> Option<UnixMillis> {
        self.own_token()?.expires
    }

    fn may_manage(self, token: &ApiToken) -> bool {
        let covered = match token.scope {
            Scope::All => self.scope == Scope::All,
            Scope::Account(account) => self.scope.covers(account),
        };
        let own = self.grant.namespace;
        covered && (own.is_none() || self.state.grant(token.id).namespace == own)
    }

    /// What a new API token covers: what the caller asks for, or all that the caller's token covers.
    pub(super) fn covered(
        self,
        account: Option<AccountId>,
        namespace: Option<&Target<NamespaceId>>,
    ) -> Result<(Scope, Option<NamespaceId>), ApiError> {
        if let Some(account) = account.filter(|account| !self.scope.covers(*account)) {
            return Err(ApiError::not_found(format!("there is no account {account}")));
        }
        let Some(target) = namespace else {
            return Ok((account.map_or(self.scope, Scope::Account), self.grant.namespace));
        };
        let namespace = self.namespace(self.state, target)?;
        if account.is_some_and(|account| account != namespace.account) {
            return Err(ApiError::invalid(format!("namespace {} belongs to another account", namespace.name)));
        }
        Ok((Scope::Account(namespace.account), Some(namespace.id)))
    }

    pub(super) fn token(self, state: &State, target: &Target<TokenId>) -> Result<TokenId, ApiError> {
        let mine = || state.tokens().filter(|token| self.may_manage(token));
        if let Target::Id(id, _) = target
            && mine().any(|token| token.id == *id)
        {
            return Ok(*id);
        }
        // Somebody may name a token by its whole text.
        if let Some(token) = named_api_token(state, target.text()).filter(|token| self.may_manage(token)) {
            return Ok(token.id);
        }
        let mut named = mine().filter(|token| token.name.trim() == target.text());
        match (named.next(), named.next()) {
            (Some(token), None) => Ok(token.id),
            (Some(_), Some(_)) => Err(ApiError::new(
                ApiErrorKind::Precondition,
                format!("several API tokens are named {:?}: use the ID of one", target.text()),
            )),
            // The audit log gets this error, so it must not contain the text of a token.
            (None, _) if looks_like_api_token(target.text()) => Err(ApiError::not_found("there is no such API token")),
            (None, _) => Err(ApiError::not_found(format!("there is no API token {:?}", target.text()))),
        }
    }
}

fn view(state: &State, token: &ApiToken) -> TokenView {
    let TokenGrant { role, namespace } = state.grant(token.id);
    TokenView {
        id: token.id,
        name: token.name.clone(),
        created_on: token.created_on,
        expires: token.expires,
        account: match token.scope {
            Scope::All => None,
            Scope::Account(account) => Some(account),
        },
        role,
        namespace: namespace.and_then(|id| state.namespace(id)).map(|namespace| namespace.name.to_string()),
        last_used: state.last_used(token.id),
    }
}
