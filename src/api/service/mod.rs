//! Carries out actions: authenticates the caller, checks what the token allows, then reads or writes the metadata. IDs,
//! keys, secrets and times are created here, because replicas that apply a command must not choose any.

mod accounts;
mod audit;
mod authenticate;
mod brokers;
mod client_auth;
mod clients;
mod cluster;
mod deeds;
mod health;
mod hooks;
mod hubs;
mod ingests;
mod keys;
mod logins;
mod messages;
mod names;
mod namespaces;
mod passwords;
mod ports;
mod pushes;
mod request;
mod revocations;
mod tokens;

pub use health::shards_named;
pub use ingests::IngestPort;
pub(super) use messages::{Barred, Shown};
pub use ports::{ClusterView, Everywhere, Readiness};
pub(super) use request::derived;
pub use tokens::administered_until;

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::clock::{SharedClock, UnixMillis};
use rookery_cluster::consensus::ProposeError;
use rookery_cluster::ids::{AccountId, BrokerId, LogIndex, RequestId};
use rookery_cluster::metadata::{
    AdminProtocol, Administer, Broker, CommandBody, Created, Level, Metadata, Namespace, Role, Scope, State,
    TokenGrant, Within,
};
use rookery_cluster::rng::SharedRng;

use super::action::{Action, BrokerRef, Target};
use super::error::{ApiError, ApiErrorKind};
use super::guesses::Guesses;
use super::page::Page;
use super::refused::{Refused, Why};
use super::reply::Reply;
use super::uses::Uses;
use crate::auth::Sealer;
use crate::local::Local;
use crate::outbound::Outbound;
use audit::{Refusals, Trail};

/// If a read takes longer than this, the service checks whether there is a majority at all.
const PATIENCE: Duration = Duration::from_millis(300);

/// What a broker's endpoint consists of, besides the names of the broker and its namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// `node.domain`.
    pub domain: String,
    /// The port of MQTT over TLS.
    pub mqtts_port: u16,
}

/// The parts that a service uses.
#[derive(Clone)]
pub struct Tools {
    /// Reads and writes metadata.
    pub metadata: Metadata,
    /// Encrypts signing keys.
    pub sealer: Sealer,
    /// The clock.
    pub clock: SharedClock,
    /// The source of random bytes.
    pub rng: SharedRng,
    /// Waits until other nodes respect a change.
    pub everywhere: Arc<dyn Everywhere>,
    /// What this node knows of the cluster.
    pub cluster: Arc<dyn ClusterView>,
    /// Where clients connect.
    pub endpoint: BrokerEndpoint,
    /// Publishes and subscribes for HTTP requests.
    pub messages: Local,
    /// Sends requests to URLs of tenants.
    pub outbound: Arc<Outbound>,
}

/// Carries out actions. Cheap to clone.
#[derive(Clone)]
pub struct Service(Arc<Inner>);

/// The tools, and what the service remembers of its callers.
struct Inner {
    tools: Tools,
    guesses: Guesses,
    refused: Refused,
    refusals: Refusals,
    uses: Uses,
}

impl Deref for Inner {
    type Target = Tools;
    fn deref(&self) -> &Tools {
        &self.tools
    }
}

/// Who asks for an action, and under which conditions.
#[derive(Clone, Copy, Debug, Default)]
pub struct Call<'a> {
    /// The API token.
    pub token: Option<&'a str>,
    /// Identifies the write. If a write with the same ID was carried out before, the caller gets its outcome.
    pub request: Option<RequestId>,
    /// The action may only see this account, even if the token covers more.
    pub account: Option<AccountId>,
    /// A change or deletion is refused if its namespace or broker was last changed at another time than this.
    pub modified_on: Option<UnixMillis>,
    /// The address from which the caller connected.
    pub address: Option<IpAddr>,
    /// How the call came.
    pub door: AdminProtocol,
    /// The part of the list, if the action is a list.
    pub page: Page<'a>,
}

