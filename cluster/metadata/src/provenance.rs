//! Who created each API token, and revocations that follow the chain of creators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_base::ids::TokenId;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::outcome::{Outcome, Refused};
use super::state::State;
use super::tokens::{self, ApiToken};
use super::{roles, sso};

/// Maximum number of sessions of one person. A further sign-in ends the oldest.
pub const MAX_SESSIONS_OF_PERSON: usize = 64;

/// Somebody who has signed in by OpenID Connect. Issuer and subject identify them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    pub issuer: String,
    pub subject: String,
    /// Their e-mail address or user name.
    pub name: String,
}

/// Where an API token comes from. It is empty for the first token of a cluster, and for those of earlier releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// The creator, as the audit log names them.
    pub created_by: String,
    /// The nearest token in the chain of creators that still exists.
    pub parent: Option<TokenId>,
    /// The person whose sign-in began that chain.
    pub person: Option<Person>,
    /// A session is deleted after it has expired. The tokens that it created always end with it.
    pub is_session: bool,
    /// For the session of a sign-in: the group whose role it has.
    pub group: Option<String>,
}

impl State {
    /// The tokens that a revocation of `ids` removes. With `cascade`, that includes all their descendants.
    pub fn revoked_with(&self, ids: &[TokenId], cascade: bool) -> BTreeSet<TokenId> {
        let mut children = BTreeMap::<TokenId, Vec<TokenId>>::new();
        for token in self.tokens() {
            if let Some(parent) = token.provenance.parent {
                children.entry(parent).or_default().push(token.id);
            }
        }
        let named = ids.iter().filter_map(|id| self.token(*id));
        let mut found = BTreeSet::from_iter(named.clone().map(|token| token.id));
        let mut parents = Vec::from_iter(named.filter(|it| cascade || it.provenance.is_session).map(|it| it.id));
        while let Some(parent) = parents.pop() {
            let created = children.remove(&parent).unwrap_or_default();
            found.extend(&created);
            parents.extend(created);
        }
        found
    }
}

pub(super) fn issue(state: &mut State, cx: Cx, token: &ApiToken) -> Answer {
    // Otherwise a token that is created during a cascading revocation would survive it.
    if token.provenance.parent.is_some_and(|parent| state.token(parent).is_none()) {
        return Err(Refused::precondition("the API token was revoked during this call"));
    }
    if !sso::allows(state, token) {
        return Err(Refused::precondition("single sign-on was changed meanwhile: sign in again"));
    }
    let mut changed = state.clone();
    if token.provenance.is_session {
        remove(&mut changed, cx, &outdated_sessions(state, cx, token), true);
    }
    let outcome = roles::create(&mut changed, cx, ApiToken { created_on: cx.at, ..token.clone() })?;
    *state = changed;
    Ok(outcome)
}

/// The sessions that have expired, and those that must make room for `new`.
fn outdated_sessions(state: &State, cx: Cx, new: &ApiToken) -> Vec<TokenId> {
    let sessions = state.tokens().filter(|it| it.provenance.is_session);
    let (mut outdated, mut valid): (Vec<_>, Vec<_>) =
        sessions.partition(|it| it.expires.is_some_and(|expires| expires <= cx.at));
    if let Some(subject) = signed_in_subject(new) {
        valid.retain(|it| signed_in_subject(it) == Some(subject));
        valid.sort_by_key(|it| it.created_on);
        outdated.extend(valid.into_iter().rev().skip(MAX_SESSIONS_OF_PERSON - 1));
    }
    outdated.into_iter().map(|it| it.id).collect()
}

fn signed_in_subject(token: &ApiToken) -> Option<&str> {
    match &token.provenance {
        Provenance { person: Some(person), group: Some(_), .. } => Some(&person.subject),
        _ => None,
    }
}

pub(super) fn revoke(state: &mut State, cx: Cx, ids: &[TokenId], cascade: bool) -> Answer {
    if let Some(id) = ids.iter().find(|id| state.token(**id).is_none()) {
        return Err(Refused::not_found(format!("there is no API token {id}")));
    }
    remove(state, cx, ids, cascade);
    Ok(Outcome::Done)
}

/// A token that outlives its parent gets the next ancestor instead, so that a later cascade still finds it.
pub(super) fn remove(state: &mut State, cx: Cx, ids: &[TokenId], cascade: bool) {
    let before = state.clone();
    let removed = before.revoked_with(ids, cascade);
    for token in before.tokens() {
        if removed.contains(&token.id) {
            tokens::remove(state, cx, token.id);
        } else if token.provenance.parent.is_some_and(|parent| removed.contains(&parent)) {
            let ancestors = std::iter::successors(token.provenance.parent, |id| before.token(*id)?.provenance.parent);
            let mut token = ApiToken::clone(token);
            token.provenance.parent = ancestors.take(removed.len() + 1).find(|id| !removed.contains(id));
            state.tokens.insert(token.id, Arc::new(token));
        }
    }
}
