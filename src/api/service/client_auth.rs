//! Actions on how clients authenticate, and the credentials that they need for it.

use rookery_cluster::ids::{BrokerId, LogIndex, RequestId};
use rookery_cluster::metadata::{
    AuthType, Broker, ClientAuthPatch, ClientAuthority, CommandBody, Level, Outcome, State, TrustCommand,
};

use super::request::derived;
use super::{Caller, Service, broker_by_id};
use crate::api::action::BrokerRef;
use crate::api::client_auth::{AuthChange, NewAuthority, Wanted};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::Reply;
use crate::auth::{Credential, Order, TopicAcl, issue, issue_certificates, new_authority};

/// Refuses a change of how clients authenticate if a node would not respect it. To be asked before anything is written.
pub(super) fn check_change(state: &State, change: &AuthChange) -> Result<(), ApiError> {
    if change.is_empty() || state.level() >= Level::ACCESS_CONTROL {
        return Ok(());
    }
    Err(ApiError::new(
        ApiErrorKind::Precondition,
        "clients can have certificates only when every node of the cluster runs this release",
    ))
}

impl Service {
    /// Changes how the clients of a broker authenticate, after its other settings were changed at `index`. The caller
    /// waits until every node respects it (P2).
    pub(super) async fn change_auth(
        &self,
        caller: Caller<'_>,
        id: BrokerId,
        change: AuthChange,
        index: LogIndex,
    ) -> Result<LogIndex, ApiError> {
        if change.is_empty() {
            return Ok(index);
        }
        let state = self.see(index).await?;
        let (_, broker) = broker_by_id(&state, id)?;
        let authority = match change.authority {
            None => None,
            Some(NewAuthority::Own) => Some(self.own_authority(&state, broker)?),
            Some(NewAuthority::Uploaded(certificates)) => {
                Some(ClientAuthority { certificates, ..ClientAuthority::default() })
            }
        };
        let lacks = change.proof.is_some_and(AuthType::has_certificate) && authority.is_none();
        let first_authority = if lacks { Some(self.own_authority(&state, broker)?) } else { None };
        let patch =
            ClientAuthPatch { auth_type: change.proof, client_id: change.client_id, authority, first_authority };
        // The request of the caller stands for the change of the other settings.
        let request = caller.request.map(|request| derived(&[b"client auth", &request.0.to_be_bytes()]));
        self.patch_auth(id, patch, request).await
    }

    async fn patch_auth(
        &self,
        broker: BrokerId,
        patch: ClientAuthPatch,
        request: Option<RequestId>,
    ) -> Result<LogIndex, ApiError> {
        self.write_more(CommandBody::Trust(TrustCommand::SetClientAuth { broker, patch }), request).await
    }

    /// Writes what belongs to a change that the audit log has already.
    pub(super) async fn write_more(&self, body: CommandBody, request: Option<RequestId>) -> Result<LogIndex, ApiError> {
        let metadata = &self.0.metadata;
        let written: Result<(LogIndex, Outcome), _> = match request {
            Some(request) => metadata.propose_as(request, body).await,
            None => metadata.propose(body).await,
        };
        let (index, outcome) = written.map_err(|error| self.explained(error))?;
        outcome.into_result()?;
        Ok(index)
    }

    fn own_authority(&self, state: &State, broker: &Broker) -> Result<ClientAuthority, ApiError> {
        let (now, rng) = (self.0.clock.wall(), self.0.rng.as_ref());
        let made = new_authority(&self.sealer(state), broker.id, broker.name.as_str(), now, rng);
        made.map_err(|error| ApiError::new(ApiErrorKind::Internal, error.to_string()))
    }

    pub(super) async fn issue(
        &self,
        caller: Caller<'_>,
        broker: &BrokerRef,
        order: Order,
        wanted: Wanted,
    ) -> Result<Reply, ApiError> {
        let (state, now, rng) = (caller.state, self.0.clock.wall(), self.0.rng.as_ref());
        let broker = caller.broker(state, broker)?.1;
        let request = match wanted {
            Wanted::Certificate(request) => request,
            Wanted::Enough if !state.auth_type(broker.id).has_token() => None,
            Wanted::Enough | Wanted::Token => {
                return self.hand_out(caller, issue(state, &self.0.sealer, broker.id, order, now, rng)?).await;
            }
        };
        if order.acl != TopicAcl::all() {
            return Err(ApiError::invalid(
                "a certificate allows all topics: leave the topics out, or let the broker want a token as well \
                 (auth_type MTLS_AND_TOKEN)",
            ));
        }
        let mut newer = None;
        if state.client_auth(broker.id).is_none_or(|auth| auth.authority.is_none()) {
            let first_authority = Some(self.own_authority(state, broker)?);
            let patch = ClientAuthPatch { first_authority, ..ClientAuthPatch::default() };
            newer = Some(self.see(self.patch_auth(broker.id, patch, None).await?).await?);
        }
        let asked = (order.clients, order.lifetime, request.as_deref());
        let state = newer.as_deref().unwrap_or(state);
        self.hand_out(caller, issue_certificates(state, &self.0.sealer, broker.id, asked, now, rng)?).await
    }

    /// The caller gets credentials once the audit log has their IDs.
    async fn hand_out(&self, caller: Caller<'_>, issued: Vec<Credential>) -> Result<Reply, ApiError> {
        let named = issued.iter().map(|one| format!("{} for client {}", one.jti, one.client_id));
        self.note(caller, named.collect::<Vec<_>>().join(", ")).await?;
        Ok(Reply::Issued(issued))
    }
}
