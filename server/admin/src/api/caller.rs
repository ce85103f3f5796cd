//! The sender of a call, and what they may see of the metadata.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::sync::Arc;

use rookery_base::ids::{AccountId, BrokerId, NamespaceId, NodeId};
use rookery_broker::core::Admitted;
use rookery_edge::outbound::without_secrets;
use rookery_edge::pauses::was_paused;
use rookery_metadata::{ApiToken, Broker, Namespace, Origin, Role, Scope, State, TokenGrant, Within};
use rookery_query::Query;
use rookery_shard::worker_api::{ClientsAsked, ClientsFound};

use super::parse::{BrokerRef, Target};
use super::{Access, ApiError, ApiResult, Call, Page, Service, Tools};

/// An authenticated sender of a call, who may read. It derefs to the node's [`Tools`].
#[derive(Clone)]
pub struct Caller {
    pub(super) call: Arc<Call>,
    /// What the call covers.
    pub scope: Scope,
    /// What the credential covers. That is more than `scope` if the path of the request names an account.
    pub own_scope: Scope,
    /// How much of the scope it may use.
    pub grant: TokenGrant,
    /// The API token. The owner of a data folder and the holder of an ingest's key have none.
    pub token: Option<Arc<ApiToken>>,
    /// Who it is, as the audit log says.
    pub origin: Arc<Origin>,
    /// A state in which the token is valid. It includes everything that was acknowledged before the call (P1).
    pub state: Arc<State>,
}

impl Deref for Caller {
    type Target = Tools;

    fn deref(&self) -> &Tools {
        self.service().tools()
    }
}

impl Caller {
    pub(crate) fn service(&self) -> &Service {
        &self.call.service
    }

    /// The same caller with a later state.
    pub(crate) fn seeing(&self, state: Arc<State>) -> Self {
        Self { state, ..self.clone() }
    }

    /// The same caller now, for an action that goes on answering. Fails if its API token is no longer valid.
    pub(crate) async fn again(&self, access: Access) -> ApiResult<Self> {
        self.next_call().read(access).await
    }

    /// A further call with the same credential.
    pub(crate) fn next_call(&self) -> Call {
        let Call { service, protocol, token, address, account, .. } = &*self.call;
        Call { account: *account, ..Call::new(service, *protocol, token.as_deref(), *address) }
    }

