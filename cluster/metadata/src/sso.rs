//! Single sign-on for administrators: the OpenID Connect provider, and the roles of its groups.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::brokers::MAX_URL_BYTES;
use super::brokers::login::{LoginKey, check_keys};
use super::outcome::{Outcome, Refused};
use super::provenance;
use super::roles::{self, TokenGrant};
use super::state::State;
use super::tokens::{ApiToken, Scope};

/// Maximum number of [`GroupRole`]s.
const MAX_GROUP_ROLES: usize = 2000;
/// Maximum length of an issuer, a client ID, a group, the name of a claim, and all OAuth scopes together, in bytes.
const MAX_TEXT_BYTES: usize = 512;
/// Maximum length of the encrypted client secret, in bytes.
const MAX_SECRET_BYTES: usize = 2048;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sso {
    provider: Option<Arc<SsoProvider>>,
    roles: Arc<Vec<GroupRole>>,
}

/// An OpenID Connect provider. The issuer and the URLs are those of its discovery document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SsoProvider {
    pub issuer: String,
    pub client_id: String,
    /// Encrypted with the master key. `None` for a public client.
    pub sealed_secret: Option<Bytes>,
    /// The secret goes into the body of a request, because the provider lacks HTTP basic authentication.
    pub posts_secret: bool,
    /// Separated by spaces.
    pub oauth_scopes: String,
    pub groups_claim: String,
    /// The lifetime of a session, in seconds.
    pub session_s: u64,
    pub authorization_url: String,
    pub token_url: String,
    pub userinfo_url: Option<String>,
    pub keys_url: String,
    pub keys: Vec<LoginKey>,
}

/// What the members of a group may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRole {
    pub group: String,
    pub scope: Scope,
    pub grant: TokenGrant,
}

/// A change of single sign-on. A backup consists of them too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SsoChange {
    SetProvider(Option<Box<SsoProvider>>),
    /// Replaces the keys, if the provider still has them from this URL.
    SetKeys(String, Vec<LoginKey>),
    /// Replaces the encrypted secret, if it is still `old`.
    Reseal {
        old: Bytes,
        new: Bytes,
    },
    /// Adds a role, or replaces the group's role for the same scope.
    Grant(GroupRole),
    /// Removes the group's role for this scope, whichever role it is.
    Revoke(GroupRole),
}

impl GroupRole {
    /// Whether both are for the same broker, namespace or account, or both for the cluster.
    pub fn has_scope_of(&self, other: &Self) -> bool {
        self.scope == other.scope && self.grant == TokenGrant { role: self.grant.role, ..other.grant }
    }
}

impl SsoProvider {
    fn check(&self) -> Result<(), Refused> {
        check_text("the issuer", &self.issuer)?;
        check_text("the client ID", &self.client_id)?;
        check_text("the list of OAuth scopes", &self.oauth_scopes)?;
        check_text("the groups claim", &self.groups_claim)?;
        let mut urls = [&self.authorization_url, &self.token_url, &self.keys_url].into_iter().chain(&self.userinfo_url);
        if urls.any(|url| url.len() > MAX_URL_BYTES) {
            return Err(Refused::invalid(format!("a URL of the provider has more than {MAX_URL_BYTES} bytes")));
        }
        if self.sealed_secret.as_ref().is_some_and(|it| it.len() > MAX_SECRET_BYTES) {
            return Err(Refused::invalid("the client secret is too long"));
        }
        check_keys(&self.keys)
    }

    /// The settings that decide who a person is. Sessions end when they change.
    fn identity(&self) -> [&str; 3] {
        [&self.issuer, &self.client_id, &self.groups_claim]
    }
}

fn check_text(what: &str, text: &str) -> Result<(), Refused> {
    if !(1..=MAX_TEXT_BYTES).contains(&text.len()) || text.contains(char::is_control) {
        return Err(Refused::invalid(format!(
            "{what} must have 1 to {MAX_TEXT_BYTES} bytes and no control characters"
        )));
    }
    Ok(())
}

impl State {
    /// `None` if single sign-on is off.
    pub fn sso_provider(&self) -> Option<&Arc<SsoProvider>> {
        self.sso.provider.as_ref()
    }

