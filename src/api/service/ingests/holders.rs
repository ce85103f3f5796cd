//! Callers that show the key of an ingest instead of an API token.

use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::clock::UnixMillis;
use rookery_cluster::metadata::{KeyScope, Role, Scope, State, TokenGrant};
use rookery_ingest::log::Log;

use super::super::audit::Trail;
use super::super::authenticate::Identity;
use super::super::{Caller, Service, broker_by_id};
use crate::api::action::{Action, BrokerRef, IngestAction};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::auth::{Denied, IngestKey, is_ingest_key};

impl Service {
    /// The identity behind the key `shown`, and the current metadata that confirms the key. A key allows only actions
    /// on its own ingest.
    pub(in crate::api::service) async fn key_holder(
        &self,
        shown: &str,
        action: &Action,
    ) -> Result<(Identity, Arc<State>), ApiError> {
        // A wrong key must not cost the cluster a read.
        self.bearer(&self.0.metadata.view(), shown)?;
        let state = self.read().await?;
        let key = self.bearer(&state, shown)?;
        let namespace = broker_by_id(&state, key.ingest.broker)?.0;
        let scope = Scope::Account(namespace.account);
        let (grant, unused) = (TokenGrant { role: Role::User, namespace: Some(namespace.id) }, Trail::default());
        let caller = Caller::new(scope, grant, &state, &unused);
        let is_own = |target| caller.broker(&state, target).is_ok_and(|(_, broker)| broker.id == key.ingest.broker);
        match action {
            Action::Ingest(asked, target, name) if is_own(target) && *name == key.ingest.name => {
                if !asked.is_allowed_by(key.scopes) {
                    return Err(lacks_scope(&key));
                }
                if matches!(asked, IngestAction::CreateKey(_)) && !is_ingest_key(shown) {
                    let why = "an access token expires, so it cannot create a key: use the key itself, or an API token";
                    return Err(ApiError::new(ApiErrorKind::Forbidden, why));
                }
            }
            _ => return Err(ApiError::new(ApiErrorKind::Forbidden, "the key of an ingest covers only that ingest")),
        }
        Ok((Identity { token: None, key: Some(key.id), scope, grant }, state))
    }

    /// `action` for the ingest whose key this is.
    pub(in crate::api) fn on_own_ingest(&self, shown: &str, action: IngestAction) -> Result<Action, ApiError> {
        let state = self.0.metadata.view();
        let ingest = self.bearer(&state, shown)?.ingest;
        let (namespace, broker) = broker_by_id(&state, ingest.broker)?;
        let broker = BrokerRef::parse(&namespace.id.to_string(), &broker.id.to_string())?;
        Ok(Action::Ingest(action, broker, ingest.name.clone()))
    }

    /// This node's log for what is sent with this key or access token.
    pub(in crate::api) fn log_for(&self, shown: &str) -> Result<Arc<Log>, ApiError> {
        let unavailable = || ApiError::new(ApiErrorKind::Unavailable, "this node accepts nothing at the moment");
        let port = self.0.cluster.ingests().filter(|port| port.serves()).ok_or_else(unavailable)?;
        let key = self.bearer(&self.0.metadata.view(), shown)?;
        if !key.scopes.has(KeyScope::Ingest) {
            return Err(lacks_scope(&key));
        }
        port.log(key.ingest.id).ok_or_else(unavailable)
    }

    /// An access token with one scope of a key.
    pub(in crate::api) fn exchange(
        &self,
        shown: &str,
        scope: KeyScope,
        lifetime: Duration,
    ) -> Result<String, ApiError> {
        let state = self.0.metadata.view();
        let key = IngestKey::check(&state, shown).map_err(invalid_key)?;
        if !key.scopes.has(scope) {
            return Err(lacks_scope(&key));
        }
        let expires = UnixMillis(self.0.clock.wall().0 + lifetime.as_millis() as u64);
        Ok(key.exchange(scope, expires, &self.sealer(&state), self.0.rng.as_ref()))
    }

    pub(in crate::api::service) fn bearer(&self, state: &State, shown: &str) -> Result<IngestKey, ApiError> {
        IngestKey::check_bearer(state, &self.0.sealer, shown, self.0.clock.wall()).map_err(invalid_key)
    }
}

fn invalid_key(denied: Denied) -> ApiError {
    let why = match denied {
        Denied::Expired => "the access token has expired: exchange the key again",
        Denied::Revoked => "the key was revoked",
        _ => "no ingest has this key",
    };
    ApiError::new(ApiErrorKind::Unauthenticated, why)
}

fn lacks_scope(key: &IngestKey) -> ApiError {
    let why = format!("the scopes of this key do not allow this; it has: {}", key.scopes.names().join(", "));
    ApiError::new(ApiErrorKind::Forbidden, why)
}
