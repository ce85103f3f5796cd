//! Finds out who calls: checks the API token, and slows down whoever guesses them.

use std::sync::Arc;

use rookery_broker::budgets::Payer;
use rookery_cluster::metadata::{ApiToken, Origin, Scope, State, TokenGrant};

use super::{Call, Caller, Service};
use crate::api::action::Action;
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::refused::Why;
use crate::api::time::rfc3339;
use crate::auth::{IngestKey, TokenDenied, check_api_token, is_ingest_bearer, is_owner, named_api_token};

/// Who the audit log says it was if somebody can read a node's data folder.
const OWNER: &str = "owner of a data folder";

/// Who calls.
pub(super) struct Identity {
    /// Without it and without `key`: somebody who can read a node's data folder.
    pub(super) token: Option<Arc<ApiToken>>,
    /// The ID of an ingest's key.
    pub(super) key: Option<String>,
    /// What the token covers, and how much of that it may use.
    pub(super) scope: Scope,
    pub(super) grant: TokenGrant,
}

impl Identity {
    /// Who the audit log says it was.
    pub(super) fn origin(&self, call: &Call<'_>) -> Origin {
        let (token, name) = match &self.token {
            Some(token) => (Some(token.id), token.name.clone()),
            None => (None, self.key.as_ref().map_or(OWNER.to_owned(), |id| format!("ingest key {id}"))),
        };
        Origin { token, name, address: call.address, protocol: call.door }
    }
}

impl<'a> Caller<'a> {
    /// The caller's API token. The owner of a data folder and the holder of an ingest's key have none.
    pub(super) fn own_token(self) -> Option<&'a Arc<ApiToken>> {
        named_api_token(self.state, self.credential?)
    }
}

impl Service {
    /// Who pays for the memory of a request with this API token or ingest key, if this node knows it to be valid. That
    /// allows the request nothing.
    pub(in crate::api) fn payer(&self, shown: &str) -> Option<Payer> {
        let (state, now) = (self.0.metadata.view(), self.0.clock.wall());
        if is_ingest_bearer(shown) {
            let key = IngestKey::check_bearer(&state, &self.0.sealer, shown, now).ok()?;
            return Some(Payer::Broker(key.ingest.broker));
        }
        if is_owner(&self.0.sealer, shown, now) {
            return Some(Payer::Cluster);
        }
        Some(match check_api_token(&state, shown, now).ok()?.scope {
            Scope::All => Payer::Cluster,
            Scope::Account(account) => Payer::Account(account),
        })
    }

    /// Who asks for `action`, and a state that confirms it.
    pub(super) async fn identify(&self, call: &Call<'_>, action: &Action) -> Result<(Identity, Arc<State>), ApiError> {
        match call.token.filter(|token| is_ingest_bearer(token)) {
            Some(key) => self.key_holder(key, action).await,
            // `Status` and `Members` also answer without a majority. They show only what this node knows.
            None => self.authenticate(call, matches!(action, Action::Status | Action::Members)).await,
        }
    }

    /// Who calls, and a state that confirms it. This node may not know yet that a token was created or revoked, so it asks
    /// the cluster. With `here`, its own copy of the metadata is enough.
    pub(super) async fn authenticate(&self, call: &Call<'_>, here: bool) -> Result<(Identity, Arc<State>), ApiError> {
        let denied = |why: &str| ApiError::new(ApiErrorKind::Unauthenticated, why);
        let Some(token) = call.token else {
            self.0.refused.count(Why::Missing);
            return Err(denied("no API token: send it as `authorization: Bearer TOKEN`"));
        };
        let now = self.0.clock.wall();
        if is_owner(&self.0.sealer, token, now) {
            let state = if here { self.0.metadata.view() } else { self.read().await? };
            return Ok((Identity { token: None, key: None, scope: Scope::All, grant: TokenGrant::default() }, state));
        }
        let check = |state: Arc<State>| {
            check_api_token(&state, token, now).map(|found| {
                let (scope, grant) = (found.scope, state.grant(found.id));
                (Identity { token: Some(found), key: None, scope, grant }, state)
            })
        };
        let checked = match check(self.0.metadata.view()) {
            Ok(known) if here => Ok(known),
            Ok(_) => check(self.read().await?),
            Err(TokenDenied::Unknown) => {
                self.wait_for_turn(call).await?;
                let checked = check(self.read().await?);
                if let (Ok(_), Some(from)) = (&checked, call.address) {
                    self.0.guesses.forgive(from);
                }
                checked
            }
            Err(TokenDenied::Malformed) => {
                self.wait_for_turn(call).await?;
                Err(TokenDenied::Malformed)
            }
            expired => expired,
        };
        let why = match checked {
            Ok((identity, state)) => {
                if let Some(token) = &identity.token {
                    self.0.uses.note(&state, token.id, now);
                }
                return Ok((identity, state));
            }
            Err(why) => why,
        };
        self.0.refused.count(match why {
            TokenDenied::Malformed => Why::Malformed,
            TokenDenied::Unknown => Why::Unknown,
            TokenDenied::Expired => Why::Expired,
        });
        let state = self.0.metadata.view();
        Err(match named_api_token(&state, token).map(|token| (&token.name, token.expires)) {
            // The caller knows the secret, so they may learn the token's name.
            Some((name, Some(at))) if why == TokenDenied::Expired => {
                denied(&format!("the API token {name:?} expired on {}", rfc3339(at)))
            }
            _ => denied(&why.to_string()),
        })
    }

    /// Refuses a caller whose API token or key has been revoked since the call began (P2). This node's copy of the
    /// metadata is enough, because a revocation succeeds only when every node has it.
    pub(super) fn check_again(&self, caller: Caller<'_>) -> Result<(), ApiError> {
        let state = self.0.metadata.view();
        match caller.credential {
            Some(key) if is_ingest_bearer(key) => self.bearer(&state, key).map(drop),
            _ if caller.own_token().is_some_and(|token| state.token(token.id).is_none()) => {
                self.0.refused.count(Why::Unknown);
                Err(ApiError::new(ApiErrorKind::Unauthenticated, "the API token was revoked during this call"))
            }
            _ => Ok(()),
        }
    }

    /// Waits if many wrong tokens came from the caller's address. A valid token waits only if it was created a moment ago
    /// through another node.
    async fn wait_for_turn(&self, call: &Call<'_>) -> Result<(), ApiError> {
        let Some(address) = call.address else { return Ok(()) };
        let Some(wait) = self.0.guesses.turn(address, self.0.clock.now()) else {
            self.0.refused.count(Why::TooMany);
            let message =
                "too many wrong API tokens come from your address: check yours, and try again in some seconds";
            return Err(ApiError::new(ApiErrorKind::TooMany, message));
        };
        if !wait.is_zero() {
            tracing::warn!(%address, "somebody sends one wrong API token after another; the answers come slowly now");
            tokio::time::sleep(wait).await;
        }
        Ok(())
    }
}
