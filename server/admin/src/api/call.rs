//! A call before its sender is known. An action gets at the cluster only through the methods here.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rookery_base::clock::UnixMillis;
use rookery_base::ids::{AccountId, BrokerId, RequestId};
use rookery_broker::budgets::Hold;
use rookery_metadata::{AdminProtocol, GroupRole, Person, Role, Scope, State, TokenGrant};

use super::audit::{About, Trail};
use super::authenticate::Identity;
use super::connections::Connection;
use super::parse::{modified_on, request_id};
use super::refused::Why;
use super::{Access, ApiError, ApiErrorKind, ApiResult, Caller, KeyRule, Service, Writer, migrate};

/// Who asks for an action, and under which conditions.
pub struct Call {
    pub(super) service: Service,
    /// The API token, or the key of an ingest.
    pub(super) token: Option<String>,
    /// The address from which the caller connected.
    pub(crate) address: Option<IpAddr>,
    pub(super) protocol: AdminProtocol,
    /// The connection of a gRPC call.
    pub(super) connection: Weak<Connection>,
    /// The action may only see this account, even if the token covers more.
    pub(crate) account: Option<AccountId>,
    /// Identifies the write. If a write with the same ID was carried out before, the caller gets its outcome.
    pub(super) request: Option<RequestId>,
    /// A change is refused if its namespace or broker was last changed at another time than this.
    pub(super) modified_on: Option<UnixMillis>,
    /// A page by its number: how many rows to skip, and the most rows to return.
    pub(super) page: Option<(usize, usize)>,
    /// The request has the method HEAD, so it must change nothing.
    pub(super) is_head: bool,
    /// Which key of an ingest is accepted instead of an API token.
    pub(super) key: Option<KeyRule>,
    pub(super) trail: Arc<Trail>,
    /// The brokers that the action is about.
    pub(super) brokers: Mutex<BTreeSet<BrokerId>>,
}

impl Call {
    /// A call without conditions.
    pub fn new(service: &Service, protocol: AdminProtocol, token: Option<&str>, address: Option<IpAddr>) -> Self {
        let (account, request, modified_on, page, is_head, key, trail, brokers) = Default::default();
        let (service, token) = (service.clone(), token.map(str::to_owned));
        Self {
            service,
            token,
            address,
            protocol,
            connection: Weak::new(),
            account,
            request,
            modified_on,
            page,
            is_head,
            key,
            trail,
            brokers,
        }
    }

    /// Carries out `action`. If a change is refused, the audit log gets that too.
    ///
    /// # Errors
    /// See [`ApiErrorKind`], which says whether anything was changed.
    pub async fn run<R, T, F>(self, action: impl FnOnce(Self, R) -> F, request: R) -> ApiResult<T>
    where
        F: Future<Output = ApiResult<T>>,
    {
        let (service, trail) = (self.service.clone(), self.trail.clone());
        let error = match action(self, request).await {
            Ok(_) if trail.is_pending() => ApiError::internal("bug: the action has not written its audit record"),
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        service.note_refusal(&trail, &error).await;
        Err(error)
    }

    /// Makes the change depend on the `modified_on` that the caller has read, if the text is not empty.
    pub(crate) fn if_unchanged(self, since: &str) -> ApiResult<Self> {
        Ok(Self { modified_on: modified_on(since)?.or(self.modified_on), ..self })
    }

    /// Charges memory to the budget of the caller's connection. `None` unless the call came over gRPC.
    pub(crate) fn memory(&self) -> Option<Hold> {
        self.connection.upgrade().map(|connection| connection.charge().hold())
    }

    /// Also accepts a key of an ingest.
    pub(crate) fn or_key(self, key: KeyRule) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Admits an action that changes nothing and shows no secret. It has no audit record.
    pub(crate) async fn read(self, access: Access) -> ApiResult<Caller> {
        let caller = self.identify(access).await?;
        permit(&caller, access).map(|()| caller)
    }

    /// Admits a change. `action` and `about` are its audit record. A retry with the same request ID gets the outcome of
    /// the first try. `action` is part of that ID, so it must never be reworded.
    pub(crate) async fn change(
        self,
        access: Access,
        action: &'static str,
        request: &str,
        about: impl FnOnce(&Caller) -> About,
    ) -> ApiResult<Writer> {
        if self.is_head {
            return Err(ApiError::new(ApiErrorKind::WrongMethod, "the method must be GET, not HEAD"));
        }
        let asked = request_id(request)?.or(self.request);
        Ok(self.audited(access, action, about).await?.with_request(action, asked))
    }

    /// Admits an action that has an audit record but no request ID, such as one that hands out a secret. It calls
    /// [`Writer::note`] before it answers, or else its caller gets an error instead of the reply.
    pub(crate) async fn audited(
        self,
        access: Access,
        action: &'static str,
        about: impl FnOnce(&Caller) -> About,
    ) -> ApiResult<Writer> {
        let caller = self.identify(access).await?;
        caller.call.trail.begin(&caller, action, about(&caller));
        permit(&caller, access).map(|()| Writer::new(caller))
    }

    /// The service, for the steps of a sign-in, which need no API token.
    pub(crate) fn unauthenticated(&self) -> &Service {
        &self.service
    }

    /// Admits a person whom the provider has authenticated. `role` is theirs, or the reason why they have none. The
    /// audit log gets both.
    pub(crate) fn sign_in(
        self,
        person: Person,
        role: ApiResult<&GroupRole>,
        state: Arc<State>,
        about: About,
    ) -> ApiResult<Writer> {
        // People without a role count as one further tenant, so they use up nobody's share of the audit log.
        let nothing = (Scope::Account(AccountId(0)), TokenGrant { role: Role::Viewer, ..TokenGrant::default() });
        let (scope, grant) = role.as_ref().map_or(nothing, |it| (it.scope, it.grant));
        let identity = Identity { token: None, key: None, person: Some(person), scope, grant };
        let caller = Self { token: None, ..self }.into_caller(identity, state);
        let About { subject, details, .. } = about;
        caller.call.trail.begin(&caller, "sign in", caller.about().subject(subject).with(details));
        role.map(|_| Writer::new(caller))
    }

    async fn identify(self, access: Access) -> ApiResult<Caller> {
        let (identity, state) = self.service.identify(&self, access.is_local).await?;
        if !access.works_in_migration {
            migrate::is_finished(&state).map_err(|why| ApiError::new(ApiErrorKind::Unavailable, why))?;
        }
        let scope = match self.account {
            None => identity.scope,
            Some(account) if identity.scope.covers(account) && state.account(account).is_some() => {
                Scope::Account(account)
            }
            Some(account) => return Err(ApiError::not_found(format!("there is no account {account}"))),
        };
        Ok(Caller { scope, ..self.into_caller(identity, state) })
    }

    fn into_caller(self, identity: Identity, state: Arc<State>) -> Caller {
        let origin = Arc::new(identity.origin(&self, &state));
        let Identity { token, scope, grant, .. } = identity;
        Caller { call: Arc::new(self), scope, own_scope: scope, grant, token, origin, state }
    }
}

fn permit(caller: &Caller, access: Access) -> ApiResult<()> {
    access.permit(caller.own_scope, caller.grant).inspect_err(|_| caller.service().0.refused.count(Why::Forbidden))
}
