//! Actions on the settings of single sign-on. A change returns when every node has ended the affected sessions (P2).

use std::ops::RangeInclusive;

use rookery_edge::outbound::without_secrets;
use rookery_edge::sso::{SECRET_PURPOSE, discover};
use rookery_metadata::{Administer, CommandBody, GroupRole, Role, Scope, SsoChange, State};
use rookery_proto::admin::{self, SsoSettings};

use crate::api::parse::{self, BrokerRef};
use crate::api::{Access, ApiError, ApiResult, Call, Caller, Writer};
use crate::resources::clients::actions::Owners;
use crate::resources::tokens::actions::{covered, names, role};

const OPERATOR: Access = Access::ADMIN.of_cluster();
/// The possible lifetimes of a session, in seconds.
pub const SESSION_S: RangeInclusive<u64> = 60..=30 * 24 * 3600;
const DEFAULT_SESSION_S: u64 = 8 * 3600;
const DEFAULT_GROUPS_CLAIM: &str = "groups";
/// The scope of a role for the whole cluster.
const CLUSTER: &str = "*";
/// The beginning of the scope of a role for one account.
const ACCOUNT: &str = "account:";

pub async fn describe(call: Call, _: admin::DescribeSsoRequest) -> ApiResult<SsoSettings> {
    Ok(message(&call.read(OPERATOR).await?.state))
}

pub async fn set_provider(call: Call, r: admin::SetSsoProviderRequest) -> ApiResult<SsoSettings> {
    let session_s = r.session_s.unwrap_or(DEFAULT_SESSION_S);
    if !SESSION_S.contains(&session_s) {
        return Err(ApiError::invalid("a session can last from 1 minute to 30 days"));
    }
    let claim = if r.groups_claim.trim().is_empty() { DEFAULT_GROUPS_CLAIM } else { r.groups_claim.trim() };
    let about = |it: &Caller| {
        let details = format!("client_id={}, groups_claim={claim}, session={session_s}s", r.client_id);
        let about = it.about().subject(without_secrets(&r.issuer)).with(details);
        about.secret("client_secret", !r.client_secret.is_empty())
    };
    let caller = call.change(OPERATOR, "set sign-in provider", &r.request_id, about).await?;
    let found = discover(&caller.outbound, r.issuer.trim()).await;
    let mut provider = found.map_err(|why| ApiError::invalid(format!("issuer: {why}")))?;
    provider.client_id = r.client_id.trim().to_owned();
    provider.groups_claim = claim.to_owned();
    provider.session_s = session_s;
    if !r.oauth_scopes.is_empty() {
        let further = r.oauth_scopes.iter().flat_map(|it| it.split_whitespace()).filter(|it| *it != "openid");
        provider.oauth_scopes = Vec::from_iter(["openid"].into_iter().chain(further)).join(" ");
    }
    if !r.client_secret.is_empty() {
        let sealer = caller.sealer_for(&caller.state);
        let sealed = sealer.seal(SECRET_PURPOSE, r.client_secret.trim().as_bytes(), caller.rng.as_ref());
        provider.sealed_secret = Some(sealed.into());
    }
    apply(&caller, SsoChange::SetProvider(Some(provider.into()))).await
}

pub async fn remove_provider(call: Call, r: admin::RemoveSsoProviderRequest) -> ApiResult<SsoSettings> {
    let caller = call.change(OPERATOR, "remove sign-in provider", &r.request_id, Caller::about).await?;
    apply(&caller, SsoChange::SetProvider(None)).await
}

pub async fn grant(call: Call, r: admin::GroupRoleRequest) -> ApiResult<SsoSettings> {
    if r.role.trim().is_empty() {
        return Err(ApiError::invalid("role is missing"));
    }
    let role = role(&r.role)?;
    let about = |it: &Caller| it.about().subject(&r.group).with(format!("role={}, scope={}", role.name(), r.scope));
    let caller = call.change(OPERATOR, "grant group role", &r.request_id, about).await?;
    apply(&caller, SsoChange::Grant(group_role(&caller, &r, role)?)).await
}

pub async fn revoke(call: Call, r: admin::GroupRoleRequest) -> ApiResult<SsoSettings> {
    if !r.role.is_empty() {
        return Err(ApiError::invalid("give no role: a group has only one for each scope"));
    }
    let about = |it: &Caller| it.about().subject(&r.group).setting("scope", Some(&r.scope));
    let caller = call.change(OPERATOR, "revoke group role", &r.request_id, about).await?;
    apply(&caller, SsoChange::Revoke(group_role(&caller, &r, Role::Viewer)?)).await
}

async fn apply(caller: &Writer, change: SsoChange) -> ApiResult<SsoSettings> {
    Ok(message(&caller.apply(|| Ok(CommandBody::Administer(Administer::Sso(change)))).await?.state))
}

fn group_role(caller: &Caller, r: &admin::GroupRoleRequest, role: Role) -> ApiResult<GroupRole> {
    let text = r.scope.trim();
    let invalid = || ApiError::invalid("scope must be `*` for the cluster, account:ID, NAMESPACE or NAMESPACE/BROKER");
    let (account, owners) = if text == CLUSTER {
        (None, Owners::All)
    } else if let Some(id) = text.strip_prefix(ACCOUNT) {
        (Some(parse::account(id)?.ok_or_else(invalid)?), Owners::All)
    } else if let Some((namespace, broker)) = text.split_once('/') {
        (None, Owners::Broker(BrokerRef::parse(namespace, broker).map_err(|_| invalid())?))
    } else {
        (None, Owners::Namespace(parse::namespace(text).map_err(|_| invalid())?))
    };
    let (scope, grant) = covered(caller, account, &owners, role)?;
    Ok(GroupRole { group: r.group.trim().to_owned(), scope, grant })
}

pub fn role_message(state: &State, role: &GroupRole) -> admin::GroupRole {
    let scope = match (role.scope, names(state, role.grant)) {
        (_, (Some(namespace), Some(broker))) => format!("{namespace}/{broker}"),
        (_, (Some(namespace), None)) => namespace,
        (Scope::Account(id), _) => format!("{ACCOUNT}{id}"),
        (Scope::All, _) => CLUSTER.to_owned(),
    };
    admin::GroupRole { group: role.group.clone(), role: role.grant.role.name().to_owned(), scope }
}

fn message(state: &State) -> SsoSettings {
    let provider = state.sso_provider().cloned().unwrap_or_default();
    SsoSettings {
        issuer: provider.issuer.clone(),
        client_id: provider.client_id.clone(),
        has_client_secret: provider.sealed_secret.is_some(),
        oauth_scopes: provider.oauth_scopes.split_whitespace().map(str::to_owned).collect(),
        groups_claim: provider.groups_claim.clone(),
        session_s: provider.session_s,
        roles: state.group_roles().iter().map(|role| role_message(state, role)).collect(),
    }
}
