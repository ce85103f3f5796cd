//! Finds out who calls: checks the API token or the key of an ingest, and slows down whoever guesses tokens.

use std::sync::Arc;
use std::time::Duration;

use rookery_base::rate::Rate;
use rookery_broker::budgets::Payer;
use rookery_edge::auth::{
    Denied, IngestKey, TokenDenied, check_api_token, is_ingest_bearer, is_ingest_key, is_owner, named_api_token,
};
use rookery_edge::throttle::network;
use rookery_metadata::{ApiToken, KeyScope, Level, Name, Origin, Person, Role, Scope, State, TokenGrant};

use super::parse::BrokerRef;
use super::refused::Why;
use super::{ApiError, ApiErrorKind, ApiResult, Call, Caller, Service, broker_by_id, rfc3339};

/// Who the audit log says it was if somebody can read a node's data folder.
const OWNER: &str = "owner of a data folder";
/// How fast wrong tokens from one address are refused. If a call would have to wait longer than `wait`, it is refused at once,
/// and the node does not ask the cluster about its token.
pub(super) const WRONG_TOKENS: Rate = Rate { every: Duration::from_secs(1), burst: 20, wait: Duration::from_secs(5) };

/// Who calls.
#[derive(Clone)]
pub(super) struct Identity {
    /// Without it, `key` and `person`: somebody who can read a node's data folder.
    pub token: Option<Arc<ApiToken>>,
    /// The ID of an ingest's key.
    pub key: Option<String>,
    /// The person who has signed in, or is signing in.
    pub person: Option<Person>,
    /// What the token covers, and how much of that it may use.
    pub scope: Scope,
    pub grant: TokenGrant,
}

impl Identity {
    /// Who the audit log says it was.
    pub fn origin(&self, call: &Call, state: &State) -> Origin {
        let mut origin = Origin {
            token: self.token.as_ref().map(|token| token.id),
            name: self.name(),
            address: call.address,
            protocol: call.protocol,
            ..Origin::default()
        };
        if state.level() >= Level::SIGN_IN {
            origin.person = self.person.clone().map(Box::new);
            origin.has_one_broker = self.grant.broker.is_some() || self.key.is_some();
        }
        origin
    }

    /// Anybody can choose the name of a link or a token, so the name also says who is responsible for it.
    fn name(&self) -> String {
        match (&self.token, &self.person) {
            (Some(token), _) if token.provenance.group.is_some() => token.name.clone(),
            (Some(token), _) if token.provenance.is_session => {
                format!("{} (link from {})", token.name, token.provenance.created_by)
            }
            (Some(token), Some(person)) => format!("{} (token of {})", token.name, person.name),
            (Some(token), None) => token.name.clone(),
            (None, Some(person)) => person.name.clone(),
            (None, None) => self.key.as_ref().map_or(OWNER.to_owned(), |id| format!("ingest key {id}")),
        }
    }
}

/// Which keys an action accepts instead of an API token.
pub(crate) struct KeyRule {
    /// The key must belong to this ingest of this broker.
    pub broker: BrokerRef,
    pub ingest: Name,
    /// It must have one of these scopes.
    pub scopes: &'static [KeyScope],
    /// Whether the action creates a key. An access token may not do that.
    pub creates_key: bool,
}

impl Service {
    /// Who pays for the memory of a request with this API token or ingest key, if this node knows it to be valid. That
    /// allows the request nothing.
    pub(super) fn payer(&self, shown: &str) -> Option<Payer> {
        let (state, now) = (self.view(), self.tools().clock.wall());
        if is_ingest_bearer(shown) {
            let key = IngestKey::check_bearer(&state, &self.tools().sealer, shown, now).ok()?;
            return Some(Payer::Broker(key.ingest.broker));
        }
        if is_owner(&self.tools().sealer, shown, now) {
            return Some(Payer::Cluster);
        }
        Some(match check_api_token(&state, shown, now).ok()?.scope {
            Scope::All => Payer::Cluster,
            Scope::Account(account) => Payer::Account(account),
        })
    }

    /// Who calls, and a state that confirms it. This node may not know yet that a token was created or revoked, so it asks
    /// the cluster. With `is_local`, its own copy of the metadata is enough.
    pub(super) async fn identify(&self, call: &Call, is_local: bool) -> ApiResult<(Identity, Arc<State>)> {
        if let Some(identity) = &self.0.dry_run {
            return Ok((identity.clone(), self.view()));
        }
        match call.token.as_deref().filter(|token| is_ingest_bearer(token)) {
            Some(key) => self.key_holder(key, call.key.as_ref()).await,
            None => self.token_holder(call, is_local).await,
        }
    }