/// The sender of a request, authenticated by an API token.
#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    scope: Scope,
    /// How much of the scope it may use.
    grant: TokenGrant,
    /// What the caller has shown.
    credential: Option<&'a str>,
    /// A state in which the token is valid. It includes everything that was acknowledged before the call (P1).
    state: &'a State,
    /// The ID that makes a write idempotent, if the caller chose one; see [`request::bound`].
    request: Option<RequestId>,
    /// That ID as the caller wrote it.
    asked: Option<RequestId>,
    /// See [`Call::modified_on`].
    modified_on: Option<UnixMillis>,
    /// See [`Call::page`].
    page: Page<'a>,
    /// What the audit log gets to know.
    trail: &'a Trail,
}

impl Service {
    /// A service that uses `tools`.
    pub fn new(tools: Tools) -> Self {
        let (guesses, refused, refusals, uses) = Default::default();
        Self(Arc::new(Inner { tools, guesses, refused, refusals, uses }))
    }

    #[cfg(test)]
    pub(super) fn tools(&self) -> &Tools {
        &self.0
    }

    /// Carries out `action`.
    ///
    /// # Errors
    /// See [`ApiErrorKind`], which says whether anything was changed.
    pub async fn run(&self, call: Call<'_>, action: Action) -> Result<Reply, ApiError> {
        let (identity, state) = self.identify(&call, &action).await?;
        let grant = identity.grant;
        let scope = match call.account {
            None => identity.scope,
            Some(account) if identity.scope.covers(account) && state.account(account).is_some() => {
                Scope::Account(account)
            }
            Some(account) => return Err(ApiError::not_found(format!("there is no account {account}"))),
        };
        let bound = |(asked, kind)| request::bound(scope, grant.namespace, kind, asked);
        let request = call.request.zip(action.write_kind()).map(bound);
        let modified_on = call.modified_on;
        let (asked, credential, unused) = (call.request, call.token, Trail::default());
        let caller = Caller {
            credential,
            page: call.page,
            request,
            asked,
            modified_on,
            ..Caller::new(scope, grant, &state, &unused)
        };
        let trail = Trail::new(caller.deed(identity.origin(&call), &action));
        let done = match action.permit(scope, grant) {
            Ok(()) => self.carry_out(Caller { trail: &trail, ..caller }, action).await,
            Err(forbidden) => {
                self.0.refused.count(Why::Forbidden);
                Err(forbidden)
            }
        };
        if let Err(error) = &done {
            self.note_refusal((identity.scope, grant.namespace), &trail, error).await;
        }
        let reply = done?;
        Ok(if grant.role == Role::Viewer { reply.for_viewers() } else { reply })
    }

    async fn carry_out(&self, caller: Caller<'_>, action: Action) -> Result<Reply, ApiError> {
        match action {
            Action::ListAccounts | Action::Account(_) => self.accounts(caller, action).await,
            Action::CreateNamespace { .. }
            | Action::ListNamespaces { .. }
            | Action::DescribeNamespace { .. }
            | Action::DeleteNamespace { .. } => self.namespaces(caller, action).await,
            Action::CreateToken { .. } | Action::ListTokens | Action::RevokeToken { .. } => {
                self.tokens(caller, action).await
            }
            Action::Status
            | Action::Members
            | Action::CreateJoinToken { .. }
            | Action::RemoveNode { .. }
            | Action::Backup(_) => self.cluster(caller, action).await,
            Action::PublicKeys { .. }
            | Action::RotateKeys { .. }
            | Action::RemoveKey { .. }
            | Action::ChangeSealingKey => self.keys(caller, action).await,
            Action::Clients(action) => self.clients(caller, action).await,
            Action::Names(action) => self.names(caller, action).await,
            Action::IssuePasswords { broker, order } => self.issue_passwords(caller, &broker, order).await,
            Action::ListStored { broker, page } => self.list_stored(caller, &broker, &page),
            Action::DeleteStored { broker, named } => self.delete_stored(caller, &broker, &named).await,
            Action::ReadAudit { after, limit } => caller.read_audit(after, limit),
            Action::SetLogin { broker, rules } => self.set_login(caller, &broker, rules).await,
            Action::DescribeLogin { broker } => self.describe_login(caller, &broker),
            Action::Push(action, broker) => self.pushes(caller, &broker, action).await,
            Action::ListIngests(broker) => Self::list_ingests(caller, &broker),
            Action::Ingest(action, broker, name) => self.ingest(caller, &broker, name, action).await,
            Action::Hub(action, hub) => self.hubs(caller, &hub, action).await,
            _ => self.brokers(caller, action).await,
        }
    }

