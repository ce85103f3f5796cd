//! Actions on clients. All live nodes are asked, because each knows its own clients. A node that does not answer is
//! named, and the answer has what the others know.

use rookery_cluster::handle::{
    ClientKey, ClientsAsked, ClientsFound, ClientsWanted, EndedConnection, KickedSession, SeenClient, TraceWanted,
    TracedStep,
};
use rookery_cluster::ids::{BrokerId, NodeId};
use rookery_cluster::metadata::{Level, Scope, State};

use super::{Caller, Service, broker_by_id};
use crate::api::action::{BrokerRef, ClientsAction, ClientsFilter, Traced, position_text};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{ClientView, ClientsView, ConnectView, Reply, StepView, TraceView};

/// Most connections in the description of a client, with the present one.
const CONNECTS: usize = 10;

impl Service {
    pub(super) async fn clients(&self, caller: Caller<'_>, action: ClientsAction) -> Result<Reply, ApiError> {
        let state = caller.state;
        match action {
            ClientsAction::List(filter) => self.list_clients(caller, filter).await,
            ClientsAction::Describe { broker, client } => {
                let key = named(caller, &broker, &client)?;
                let (found, silent) = self.ask(state, ClientsAsked::Describe(key.clone())).await;
                let absent = names(state, &silent);
                if found.clients.is_empty() && found.ended.is_empty() {
                    return Err(unknown(&client, &broker, &absent));
                }
                let mut view = match found.clients.into_iter().next() {
                    Some(seen) => view(state, seen).ok_or_else(super::broker_gone)?,
                    None => gone(state, key)?,
                };
                let past = found.ended.into_iter().map(|ended| connect(state, ended));
                view.connects.extend(past);
                view.connects.truncate(CONNECTS);
                Ok(Reply::Client(Box::new(ClientView { absent, ..view })))
            }
            ClientsAction::Trace(traced) => self.trace(caller, traced).await,
            ClientsAction::Receivers { broker, topic } => {
                let broker = caller.broker(state, &broker)?.1.id;
                let (found, silent) = self.ask(state, ClientsAsked::Receivers { broker, topic: topic.into() }).await;
                Ok(Reply::Trace(traced(state, 0, found, &silent)))
            }
            ClientsAction::Kick { broker, client, session } => {
                let key = named(caller, &broker, &client)?;
                let (found, silent) = self.ask(state, ClientsAsked::Kick { client: key, session }).await;
                if found.kicked.disconnected || found.kicked.session == KickedSession::Ended {
                    let noted = self.note(caller, format!("client {client}")).await;
                    let unsure = "the client was disconnected, but the audit log may not have it";
                    noted.map_err(|_| ApiError::new(ApiErrorKind::Unknown, unsure))?;
                }
                match (found.kicked.disconnected, found.kicked.session) {
                    (disconnected, KickedSession::Ended) => Ok(Reply::Kicked { disconnected, session_ended: true }),
                    (true, _) => Ok(Reply::Kicked { disconnected: true, session_ended: false }),
                    (false, KickedSession::None) => Err(unknown(&client, &broker, &names(state, &silent))),
                    (false, KickedSession::Kept) => Err(ApiError::new(
                        ApiErrorKind::Precondition,
                        format!(
                            "client {client:?} is not connected. Its session waits for it; with `session` (--session) that ends"
                        ),
                    )),
                    (false, KickedSession::Refused) => Err(ApiError::new(
                        ApiErrorKind::Unavailable,
                        format!("the session of client {client:?} could not be ended now; nothing was changed"),
                    )),
                }
            }
        }
    }

    async fn list_clients(&self, caller: Caller<'_>, filter: ClientsFilter) -> Result<Reply, ApiError> {
        let state = caller.state;
        let brokers = match (&filter.broker, &filter.namespace) {
            (Some(broker), _) => vec![caller.broker(state, broker)?.1.id],
            (None, Some(namespace)) => brokers_of(state, caller.namespace(state, namespace)?.id),
            (None, None) if caller.scope == Scope::All => Vec::new(),
            (None, None) => {
                let mine = state.namespaces().filter(|namespace| caller.covers(namespace));
                mine.flat_map(|namespace| brokers_of(state, namespace.id)).collect()
            }
        };
        let everything = filter.broker.is_none() && filter.namespace.is_none() && caller.scope == Scope::All;
        if brokers.is_empty() && !everything {
            return Ok(Reply::Clients(ClientsView { clients: Vec::new(), next: String::new(), absent: Vec::new() }));
        }
        let nodes = match filter.node.as_str() {
            "" => state.live_set().keys().copied().collect(),
            name => vec![
                super::cluster::find(state, name)
                    .ok_or_else(|| ApiError::not_found(format!("there is no node {name:?}")))?,
            ],
        };
        let (after, most) = (filter.after, filter.most);
        let mut wanted = ClientsWanted { brokers, prefix: filter.prefix.into(), after, most };
        wanted.brokers.sort();
        let (found, silent) = self.0.cluster.clients(nodes, ClientsAsked::List(wanted)).await;
        let ClientsFound { clients, up_to, .. } = found;
        Ok(Reply::Clients(ClientsView {
            clients: clients.into_iter().filter_map(|seen| view(state, seen)).collect(),
            next: up_to.as_ref().map(position_text).unwrap_or_default(),
            absent: names(state, &silent),
        }))
    }

