//! Commands about API tokens with roles, single sign-on, and the audit log.

use std::sync::Arc;

use rookery_base::clock::UnixMillis;
use rookery_base::ids::TokenId;
use serde::{Deserialize, Serialize};

use super::apply::{Answer, Cx};
use super::audit::{self, AuditEvent, Ended};
use super::command::CommandBody;
use super::outcome::Outcome;
use super::provenance::{self, Provenance};
use super::roles::{self, TokenGrant};
use super::sso::{self, SsoChange};
use super::state::State;
use super::tokens::{ApiToken, Scope};

/// A command about administrators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Administer {
    /// Creates an API token that may do less than everything in its scope.
    CreateToken {
        id: TokenId,
        hash: [u8; 32],
        name: String,
        scope: Scope,
        expires: Option<UnixMillis>,
        grant: TokenGrant,
    },
    /// Carries out `change`, and writes to the audit log who asked for it and what came of it.
    Audited { event: AuditEvent, change: Box<CommandBody> },
    /// Writes something to the audit log that changes nothing else.
    Note { event: AuditEvent, ended: Ended },
    /// These API tokens were used at these times.
    Used { tokens: Vec<(TokenId, UnixMillis)> },
    /// Creates an API token with its provenance.
    IssueToken(Box<ApiToken>),
    /// Revokes all of these API tokens or none; see [`State::revoked_with`].
    RevokeTokens { ids: Vec<TokenId>, cascade: bool },
    /// Changes single sign-on.
    Sso(SsoChange),
}

impl State {
    /// See [`ApiToken::last_used`].
    pub fn last_used(&self, token: TokenId) -> Option<UnixMillis> {
        self.token(token)?.last_used
    }
}

pub(super) fn run(state: &mut State, cx: Cx, command: &Administer) -> Answer {
    match command {
        Administer::CreateToken { id, hash, name, scope, expires, grant } => {
            let (name, created_on) = (name.clone(), cx.at);
            let (id, hash, scope, expires) = (*id, *hash, *scope, *expires);
            let (grant, last_used) = (grant.if_limited(), None);
            let provenance = Provenance::default();
            let token = ApiToken { id, hash, name, scope, created_on, expires, grant, last_used, provenance };
            roles::create(state, cx, token)
        }
        Administer::IssueToken(token) => provenance::issue(state, cx, token),
        Administer::RevokeTokens { ids, cascade } => provenance::revoke(state, cx, ids, *cascade),
        Administer::Sso(change) => sso::run(state, cx, change),
        Administer::Audited { event, change } => audit::carry_out(state, cx, event, change),
        Administer::Note { event, ended } => {
            audit::note(state, cx, event, ended.clone());
            Ok(Outcome::Done)
        }
        Administer::Used { tokens } => {
            for (token, at) in tokens {
                if let Some(token) = state.tokens.get_mut(token).map(Arc::make_mut) {
                    token.last_used = token.last_used.max(Some(*at));
                }
            }
            Ok(Outcome::Done)
        }
    }
}