    /// Writes when API tokens were last used. Runs as long as the node does, and waits for calls, so that an idle cluster
    /// writes nothing.
    pub async fn remember_uses(&self) {
        loop {
            self.0.uses.gathered().await;
            for tokens in self.0.uses.take() {
                // If this fails, the next use of these tokens is written instead.
                let _ = self.0.metadata.propose(CommandBody::Administer(Administer::Used { tokens })).await;
            }
        }
    }

    /// How many calls were refused because of their API token, by reason.
    pub fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.refused.all().into_iter()
    }

    /// Counts a request that was refused before it became a call, because it has no API token.
    pub(super) fn has_no_token(&self) {
        self.0.refused.count(Why::Missing);
    }

    /// A state that includes everything acknowledged before the call (P1). Without a majority, fails at once.
    async fn read(&self) -> Result<Arc<State>, ApiError> {
        let reading = self.0.metadata.read();
        tokio::pin!(reading);
        loop {
            match tokio::time::timeout(PATIENCE, &mut reading).await {
                Ok(read) => return read.map_err(|error| self.explained(error)),
                Err(_) => self.lost_majority(true).map_or(Ok(()), Err)?,
            }
        }
    }

    /// Explains why the metadata group did not answer.
    fn explained(&self, error: ProposeError) -> ApiError {
        let missing = if error == ProposeError::Unavailable { self.lost_majority(false) } else { None };
        missing.unwrap_or_else(|| error.into())
    }

    /// Writes the command that `command` makes from the state. If this request was carried out before, returns the
    /// outcome of that write, even if the things that it names have changed since. The returned index includes
    /// everything that led to the outcome.
    async fn write(
        &self,
        caller: Caller<'_>,
        command: impl FnOnce(&State) -> Result<CommandBody, ApiError>,
    ) -> Result<(LogIndex, Option<Created>), ApiError> {
        self.check_again(caller)?;
        // Both steps must use the same state. Otherwise a first try that is applied between them would be missed.
        let state = caller.state;
        let metadata = &self.0.metadata;
        let command = |state: &State| Ok::<_, ApiError>(caller.trail.with(caller.guarded(command(state)?)?));
        let (index, outcome) = match caller.request {
            None => metadata.propose(command(state)?).await.map_err(|error| self.explained(error))?,
            Some(request) => match state.outcome_of(request) {
                Some(outcome) => {
                    caller.trail.mark_told();
                    (state.applied(), outcome.clone())
                }
                None => metadata.propose_as(request, command(state)?).await.map_err(|error| self.explained(error))?,
            },
        };
        Ok((index, outcome.into_result()?))
    }

    /// Writes a change that may forbid what was allowed, and waits until every node respects it (P2).
    async fn restrict(
        &self,
        caller: Caller<'_>,
        command: impl FnOnce(&State) -> Result<CommandBody, ApiError>,
    ) -> Result<Reply, ApiError> {
        let (index, _) = self.write(caller, command).await?;
        self.everywhere(index).await?;
        Ok(Reply::Done)
    }

    async fn everywhere(&self, index: LogIndex) -> Result<(), ApiError> {
        self.0.everywhere.everywhere(index).await.map_err(|missing| {
            let ids: Vec<_> = missing.iter().map(ToString::to_string).collect();
            let (nodes, have) = if ids.len() == 1 { ("node", "has") } else { ("nodes", "have") };
            let message = format!("committed, but {nodes} {} {have} not confirmed", ids.join(", "));
            ApiError::new(ApiErrorKind::NotEverywhere, message)
        })
    }

    /// A state that includes the write at `index`.
    async fn see(&self, index: LogIndex) -> Result<Arc<State>, ApiError> {
        let late = |_| {
            ApiError::new(
                ApiErrorKind::Unknown,
                "the change is committed, but this node has not applied it in time: read it again later",
            )
        };
        self.0.metadata.wait_applied(index).await.map_err(late)
    }
}