    /// Where the call comes from. The port is 0.
    pub(crate) fn address(&self) -> SocketAddr {
        SocketAddr::new(self.call.address.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), 0)
    }

    /// The rights with which the caller publishes and subscribes: every topic of the broker.
    pub(crate) fn as_client(&self, target: &BrokerRef) -> ApiResult<Admitted> {
        let broker = self.broker(target)?.id;
        let no_token = || {
            ApiError::forbidden(
                "only an API token or a client's credential can publish and subscribe: `rookery token create` creates one",
            )
        };
        self.messages.node().admit_program(broker, self.token.as_ref().ok_or_else(no_token)?).ok_or_else(broker_gone)
    }

    /// Whether the credential is that of an administrator of the whole cluster.
    pub(crate) fn administers_cluster(&self) -> bool {
        self.own_scope == Scope::All && self.grant.namespace.is_none() && self.grant.role == Role::Admin
    }

    /// Whether the caller may see the namespace and everything in it. A token for one broker covers no namespace.
    pub(crate) fn covers(&self, namespace: &Namespace) -> bool {
        self.knows(namespace) && self.grant.broker.is_none()
    }

    /// Whether the broker exists, and the caller may see it.
    pub(crate) fn covers_broker(&self, id: BrokerId) -> bool {
        broker_by_id(&self.state, id).is_ok_and(|(namespace, _)| self.knows(namespace))
            && self.grant.broker.is_none_or(|own| own == id)
    }

    /// Whether the caller may know that the namespace exists.
    fn knows(&self, namespace: &Namespace) -> bool {
        self.scope.covers(namespace.account) && self.grant.namespace.is_none_or(|own| own == namespace.id)
    }

    /// Whose records the caller sees in lists.
    pub(crate) fn within(&self) -> Within {
        if let Some(broker) = self.grant.broker {
            return Within::Broker(broker);
        }
        match (self.scope, self.grant.namespace) {
            (_, Some(namespace)) => Within::Namespace(namespace),
            (Scope::Account(account), None) => Within::Account(account),
            (Scope::All, None) => Within::Cluster,
        }
    }

    /// The part of a list that the caller asks for. `after` and `most` are fields of the request.
    pub(crate) fn page<'a>(&self, after: &'a str, most: u32) -> Page<'a> {
        self.call.page.map_or(Page::after(after, most), |(skip, most)| Page { after, skip, most })
    }

    /// Whether replies must leave out everything that may be a secret.
    pub(crate) fn is_viewer(&self) -> bool {
        self.grant.role == Role::Viewer
    }

    /// A tenant's URL, as much of it as the caller may see.
    pub(crate) fn shown_url(&self, url: &str) -> String {
        if self.is_viewer() && !url.is_empty() { without_secrets(url) } else { url.to_owned() }
    }

    /// The account for something new.
    pub(crate) fn account(&self, asked: Option<AccountId>) -> ApiResult<AccountId> {
        match (self.scope, asked) {
            (scope, Some(asked)) if scope.covers(asked) => Ok(asked),
            (_, Some(asked)) => Err(ApiError::not_found(format!("there is no account {asked}"))),
            (Scope::Account(own), None) => Ok(own),
            (Scope::All, None) => {
                let first = self.state.accounts().min_by_key(|account| (account.created_on, account.id));
                first.map(|account| account.id).ok_or_else(|| ApiError::precondition("the cluster has no account"))
            }
        }
    }

    /// The namespace, if this caller may see everything in it.
    pub(crate) fn namespace(&self, target: &Target<NamespaceId>) -> ApiResult<&Arc<Namespace>> {
        let namespace = self.known_namespace(target)?;
        Access::VIEWER.of_namespace().permit(self.scope, self.grant).map(|()| namespace)
    }

    /// The namespace, even if this caller may see only one of its brokers. Check each with [`Self::covers_broker`].
    pub(crate) fn known_namespace(&self, target: &Target<NamespaceId>) -> ApiResult<&Arc<Namespace>> {
        target
            .find(&self.state)
            .filter(|namespace| self.knows(namespace))
            .ok_or_else(|| ApiError::not_found(format!("there is no namespace {:?}", target.text())))
    }

    /// The broker, if this caller may see it.
    pub(crate) fn broker(&self, target: &BrokerRef) -> ApiResult<&Arc<Broker>> {
        let (namespace, name) = (self.known_namespace(&target.namespace)?, target.broker.text());
        target
            .find(&self.state)
            .filter(|broker| self.covers_broker(broker.id))
            .inspect(|broker| self.note_broker(broker.id))
            .ok_or_else(|| ApiError::not_found(format!("there is no broker {name:?} in namespace {}", namespace.name)))
    }

    /// The action is about this broker, so it need not wait for the homes of others.
    pub(crate) fn note_broker(&self, broker: BrokerId) {
        self.call.brokers.lock().insert(broker);
    }

    /// Fails if a move has paused a broker of this action since the call began. Its shards may have answered with an
    /// outdated or incomplete copy.
    pub(crate) fn check_unpaused(&self) -> ApiResult<()> {
        let now = self.service().0.metadata.view();
        if self.call.brokers.lock().iter().any(|broker| was_paused(&self.state, &now, *broker)) {
            return Err(ApiError::unavailable("the broker is paused for a move, which usually takes a few seconds"));
        }
        Ok(())
    }

    /// The node with that name, or else with that number.
    pub(crate) fn node(&self, target: &str) -> ApiResult<NodeId> {
        let by_id = || target.parse().ok().and_then(|id| self.state.node(NodeId(id)));
        let found = self.state.find_node(target).or_else(by_id).map(|node| node.id);
        found.ok_or_else(|| ApiError::not_found(format!("there is no node {target:?}")))
    }

    pub(crate) fn node_name(&self, node: NodeId) -> String {
        self.state.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
    }

    /// What all live nodes say about clients, and the names of those that did not answer.
    pub(crate) async fn ask_nodes(&self, asked: ClientsAsked) -> (ClientsFound, Vec<String>) {
        let (found, silent) = self.queries.clients(self.live_nodes(), asked).await;
        (found, self.node_names(silent))
    }

    /// The reply of each node, with or without a lease, and the names of the silent ones.
    pub(crate) async fn ask_each<Q: Query>(&self, query: Q) -> (BTreeMap<NodeId, Q::Reply>, Vec<String>) {
        let replies = self.queries.ask_all(self.state.nodes().map(|node| node.id).collect(), query).await;
        (replies.by_node, self.node_names(replies.silent))
    }

    pub(crate) fn live_nodes(&self) -> Vec<NodeId> {
        self.state.live_set().keys().copied().collect()
    }

    pub(crate) fn node_names(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        nodes.into_iter().map(|node| self.node_name(node)).collect()
    }

    /// The caller's API token, and its text.
    pub(crate) fn own_token(&self) -> ApiResult<(&ApiToken, &str)> {
        let missing = || ApiError::precondition("this needs an API token: `rookery token create NAME` creates one");
        self.token.as_deref().zip(self.call.token.as_deref()).ok_or_else(missing)
    }

    /// Refuses a URL that nodes would not send requests to. `field` is its name in the request.
    pub(crate) fn check_url(&self, field: &str, url: &str) -> ApiResult<()> {
        self.outbound.check(url).map_err(|error| ApiError::invalid(format!("{field}: {error}")))
    }
}

/// The broker with this id and its namespace.
pub fn broker_by_id(state: &State, id: BrokerId) -> ApiResult<(&Arc<Namespace>, &Arc<Broker>)> {
    let broker = state.broker(id).ok_or_else(broker_gone)?;
    Ok((state.namespace(broker.namespace).ok_or_else(broker_gone)?, broker))
}

/// The write was committed, but the broker was deleted before it could be shown.
pub fn broker_gone() -> ApiError {
    ApiError::not_found("the broker was deleted meanwhile")
}
