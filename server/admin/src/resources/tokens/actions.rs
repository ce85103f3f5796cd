//! Actions on API tokens.

use std::collections::BTreeSet;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, TokenId};
use rookery_base::text::prefix;
use rookery_edge::auth::{Lifetime, NewApiToken, looks_like_api_token, named_api_token, new_api_token};
use rookery_metadata::{
    Administer, ApiToken, CommandBody, Created, Level, List, MAX_AUDIT_TEXT, Provenance, Role, Scope, State, TokenGrant,
};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::parse::{self, Target};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Listed, Service, Writer, rfc3339};
use crate::resources::clients::actions::Owners;

/// How to create an API token of any lifetime without having one.
const AS_OWNER: &str = "`rookery token create NAME --data-dir DIR`, with the data directory of a node on its machine";
/// Why the last administrator's token cannot be revoked.
const LAST: &str =
    "no other API token can administer the whole cluster: create one first (`rookery token create NAME`)";
const LAST_OF_CASCADE: &str = "this would revoke every API token that can administer the whole cluster: first create one \
    that has no parent (`rookery token create NAME --data-dir DIR`)";
/// How long before its expiry people are warned about the last API token that can administer the cluster.
const WARNING_MS: u64 = 14 * 24 * 3_600_000;

/// A page of the API tokens, and a warning if the last one that can administer the cluster expires soon.
pub struct Tokens {
    pub page: Listed<admin::ApiToken>,
    pub warning: String,
}

/// What a new API token is to be.
pub struct NewToken {
    pub name: String,
    pub scope: Scope,
    pub grant: TokenGrant,
    pub expires: Option<UnixMillis>,
    /// See [`Provenance`].
    pub is_session: bool,
    pub group: Option<String>,
}

pub async fn create(call: Call, r: admin::CreateTokenRequest) -> ApiResult<admin::CreateTokenReply> {
    let (expiration, account, role) = (parse::lifetime(r.expiration)?, parse::account(&r.account)?, role(&r.role)?);
    let owners = Owners::parse(&r.namespace, &r.broker)?;
    let about = |it: &Caller| {
        let (scope, grant) = covered(it, account, &owners, role).unwrap_or((it.scope, it.grant));
        let (namespace, broker) = names(&it.state, grant);
        let about = About::granted(scope, grant).subject(&r.name).setting("role", Some(role.name()));
        about.setting("namespace", namespace).setting("broker", broker).lifetime("expiration", expiration)
    };
    let caller = call.change(Access::ADMIN, "create token", &r.request_id, about).await?;
    let (scope, grant) = covered(&caller, account, &owners, role)?;
    let expires = expiry(expiration, caller.clock.wall(), caller.token.as_ref().and_then(|own| own.expires))?;
    issue(&caller, NewToken { name: r.name, scope, grant, expires, is_session: false, group: None }).await
}

