//! Actions on API tokens.

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, NamespaceId, TokenId};
use rookery_edge::auth::{Lifetime, looks_like_api_token, named_api_token, new_api_token};
use rookery_metadata::{Administer, ApiToken, CommandBody, Created, List, Role, Scope, State, TokenGrant};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::parse::{self, Target};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, Service, rfc3339};

/// How to create an API token of any lifetime without having one.
const AS_OWNER: &str = "`rookery token create NAME --data-dir DIR`, with the data directory of a node on its machine";
/// Why the last administrator's token cannot be revoked.
const LAST: &str =
    "no other API token can administer the whole cluster: create one first (`rookery token create NAME`)";
/// How long before its expiry people are warned about the last API token that can administer the cluster.
const WARNING_MS: u64 = 14 * 24 * 3_600_000;

/// A page of the API tokens, and a warning if the last one that can administer the cluster expires soon.
pub struct Tokens {
    pub page: Listed<admin::ApiToken>,
    pub warning: String,
}

pub async fn create(call: Call, r: admin::CreateTokenRequest) -> ApiResult<admin::CreateTokenReply> {
    let (expiration, account, role) = (parse::lifetime(r.expiration)?, parse::account(&r.account)?, role(&r.role)?);
    let target = Target::optional(&r.namespace);
    let about = |it: &Caller| {
        let (scope, namespace) = covered(it, account, target.as_ref()).unwrap_or((it.scope, it.grant.namespace));
        let name = namespace.and_then(|id| it.state.namespace(id)).map(|namespace| &namespace.name);
        let about = About::within(scope, namespace).subject(&r.name).setting("role", Some(role.name()));
        about.setting("namespace", name).lifetime("expiration", expiration)
    };
    let caller = call.change(Access::ADMIN, "create token", &r.request_id, about).await?;
    let (scope, namespace) = covered(&caller, account, target.as_ref())?;
    let expires = expiry(expiration, caller.clock.wall(), caller.token.as_ref().and_then(|own| own.expires))?;
    let (new, grant) = (new_api_token(caller.rng.as_ref()), TokenGrant { role, namespace });
    let (id, hash, name) = (new.id, new.hash, r.name);
    let body = match grant == TokenGrant::default() {
        true => CommandBody::CreateToken { id, hash, name, scope, expires },
        false => CommandBody::Administer(Administer::CreateToken { id, hash, name, scope, expires, grant }),
    };
    let (index, created) = caller.write(|| Ok(body)).await?;
    if created != Some(Created::Token(id)) {
        return Err(made_before("API token", "list the API tokens, revoke it and make another"));
    }
    let state = caller.after(index).await?.state;
    let token = state.token(id).ok_or_else(|| ApiError::not_found("the API token was revoked meanwhile"))?;
    Ok(admin::CreateTokenReply { token: Some(message(&state, token)), secret: new.text })
}

pub async fn list(call: Call, r: admin::ListTokensRequest) -> ApiResult<Tokens> {
    let caller = call.read(Access::ADMIN).await?;
    let (state, page) = (&caller.state, caller.page(&r.after, r.most));
    let page = page.of_list(state, (List::Tokens, caller.within()), |id| state.token(TokenId(id)))?;
    Ok(Tokens { page: page.map(|token| message(state, token)), warning: warning_for(&caller) })
}

pub async fn describe_own(call: Call, _: admin::DescribeOwnTokenRequest) -> ApiResult<admin::ApiToken> {
    let caller = call.read(Access::VIEWER.local()).await?;
    Ok(message(&caller.state, caller.own_token()?.0))
}

pub async fn revoke(call: Call, r: admin::RevokeTokenRequest) -> ApiResult<admin::RevokeTokenReply> {
    let target = Target::parse("token", &r.token)?;
    let about = |it: &Caller| match find(it, &target) {
        Ok(found) => {
            let about = About::within(found.scope, it.state.grant(found.id).namespace);
            about.subject(&found.name).setting("id", Some(found.id))
        }
        // The text may be the token itself.
        Err(_) => it.about(),
    };
    let caller = call.change(Access::ADMIN, "revoke token", &r.request_id, about).await?;
    let command = || match find(&caller, &target)?.id {
        id if administers_alone(&caller.state, id, caller.clock.wall()) => Err(ApiError::precondition(LAST)),
        id => Ok(CommandBody::RevokeToken { id }),
    };
    caller.restrict(command).await?;
    Ok(admin::RevokeTokenReply { warning: warning_for(&caller) })
}

