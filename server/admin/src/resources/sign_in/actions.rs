//! Exchanges what the provider says about a person for a session: an API token with the role of one of their groups.

use std::cmp::Reverse;
use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::text::prefix;
use rookery_edge::sso::{
    Authorization, BadIdToken, Code, IdToken, ProviderError, SECRET_PURPOSE, nonce_of, redeem, user_info,
};
use rookery_metadata::{CommandBody, GroupRole, Scope, SsoProvider, State};
use rookery_proto::admin;

use crate::api::audit::About;
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, Service};
use crate::resources::keys::actions::sealing::unreadable;
use crate::resources::sso::actions::role_message;
use crate::resources::tokens::actions::{NewToken, issue};

/// How much of a list of groups or scopes an error shows.
const LISTED_BYTES: usize = 300;

pub async fn options(call: Call, _: admin::SignInOptionsRequest) -> ApiResult<admin::SignInOptions> {
    let state = call.unauthenticated().view();
    Ok(admin::SignInOptions { issuer: state.sso_provider().map(|it| it.issuer.clone()).unwrap_or_default() })
}

pub async fn begin(call: Call, r: admin::BeginSignInRequest) -> ApiResult<admin::BeginSignInReply> {
    if r.redirect_uri.is_empty() {
        return Err(ApiError::invalid("redirect_uri is missing"));
    }
    let service = call.unauthenticated();
    let provider = provider(service)?;
    let Authorization { url, state, verifier } = Authorization::new(&provider, &r.redirect_uri, &*service.tools().rng);
    Ok(admin::BeginSignInReply { url, state, verifier })
}

pub async fn finish(call: Call, r: admin::FinishSignInRequest) -> ApiResult<admin::FinishSignInReply> {
    let service = call.unauthenticated();
    let provider = provider(service)?;
    let token = match [&r.code, &r.verifier, &r.redirect_uri, &r.id_token].map(|field| !field.is_empty()) {
        [true, true, true, false] => {
            let code = Code { code: &r.code, verifier: &r.verifier, redirect_uri: &r.redirect_uri };
            exchange(&call, &provider, &code).await?
        }
        [false, false, false, true] => verify(service, r.id_token.trim(), None).await?,
        _ => return Err(ApiError::invalid("give either code, verifier and redirect_uri, or id_token")),
    };
    // A stranger's request must not cost the cluster a read, so this comes after the provider's verdict.
    let state = service.read().await?;
    let roles = roles_of(&state, &provider, &token, r.scope.trim());
    let shown = Vec::from_iter(roles.iter().flatten().map(|role| role_message(&state, role)));
    let about = shown.first().map_or_else(About::default, |it| {
        About::default().subject(&it.scope).with(format!("role={}, group={}", it.role, it.group))
    });
    let caller = call.sign_in(token.person(), roles.map(|all| all[0]), state.clone(), about)?;
    caller.count_sign_in()?;
    let new = NewToken {
        name: caller.origin.name.clone(),
        scope: caller.scope,
        grant: caller.grant,
        expires: Some(UnixMillis(caller.clock.wall().0 + provider.session_s * 1000)),
        is_session: true,
        group: shown.first().map(|it| it.group.clone()),
    };
    let admin::CreateTokenReply { token, secret } = issue(&caller, new).await?;
    Ok(admin::FinishSignInReply { token, secret, roles: shown })
}

pub async fn sign_out(call: Call, _: admin::SignOutRequest) -> ApiResult<()> {
    let caller = call.audited(Access::VIEWER, "sign out", Caller::about).await?;
    let (token, _) = caller.own_token()?;
    if !token.provenance.is_session {
        return Err(ApiError::precondition("this API token is not a session: `rookery token revoke` revokes it"));
    }
    caller.restrict(|| Ok(CommandBody::RevokeToken { id: token.id })).await
}

fn provider(service: &Service) -> ApiResult<Arc<SsoProvider>> {
    let off = || ApiError::precondition("single sign-on is off: an administrator turns it on with `rookery sso set`");
    service.view().sso_provider().cloned().ok_or_else(off)
}

/// Gets the person's claims for a code.
async fn exchange(call: &Call, provider: &SsoProvider, code: &Code<'_>) -> ApiResult<IdToken> {
    let service = call.unauthenticated();
    let tools = service.tools();
    let secret = provider.sealed_secret.as_ref().map(|sealed| tools.sealer.unseal(SECRET_PURPOSE, sealed));
    let secret = secret.transpose().map_err(|_| unreadable())?;
    let secret = secret.as_deref().map(String::from_utf8_lossy);
    let _turn = service.turn_at_provider(call.address).await?;
    let issued = redeem(&tools.outbound, provider, secret.as_deref(), code).await?;
    let mut token = verify(service, &issued.id_token, Some(&nonce_of(code.verifier))).await?;
    if !token.is_complete(provider)
        && let Some((url, access_token)) = provider.userinfo_url.as_ref().zip(issued.access_token)
    {
        token.complete(user_info(&tools.outbound, url, &access_token).await?)?;
    }
    Ok(token)
}

async fn verify(service: &Service, text: &str, nonce: Option<&str>) -> ApiResult<IdToken> {
    let attempt = || provider(service).map(|it| IdToken::verify(&it, text, nonce, service.tools().clock.wall()));
    match attempt()? {
        Err(BadIdToken::Signature) => {
            service.refresh_provider_keys().await;
            Ok(attempt()??)
        }
        verdict => Ok(verdict?),
    }
}

/// The person's highest role for each scope; at least one. That for `scope` comes first, or else the widest.
fn roles_of<'a>(
    state: &'a State,
    provider: &SsoProvider,
    token: &IdToken,
    scope: &str,
) -> ApiResult<Vec<&'a GroupRole>> {
    let refuse = |why: String| ApiError::forbidden(format!("there is no role for {}: {why}", token.person().name));
    let Some(groups) = token.groups(provider) else {
        return Err(refuse(format!("the provider sent no usable claim {:?}", provider.groups_claim)));
    };
    let mut roles = Vec::from_iter(state.group_roles().iter().filter(|it| groups.contains(&it.group.as_str())));
    if roles.is_empty() {
        return Err(refuse(format!("none of their groups has one ({})", prefix(&groups.join(", "), LISTED_BYTES))));
    }
    roles.sort_by_key(|it| (it.scope, it.grant.namespace, it.grant.broker, Reverse(it.grant.role)));
    roles.dedup_by(|one, other| one.has_scope_of(other));
    roles.sort_by_cached_key(|it| {
        let name = role_message(state, it).scope;
        let narrowness = (it.scope != Scope::All, it.grant.namespace.is_some(), it.grant.broker.is_some());
        (name != scope, narrowness, Reverse(it.grant.role), name)
    });
    let scopes = Vec::from_iter(roles.iter().map(|it| role_message(state, it).scope));
    if !scope.is_empty() && scopes[0] != scope {
        return Err(refuse(format!("the scope must be one of {}", prefix(&scopes.join(", "), LISTED_BYTES))));
    }
    Ok(roles)
}

impl From<BadIdToken> for ApiError {
    fn from(why: BadIdToken) -> Self {
        Self::new(ApiErrorKind::Unauthenticated, format!("the ID token is not valid: {why}"))
    }
}

/// Neither kind makes a client retry by itself, because a code works only once.
impl From<ProviderError> for ApiError {
    fn from(error: ProviderError) -> Self {
        match error {
            ProviderError::Refused(_) => Self::new(ApiErrorKind::Unauthenticated, error.to_string()),
            ProviderError::Failed(why) => Self::precondition(format!("this node cannot use the provider: {why}")),
        }
    }
}