    /// Begins or continues a trace on all live nodes.
    async fn trace(&self, caller: Caller<'_>, wanted: Traced) -> Result<Reply, ApiError> {
        let state = caller.state;
        if state.level() < Level::HOOKS_AND_LOGINS {
            let why = "tracing needs a newer version of Rookery on every node: upgrade all nodes first";
            return Err(ApiError::new(ApiErrorKind::Precondition, why));
        }
        let broker = caller.broker(state, &wanted.broker)?.1.id;
        // Never 0, which asks for a new one.
        let trace = if wanted.trace == 0 { self.0.rng.u64() | 1 } else { wanted.trace };
        let text = |text: String| (!text.is_empty()).then_some(text);
        let (client, filter) = (text(wanted.client).map(Into::into), text(wanted.filter).map(Into::into));
        let asked = ClientsAsked::Trace(TraceWanted { trace, broker, client, filter });
        let (found, silent) = self.ask(state, asked).await;
        Ok(Reply::Trace(traced(state, trace, found, &silent)))
    }

    pub(super) async fn ask(&self, state: &State, asked: ClientsAsked) -> (ClientsFound, Vec<NodeId>) {
        self.0.cluster.clients(state.live_set().keys().copied().collect(), asked).await
    }
}

fn traced(state: &State, trace: u64, found: ClientsFound, silent: &[NodeId]) -> TraceView {
    let step = |step: TracedStep| StepView {
        at: step.at,
        node: name(state, step.node),
        message: step.message,
        client: step.client,
        topic: step.topic,
        step: step.step,
        detail: step.detail,
    };
    let steps = found.steps.into_iter().map(step).collect();
    TraceView { trace, steps, missed: found.missed, absent: names(state, silent) }
}

fn named(caller: Caller<'_>, broker: &BrokerRef, client: &str) -> Result<ClientKey, ApiError> {
    Ok((caller.broker(caller.state, broker)?.1.id, client.into()))
}

fn brokers_of(state: &State, namespace: rookery_cluster::ids::NamespaceId) -> Vec<BrokerId> {
    state.brokers_of(namespace).map(|broker| broker.id).collect()
}

fn unknown(client: &str, broker: &BrokerRef, absent: &[String]) -> ApiError {
    let broker = broker.broker.text();
    ApiError::not_found(match absent {
        [] => format!("broker {broker:?} has no client {client:?}"),
        absent => format!(
            "the nodes that answered know no client {client:?} of broker {broker:?}. It may be at {}, which did not answer",
            absent.join(" or ")
        ),
    })
}

fn names(state: &State, nodes: &[NodeId]) -> Vec<String> {
    nodes.iter().map(|node| name(state, *node)).collect()
}

pub(super) fn name(state: &State, node: NodeId) -> String {
    state.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
}

/// `None` if the broker was deleted.
fn view(state: &State, seen: SeenClient) -> Option<ClientView> {
    let (namespace, broker) = broker_by_id(state, seen.key.0).ok()?;
    let node = name(state, seen.node);
    let mut view = ClientView {
        client_id: seen.key.1.to_string(),
        namespace: namespace.name.to_string(),
        broker: broker.name.to_string(),
        state: "away",
        node: node.clone(),
        since: Some(seen.since),
        credential: seen.credential.clone(),
        session_expiry: seen.session_expiry,
        queued: seen.queued,
        unacknowledged: seen.unacknowledged,
        subscription_count: seen.subscribed,
        subscriptions: seen.subscriptions.iter().map(|(filter, bits)| (filter.to_string(), qos(*bits))).collect(),
        ..ClientView::default()
    };
    if let Some(connection) = seen.connection {
        let address = connection.from.to_string();
        view.connects.push(ConnectView {
            node,
            address: address.clone(),
            credential: seen.credential,
            connected_on: seen.since,
            ended_on: None,
            reason_code: None,
            reason: String::new(),
        });
        (view.state, view.address, view.keep_alive) = ("connected", address, connection.keep_alive);
        (view.transport, view.protocol) = (connection.transport, connection.version);
    }
    Some(view)
}

/// The lowest two bits of a subscription's options are the QoS.
fn qos(options: u64) -> u32 {
    (options & 0b11) as u32
}

/// A client of which only past connections are known.
fn gone(state: &State, (broker, client): ClientKey) -> Result<ClientView, ApiError> {
    let (namespace, broker) = broker_by_id(state, broker)?;
    Ok(ClientView {
        client_id: client.to_string(),
        namespace: namespace.name.to_string(),
        broker: broker.name.to_string(),
        state: "gone",
        ..ClientView::default()
    })
}

fn connect(state: &State, ended: EndedConnection) -> ConnectView {
    ConnectView {
        node: name(state, ended.node),
        address: ended.from.to_string(),
        credential: ended.credential,
        connected_on: ended.began,
        ended_on: Some(ended.ended),
        reason_code: ended.reason,
        reason: ended.why,
    }
}