/// A warning if the last API token that can administer the cluster expires soon, with what to do.
pub fn warning_of_expiry(service: &Service) -> Option<String> {
    let (state, now) = (service.view(), service.tools().clock.wall());
    // While a cluster is being founded, it has no token yet.
    let until = state.cluster().and_then(|_| administered_until(&state))?;
    if until <= now {
        return Some(format!("no API token can administer the cluster any more: make one with {AS_OWNER}"));
    }
    (until.0 - now.0 <= WARNING_MS).then(|| {
        let until = rfc3339(until);
        format!("the last API token that can administer the cluster expires on {until}: make another with {AS_OWNER}")
    })
}

/// The same warning, if the caller can act on it.
fn warning_for(caller: &Caller) -> String {
    warning_of_expiry(caller.service()).filter(|_| caller.scope == Scope::All).unwrap_or_default()
}

/// Until when some API token covers the whole cluster; `None`: for ever.
pub fn administered_until(state: &State) -> Option<UnixMillis> {
    let mut last = UnixMillis(0);
    for token in administrators(state) {
        last = last.max(token.expires?);
    }
    Some(last)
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

/// The error for a retry of a call that created a secret: the secret was only in the lost answer.
pub fn made_before(what: &str, then: &str) -> ApiError {
    let message = format!(
        "an earlier try of this request created the {what}, but its secret was only in the lost response: {then}"
    );
    ApiError::new(ApiErrorKind::AlreadyExists, message)
}

/// Parses the name of a role; [`Role::Admin`] if it is empty.
fn role(text: &str) -> ApiResult<Role> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(Role::default());
    }
    let named = Role::ALL.into_iter().find(|role| role.name().eq_ignore_ascii_case(text));
    named.ok_or_else(|| ApiError::invalid("role must be admin, user or viewer"))
}

/// When a new API token expires. `latest` is when the token of its creator does.
fn expiry(asked: Option<Lifetime>, now: UnixMillis, latest: Option<UnixMillis>) -> ApiResult<Option<UnixMillis>> {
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
    Err(ApiError::forbidden(why))
}

/// What a new API token covers: what the caller asks for, or all that the caller's token covers.
fn covered(
    caller: &Caller,
    account: Option<AccountId>,
    namespace: Option<&Target<NamespaceId>>,
) -> ApiResult<(Scope, Option<NamespaceId>)> {
    if let Some(account) = account.filter(|account| !caller.scope.covers(*account)) {
        return Err(ApiError::not_found(format!("there is no account {account}")));
    }
    let Some(target) = namespace else {
        return Ok((account.map_or(caller.scope, Scope::Account), caller.grant.namespace));
    };
    let namespace = caller.namespace(target)?;
    if account.is_some_and(|account| account != namespace.account) {
        return Err(ApiError::invalid(format!("namespace {} belongs to another account", namespace.name)));
    }
    Ok((Scope::Account(namespace.account), Some(namespace.id)))
}

/// The token with this ID, text or name, if the caller may manage it.
fn find<'a>(caller: &'a Caller, target: &Target<TokenId>) -> ApiResult<&'a ApiToken> {
    let (state, text) = (&caller.state, target.text());
    let mine = || state.tokens().filter(|token| may_manage(caller, token));
    let by_id = mine().find(|token| Some(token.id) == target.id());
    if let Some(token) = by_id.or_else(|| named_api_token(state, text).filter(|token| may_manage(caller, token))) {
        return Ok(token);
    }
    let mut named = mine().filter(|token| token.name.trim() == text);
    match (named.next(), named.next()) {
        (Some(token), None) => Ok(token),
        (Some(_), Some(_)) => {
            Err(ApiError::precondition(format!("several API tokens are named {text:?}: use the ID of one")))
        }
        // The audit log gets this error, so it must not contain the text of a token.
        (None, _) if looks_like_api_token(text) => Err(ApiError::not_found("there is no such API token")),
        (None, _) => Err(ApiError::not_found(format!("there is no API token {text:?}"))),
    }
}

fn may_manage(caller: &Caller, token: &ApiToken) -> bool {
    let covered = match token.scope {
        Scope::All => caller.scope == Scope::All,
        Scope::Account(account) => caller.scope.covers(account),
    };
    let own = caller.grant.namespace;
    covered && (own.is_none() || caller.state.grant(token.id).namespace == own)
}

fn message(state: &State, token: &ApiToken) -> admin::ApiToken {
    let TokenGrant { role, namespace } = state.grant(token.id);
    admin::ApiToken {
        id: token.id.to_string(),
        name: token.name.clone(),
        created_on: rfc3339(token.created_on),
        expires_on: token.expires.map(rfc3339),
        account: if let Scope::Account(account) = token.scope { account.to_string() } else { String::new() },
        role: role.name().to_owned(),
        namespace: namespace.and_then(|id| state.namespace(id)).map(|it| it.name.to_string()).unwrap_or_default(),
        last_used_on: state.last_used(token.id).map(rfc3339),
    }
}