impl<'a> Caller<'a> {
    /// A caller who only looks things up.
    fn new(scope: Scope, grant: TokenGrant, state: &'a State, trail: &'a Trail) -> Self {
        Self {
            scope,
            grant,
            credential: None,
            state,
            request: None,
            asked: None,
            modified_on: None,
            page: Page::default(),
            trail,
        }
    }
}

impl Caller<'_> {
    /// The command, on the condition that the caller set.
    fn guarded(self, command: CommandBody) -> Result<CommandBody, ApiError> {
        match self.modified_on {
            None => Ok(command),
            Some(_) if self.state.level() < Level::CONDITIONAL_CHANGES => Err(ApiError::new(
                ApiErrorKind::Precondition,
                "a change can depend on what was read before only when every node of the cluster runs this release",
            )),
            Some(modified_on) => Ok(CommandBody::IfUnchanged { modified_on, change: Box::new(command) }),
        }
    }

    /// Whether the caller may know of the namespace.
    fn covers(self, namespace: &Namespace) -> bool {
        self.scope.covers(namespace.account) && self.grant.namespace.is_none_or(|own| own == namespace.id)
    }

    /// Whose records the caller sees in lists.
    fn within(self) -> Within {
        match (self.scope, self.grant.namespace) {
            (_, Some(namespace)) => Within::Namespace(namespace),
            (Scope::Account(account), None) => Within::Account(account),
            (Scope::All, None) => Within::Cluster,
        }
    }

    /// The account for something new.
    fn account(self, state: &State, asked: Option<AccountId>) -> Result<AccountId, ApiError> {
        match (self.scope, asked) {
            (scope, Some(asked)) if scope.covers(asked) => Ok(asked),
            (_, Some(asked)) => Err(ApiError::not_found(format!("there is no account {asked}"))),
            (Scope::Account(own), None) => Ok(own),
            (Scope::All, None) => state
                .accounts()
                .min_by_key(|account| (account.created_on, account.id))
                .map(|account| account.id)
                .ok_or_else(|| ApiError::new(ApiErrorKind::Precondition, "the cluster has no account")),
        }
    }

    /// The namespace, if this caller may see it.
    fn namespace<'a>(
        self,
        state: &'a State,
        target: &Target<rookery_cluster::ids::NamespaceId>,
    ) -> Result<&'a Arc<Namespace>, ApiError> {
        let by_id = match target {
            Target::Id(id, _) => state.namespace(*id),
            Target::Name(_) => None,
        };
        by_id
            .or_else(|| state.find_namespace(target.text()))
            .filter(|namespace| self.covers(namespace))
            .ok_or_else(|| ApiError::not_found(format!("there is no namespace {:?}", target.text())))
    }

    /// The broker and its namespace, if this caller may see them.
    fn broker<'a>(
        self,
        state: &'a State,
        target: &BrokerRef,
    ) -> Result<(&'a Arc<Namespace>, &'a Arc<Broker>), ApiError> {
        let namespace = self.namespace(state, &target.namespace)?;
        let by_id = match &target.broker {
            Target::Id(id, _) => state.broker(*id).filter(|broker| broker.namespace == namespace.id),
            Target::Name(_) => None,
        };
        let broker = by_id.or_else(|| state.find_broker(namespace.name.as_str(), target.broker.text()));
        let missing = || format!("there is no broker {:?} in namespace {}", target.broker.text(), namespace.name);
        Ok((namespace, broker.ok_or_else(|| ApiError::not_found(missing()))?))
    }
}

/// The broker with this id and its namespace.
fn broker_by_id(state: &State, id: BrokerId) -> Result<(&Arc<Namespace>, &Arc<Broker>), ApiError> {
    let broker = state.broker(id).ok_or_else(broker_gone)?;
    Ok((state.namespace(broker.namespace).ok_or_else(broker_gone)?, broker))
}

/// The write was committed, but the broker was deleted before it could be shown.
fn broker_gone() -> ApiError {
    ApiError::not_found("the broker was deleted meanwhile")
}

/// The action does not belong to this part of the service.
fn misrouted(action: &Action) -> ApiError {
    ApiError::new(ApiErrorKind::Internal, format!("bug: no handler for {action:?}"))
}