    /// The roles of the provider's groups, the oldest first.
    pub fn group_roles(&self) -> &[GroupRole] {
        &self.sso.roles
    }
}

pub(super) fn run(state: &mut State, cx: Cx, change: &SsoChange) -> Answer {
    match change {
        SsoChange::SetProvider(new) => {
            new.as_deref().map_or(Ok(()), SsoProvider::check)?;
            if state.sso_provider().map(|it| it.identity()) != new.as_ref().map(|it| it.identity()) {
                end_sessions(state, cx, |token| token.provenance.group.is_some());
            }
            state.sso.provider = new.clone().map(Arc::from);
        }
        SsoChange::SetKeys(url, keys) => {
            check_keys(keys)?;
            if let Some(provider) = state.sso.provider.as_mut().filter(|it| it.keys_url == *url) {
                Arc::make_mut(provider).keys.clone_from(keys);
            }
        }
        SsoChange::Reseal { old, new } => {
            if let Some(provider) = state.sso.provider.as_mut().filter(|it| it.sealed_secret.as_ref() == Some(old)) {
                Arc::make_mut(provider).sealed_secret = Some(new.clone());
            }
        }
        SsoChange::Grant(role) => grant(state, cx, role)?,
        SsoChange::Revoke(role) => {
            if !revoke(state, cx, role) {
                return Err(Refused::not_found(format!("the group {:?} has no role for this scope", role.group)));
            }
        }
    }
    Ok(Outcome::Done)
}

fn grant(state: &mut State, cx: Cx, role: &GroupRole) -> Result<(), Refused> {
    check_text("a group", &role.group)?;
    if !roles::scope_exists(state, role.scope, role.grant) {
        return Err(Refused::not_found("the account, namespace or broker does not exist"));
    }
    if state.sso.roles.contains(role) {
        return Ok(());
    }
    if !revoke(state, cx, role) && state.sso.roles.len() >= MAX_GROUP_ROLES {
        return Err(Refused::limit(format!("groups have at most {MAX_GROUP_ROLES} roles: revoke some first")));
    }
    Arc::make_mut(&mut state.sso.roles).push(role.clone());
    Ok(())
}

/// Returns whether the group had a role for this scope.
fn revoke(state: &mut State, cx: Cx, role: &GroupRole) -> bool {
    let found = state.sso.roles.iter().position(|it| it.group == role.group && it.has_scope_of(role));
    let Some(at) = found else { return false };
    let old = Arc::make_mut(&mut state.sso.roles).remove(at);
    end_sessions(state, cx, |token| role_of(token).as_ref() == Some(&old));
    true
}

fn end_sessions(state: &mut State, cx: Cx, ends: impl Fn(&ApiToken) -> bool) {
    let ids = Vec::from_iter(state.tokens().filter(|token| ends(token)).map(|token| token.id));
    provenance::remove(state, cx, &ids, true);
}

/// `None` unless the token is the session of a sign-in.
fn role_of(token: &ApiToken) -> Option<GroupRole> {
    let group = token.provenance.group.clone()?;
    Some(GroupRole { group, scope: token.scope, grant: token.grant.unwrap_or_default() })
}

/// False for the session of a sign-in whose provider or role is gone.
pub(super) fn allows(state: &State, token: &ApiToken) -> bool {
    let Some(role) = role_of(token) else { return true };
    let issuer = token.provenance.person.as_ref().map(|person| &person.issuer);
    state.sso_provider().is_some_and(|it| Some(&it.issuer) == issuer) && state.sso.roles.contains(&role)
}

/// Removes the roles for accounts, namespaces and brokers that were deleted.
pub(super) fn forget_deleted(state: &mut State) {
    let left = state.sso.roles.iter().filter(|it| roles::scope_exists(state, it.scope, it.grant));
    state.sso.roles = Arc::new(left.cloned().collect());
}

/// The entries of a backup.
pub(super) fn entries(state: &State) -> impl Iterator<Item = SsoChange> {
    let provider = state.sso_provider().map(|it| SsoChange::SetProvider(Some(Box::new(SsoProvider::clone(it)))));
    provider.into_iter().chain(state.sso.roles.iter().cloned().map(SsoChange::Grant))
}