/// Creates an API token, with `caller` as its creator. The caller's rights must have been checked.
pub async fn issue(caller: &Writer, new: NewToken) -> ApiResult<admin::CreateTokenReply> {
    let NewToken { name, scope, grant, expires, is_session, group } = new;
    let NewApiToken { id, hash, text } = new_api_token(caller.rng.as_ref());
    let command = if caller.state.level() < Level::SIGN_IN && grant.broker.is_none() && !is_session {
        Administer::CreateToken { id, hash, name, scope, expires, grant }
    } else {
        let provenance = Provenance {
            created_by: prefix(&caller.origin.name, MAX_AUDIT_TEXT).to_owned(),
            parent: caller.origin.token,
            person: caller.origin.person.as_deref().cloned(),
            is_session,
            group,
        };
        let created_on = caller.clock.wall();
        let grant = grant.if_limited();
        let token = ApiToken { id, hash, name, scope, created_on, expires, grant, last_used: None, provenance };
        Administer::IssueToken(token.into())
    };
    let (index, created) = caller.write(|| Ok(CommandBody::Administer(command))).await?;
    if created != Some(Created::Token(id)) {
        return Err(made_before("API token", "list the API tokens, revoke it and make another"));
    }
    let state = caller.after(index).await?.state;
    let token = state.token(id).ok_or_else(|| ApiError::not_found("the API token was revoked meanwhile"))?;
    Ok(admin::CreateTokenReply { token: Some(message(&state, token)), secret: text })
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
    let about = |it: &Caller| {
        let about = match find(it, &target).as_deref() {
            Ok([one]) => {
                About::granted(one.scope, it.state.grant(one.id)).subject(&one.name).setting("id", Some(one.id))
            }
            Ok(several) => it.about().subject(target.text()).setting("sessions", Some(several.len())),
            // The text may be the token itself.
            Err(_) => it.about(),
        };
        about.secret("cascade", r.cascade)
    };
    let caller = call.change(Access::ADMIN, "revoke token", &r.request_id, about).await?;
    let mut revoked = Vec::new();
    let command = || {
        let ids = Vec::from_iter(find(&caller, &target)?.iter().map(|token| token.id));
        let all = caller.state.revoked_with(&ids, r.cascade);
        if are_last_administrators(&caller.state, &all, caller.clock.wall()) {
            return Err(ApiError::precondition(if all.len() == 1 { LAST } else { LAST_OF_CASCADE }));
        }
        revoked.extend(all.iter().filter_map(|id| caller.state.token(*id)).map(|token| token.name.clone()));
        Ok(match ids[..] {
            [id] if !r.cascade => CommandBody::RevokeToken { id },
            _ => CommandBody::Administer(Administer::RevokeTokens { ids, cascade: r.cascade }),
        })
    };
    caller.restrict(command).await?;
    revoked.sort();
    Ok(admin::RevokeTokenReply { warning: warning_for(&caller), revoked })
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

/// Sessions and their tokens do not count, because they end within hours.
fn administrators(state: &State) -> impl Iterator<Item = &ApiToken> {
    let all = state.tokens().map(|token| &**token).filter(|token| token.scope == Scope::All);
    let all = all.filter(|token| !token.provenance.is_session && token.provenance.person.is_none());
    all.filter(|token| state.grant(token.id).role == Role::Admin)
}

/// Whether some of these API tokens can administer the whole cluster, and no other can.
fn are_last_administrators(state: &State, ids: &BTreeSet<TokenId>, now: UnixMillis) -> bool {
    let good = |token: &ApiToken| token.expires.is_none_or(|expires| now < expires);
    let mut good = administrators(state).filter(|token| good(token)).peekable();
    good.peek().is_some() && good.all(|token| ids.contains(&token.id))
}

/// The error for a retry of a call that created a secret: the secret was only in the lost answer.
pub fn made_before(what: &str, then: &str) -> ApiError {
    let message = format!(
        "an earlier try of this request created the {what}, but its secret was only in the lost response: {then}"
    );
    ApiError::new(ApiErrorKind::AlreadyExists, message)
}

/// Parses the name of a role; [`Role::Admin`] if it is empty.
pub fn role(text: &str) -> ApiResult<Role> {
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
pub fn covered(
    caller: &Caller,
    account: Option<AccountId>,
    owners: &Owners,
    role: Role,
) -> ApiResult<(Scope, TokenGrant)> {
    if let Some(account) = account.filter(|account| !caller.scope.covers(*account)) {
        return Err(ApiError::not_found(format!("there is no account {account}")));
    }
    let (namespace, broker) = match owners {
        Owners::All => return Ok((account.map_or(caller.scope, Scope::Account), TokenGrant { role, ..caller.grant })),
        Owners::Namespace(target) => (caller.namespace(target)?, None),
        Owners::Broker(target) => (caller.known_namespace(&target.namespace)?, Some(caller.broker(target)?.id)),
    };
    if account.is_some_and(|account| account != namespace.account) {
        return Err(ApiError::invalid(format!("namespace {} belongs to another account", namespace.name)));
    }
    Ok((Scope::Account(namespace.account), TokenGrant { role, namespace: Some(namespace.id), broker }))
}

/// The names of the namespace and the broker to which a grant is limited.
pub fn names(state: &State, grant: TokenGrant) -> (Option<String>, Option<String>) {
    let namespace = grant.namespace.and_then(|id| state.namespace(id)).map(|it| it.name.to_string());
    (namespace, grant.broker.and_then(|id| state.broker(id)).map(|it| it.name.to_string()))
}

/// The token with this ID, text or name, if the caller may manage it. The name of a person gives all their sessions.
fn find<'a>(caller: &'a Caller, target: &Target<TokenId>) -> ApiResult<Vec<&'a ApiToken>> {
    let (state, text) = (&caller.state, target.text());
    let mine = || state.tokens().filter(|token| may_manage(caller, token));
    let by_id = mine().find(|token| Some(token.id) == target.id());
    if let Some(token) = by_id.or_else(|| named_api_token(state, text).filter(|token| may_manage(caller, token))) {
        return Ok(vec![token]);
    }
    let named = Vec::from_iter(mine().filter(|token| token.name.trim() == text).map(|token| &**token));
    let is_personal = |token: &&ApiToken| {
        token.provenance.is_session || token.provenance.person.as_ref().is_some_and(|person| person.name == text)
    };
    match named.len() {
        // The audit log gets this error, so it must not contain the text of a token.
        0 if looks_like_api_token(text) => Err(ApiError::not_found("there is no such API token")),
        0 => Err(ApiError::not_found(format!("there is no API token {text:?}"))),
        2.. if !named.iter().all(is_personal) => {
            Err(ApiError::precondition(format!("several API tokens are named {text:?}: use the ID of one")))
        }
        _ => Ok(named),
    }
}

fn may_manage(caller: &Caller, token: &ApiToken) -> bool {
    let covered = match token.scope {
        Scope::All => caller.scope == Scope::All,
        Scope::Account(account) => caller.scope.covers(account),
    };
    let grant = caller.state.grant(token.id);
    covered
        && caller.grant.namespace.is_none_or(|own| grant.namespace == Some(own))
        && caller.grant.broker.is_none_or(|own| grant.broker == Some(own))
}

fn message(state: &State, token: &ApiToken) -> admin::ApiToken {
    let grant = state.grant(token.id);
    let (namespace, broker) = names(state, grant);
    admin::ApiToken {
        id: token.id.to_string(),
        name: token.name.clone(),
        created_on: rfc3339(token.created_on),
        expires_on: token.expires.map(rfc3339),
        account: if let Scope::Account(account) = token.scope { account.to_string() } else { String::new() },
        role: grant.role.name().to_owned(),
        namespace: namespace.unwrap_or_default(),
        broker: broker.unwrap_or_default(),
        created_by: token.provenance.created_by.clone(),
        parent: token.provenance.parent.map(|id| id.to_string()).unwrap_or_default(),
        session: token.provenance.is_session,
        last_used_on: state.last_used(token.id).map(rfc3339),
    }
}