    async fn token_holder(&self, call: &Call, is_local: bool) -> ApiResult<(Identity, Arc<State>)> {
        let denied = |why: &str| ApiError::new(ApiErrorKind::Unauthenticated, why);
        let Some(token) = call.token.as_deref() else {
            self.0.refused.count(Why::Missing);
            return Err(denied("no API token: send it as `authorization: Bearer TOKEN`"));
        };
        let now = self.tools().clock.wall();
        if is_owner(&self.tools().sealer, token, now) {
            let state = if is_local { self.view() } else { self.read().await? };
            return Ok((
                Identity { token: None, key: None, person: None, scope: Scope::All, grant: TokenGrant::default() },
                state,
            ));
        }
        let check = |state: Arc<State>| {
            check_api_token(&state, token, now).map(|found| {
                let (scope, grant) = (found.scope, state.grant(found.id));
                let person = found.provenance.person.clone();
                (Identity { token: Some(found), key: None, person, scope, grant }, state)
            })
        };
        let checked = match check(self.view()) {
            Ok(known) if is_local => Ok(known),
            Ok(_) => check(self.read().await?),
            Err(TokenDenied::Unknown) => {
                self.wait_for_turn(call).await?;
                let checked = check(self.read().await?);
                if let (Ok(_), Some(from)) = (&checked, call.address) {
                    self.0.wrong_tokens.forgive((), network(from));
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
        let state = self.view();
        Err(match named_api_token(&state, token).map(|token| (token, token.expires)) {
            Some((token, Some(at))) if why == TokenDenied::Expired && token.provenance.is_session => {
                denied(&format!("your session expired on {}: sign in again", rfc3339(at)))
            }
            // The caller knows the secret, so they may learn the token's name.
            Some((token, Some(at))) if why == TokenDenied::Expired => {
                denied(&format!("the API token {:?} expired on {}", token.name, rfc3339(at)))
            }
            _ => denied(&why.to_string()),
        })
    }

    async fn key_holder(&self, shown: &str, rule: Option<&KeyRule>) -> ApiResult<(Identity, Arc<State>)> {
        // A wrong key must not cost the cluster a read.
        self.ingest_key(&self.view(), shown)?;
        let state = self.read().await?;
        let key = self.ingest_key(&state, shown)?;
        let (namespace, _) = broker_by_id(&state, key.ingest.broker)?;
        let is_own = |rule: &&KeyRule| {
            let broker = rule.broker.find(&state).map(|broker| broker.id);
            broker == Some(key.ingest.broker) && rule.ingest == key.ingest.name
        };
        let rule = rule.filter(is_own);
        let rule = rule.ok_or_else(|| ApiError::forbidden("the key of an ingest covers only that ingest"))?;
        if !rule.scopes.iter().any(|scope| key.scopes.has(*scope)) {
            return Err(lacks_scope(&key));
        }
        if rule.creates_key && !is_ingest_key(shown) {
            let why = "an access token expires, so it cannot create a key: use the key itself, or an API token";
            return Err(ApiError::forbidden(why));
        }
        let grant = TokenGrant { role: Role::User, namespace: Some(namespace.id), broker: None };
        Ok((
            Identity { token: None, key: Some(key.id), person: None, scope: Scope::Account(namespace.account), grant },
            state,
        ))
    }

    /// The key of an ingest that `shown` is, or that it is an access token of.
    pub(crate) fn ingest_key(&self, state: &State, shown: &str) -> ApiResult<IngestKey> {
        IngestKey::check_bearer(state, &self.tools().sealer, shown, self.tools().clock.wall()).map_err(invalid_key)
    }

    /// Refuses a caller whose API token or key has been revoked since the call began (P2). This node's copy of the
    /// metadata is enough, because a revocation succeeds only when every node has it.
    pub(super) fn check_again(&self, caller: &Caller) -> ApiResult<()> {
        let state = self.view();
        match &caller.call.token {
            Some(key) if is_ingest_bearer(key) => self.ingest_key(&state, key).map(drop),
            _ if caller.token.as_ref().is_some_and(|token| state.token(token.id).is_none()) => {
                self.0.refused.count(Why::Unknown);
                Err(ApiError::new(ApiErrorKind::Unauthenticated, "the API token was revoked during this call"))
            }
            _ => Ok(()),
        }
    }

    /// Waits if many wrong tokens came from the caller's address. A valid token waits only if it was created a moment ago
    /// through another node.
    async fn wait_for_turn(&self, call: &Call) -> ApiResult<()> {
        let Some(address) = call.address else { return Ok(()) };
        let Some(wait) = self.0.wrong_tokens.turn((), network(address), self.tools().clock.now()) else {
            self.0.refused.count(Why::TooMany);
            let message =
                "too many wrong API tokens come from your address: check yours, and try again in some seconds";
            return Err(ApiError::new(ApiErrorKind::TooMany, message));
        };
        if !wait.is_zero() {
            tracing::warn!(%address, "repeated requests with invalid API tokens; responses to them are now delayed");
            tokio::time::sleep(wait).await;
        }
        Ok(())
    }
}

pub fn invalid_key(denied: Denied) -> ApiError {
    let why = match denied {
        Denied::Expired => "the access token has expired: exchange the key again",
        Denied::Revoked => "the key was revoked",
        _ => "no ingest has this key",
    };
    ApiError::new(ApiErrorKind::Unauthenticated, why)
}

pub fn lacks_scope(key: &IngestKey) -> ApiError {
    let why = format!("the scopes of this key do not allow this; it has: {}", key.scopes.names().join(", "));
    ApiError::forbidden(why)
}
