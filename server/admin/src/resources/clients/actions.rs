//! Actions on clients. All live nodes are asked, because each knows its own clients. A node that does not answer is
//! named, and the answer has what the others know.

mod list;
mod skipped;
mod user_names;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use rookery_base::ids::{BrokerId, NamespaceId, NodeId};
use rookery_base::topics::{validate_filter, validate_topic};
use rookery_metadata::Scope;
use rookery_proto::admin;
use rookery_query::requests::Refusals;
use rookery_shard::worker_api::{
    CLIENTS_PER_PAGE, ClientKey, ClientsAsked, ClientsFound, KickedSession, RefusalsWanted, SeenClient, SeenRefusal,
    TraceWanted, TracedStep, cut,
};

pub use self::list::list;
use crate::api::filters::topics_message;
use crate::api::parse::{BrokerRef, Target, non_empty};
use crate::api::{Access, ApiError, ApiErrorKind, ApiResult, Call, Caller, broker_by_id, rfc3339};
use crate::resources::backlogs::drops_of_session;

/// Clients in one part of a list if the caller does not choose.
const USUAL: u32 = 100;
/// Most connections in the description of a client, with the present one.
const CONNECTS: usize = 10;

/// Whose clients a list has.
pub enum Owners {
    All,
    Namespace(Target<NamespaceId>),
    Broker(BrokerRef),
}

impl Owners {
    pub fn parse(namespace: &str, broker: &str) -> ApiResult<Self> {
        match (Target::optional(namespace), Target::optional(broker)) {
            (None, None) => Ok(Self::All),
            (None, Some(_)) => Err(ApiError::invalid("name the broker's namespace, too")),
            (Some(namespace), None) => Ok(Self::Namespace(namespace)),
            (Some(namespace), Some(broker)) => Ok(Self::Broker(BrokerRef { namespace, broker })),
        }
    }

    /// The brokers that the caller may see, sorted. `None`: the whole cluster.
    pub fn brokers(&self, caller: &Caller) -> ApiResult<Option<Vec<BrokerId>>> {
        let state = &caller.state;
        let brokers_of = |namespace: NamespaceId| state.brokers_of(namespace).map(|broker| broker.id);
        let mut brokers: Vec<_> = match self {
            Self::Broker(broker) => vec![caller.broker(broker)?.id],
            Self::Namespace(namespace) => brokers_of(caller.known_namespace(namespace)?.id).collect(),
            Self::All if caller.scope == Scope::All && caller.grant.namespace.is_none() => return Ok(None),
            Self::All => state.brokers().map(|broker| broker.id).collect(),
        };
        brokers.retain(|broker| caller.covers_broker(*broker));
        brokers.sort();
        Ok(Some(brokers))
    }
}

/// Nodes without a lease are asked too, because they refuse everybody.
pub async fn refusals(call: Call, r: admin::ListRefusalsRequest) -> ApiResult<admin::ListRefusalsReply> {
    let owners = Owners::parse(&r.namespace, &r.broker)?;
    let most = page_length(r.limit)?;
    let local = call.read(Access::VIEWER.local()).await?;
    let caller = match local.again(Access::VIEWER).await {
        // As for the status, an operator needs the answer most while there is no majority.
        Err(error) if error.kind == ApiErrorKind::NoMajority && local.scope == Scope::All => local,
        current => current?,
    };
    let wanted = RefusalsWanted { brokers: owners.brokers(&caller)?, client: cut(&r.client_id), most };
    let (answers, absent) = caller.ask_each(Refusals(wanted)).await;
    let mut found =
        Vec::from_iter(answers.into_iter().flat_map(|(node, all)| all.into_iter().map(move |it| (node, it))));
    found.sort_by_key(|(_, it)| Reverse(it.last));
    let refusals = found.into_iter().take(most).map(|(node, it)| refusal(&caller, node, it)).collect();
    Ok(admin::ListRefusalsReply { refusals, absent })
}

fn refusal(caller: &Caller, node: NodeId, seen: SeenRefusal) -> admin::ClientRefusal {
    let SeenRefusal { broker, client, from, what, kind, why, detail, advice, times, first, last } = seen;
    let records = broker.and_then(|broker| broker_by_id(&caller.state, broker).ok());
    let (namespace, broker) = records.map(|it| (it.0.name.to_string(), it.1.name.to_string())).unwrap_or_default();
    admin::ClientRefusal {
        namespace,
        broker,
        client_id: client,
        address: from.to_string(),
        node: caller.node_name(node),
        what,
        kind,
        reason: why,
        detail,
        advice,
        times,
        first_on: rfc3339(first),
        last_on: rfc3339(last),
    }
}

pub async fn describe(call: Call, r: admin::DescribeClientRequest) -> ApiResult<admin::Client> {
    let (target, client) = (BrokerRef::parse(&r.namespace, &r.broker)?, client_id(r.client_id)?);
    let caller = call.read(Access::VIEWER).await?;
    let key: ClientKey = (caller.broker(&target)?.id, client.as_str().into());
    let described = caller.ask_nodes(ClientsAsked::Describe(key.clone()));
    let ((mut found, absent), drops) = tokio::join!(described, drops_of_session(&caller, key.0, key.1.clone()));
    if found.clients.is_empty() {
        caller.check_unpaused()?;
    }
    let recent_users = Vec::from_iter(found.ended.iter().map(|ended| ended.user.as_str()));
    user_names::fill_in(&caller, &mut found.clients, &recent_users).await;
    let mut shown = match found.clients.into_iter().next() {
        Some(seen) => message(&caller, seen)?,
        None if found.ended.is_empty() => return Err(unknown(&client, &target, &absent)),
        None => named(&caller, &key, "gone")?,
    };
    shown.connects.extend(found.ended.into_iter().map(|ended| admin::ClientConnect {
        node: caller.node_name(ended.node),
        address: ended.from.to_string(),
        credential: ended.credential,
        user: ended.user,
        connected_on: rfc3339(ended.began),
        ended_on: Some(rfc3339(ended.ended)),
        reason_code: ended.reason.map(u32::from),
        reason: ended.why,
    }));
    shown.connects.truncate(CONNECTS);
    if let Some(drops) = drops {
        shown.dropped = drops.count;
        shown.first_dropped_on = rfc3339(drops.first_at);
        shown.last_dropped_on = rfc3339(drops.last_at);
    }
    Ok(admin::Client { absent, ..shown })
}

pub async fn kick(call: Call, r: admin::KickClientRequest) -> ApiResult<admin::KickClientReply> {
    let (target, client) = (BrokerRef::parse(&r.namespace, &r.broker)?, client_id(r.client_id)?);
    let details = format!("client {client}");
    let caller = call.audited(Access::USER, "disconnect client", |it| it.about_broker(&target).with(&details)).await?;
    let key = (caller.broker(&target)?.id, client.as_str().into());
    caller.check_unpaused()?;
    let (found, absent) = caller.ask_nodes(ClientsAsked::Kick { client: key, session: r.session }).await;
    if !found.kicked.disconnected && found.kicked.session != KickedSession::Ended {
        caller.check_unpaused()?;
    }
    match (found.kicked.disconnected, found.kicked.session) {
        (false, KickedSession::None) => Err(unknown(&client, &target, &absent)),
        (false, KickedSession::Kept) => Err(ApiError::precondition(format!(
            "client {client:?} is not connected. To delete its persistent session, add --session (in the API: `session`)"
        ))),
        (false, KickedSession::Refused) => Err(ApiError::new(
            ApiErrorKind::Unavailable,
            format!("the session of client {client:?} could not be ended now; nothing was changed"),
        )),
        (disconnected, session) => {
            let unsure = "the client was disconnected, but the audit log may not have it";
            caller.note(details).await.map_err(|_| ApiError::new(ApiErrorKind::Unknown, unsure))?;
            Ok(admin::KickClientReply { disconnected, session_ended: session == KickedSession::Ended })
        }
    }
}

/// Begins or continues a trace on all live nodes. With `publish`, says who would get a message with that topic.
pub async fn trace(call: Call, r: admin::TraceRequest) -> ApiResult<admin::TraceReply> {
    let target = BrokerRef::parse(&r.namespace, &r.broker)?;
    let (client, filter) = (non_empty(r.client_id), non_empty(r.topic));
    if let Some(topic) = non_empty(r.publish) {
        if client.is_some() || filter.is_some() {
            return Err(ApiError::invalid("publish cannot be combined with client_id or topic"));
        }
        validate_topic(&topic).map_err(|error| ApiError::invalid(format!("publish {topic:?}: {error}")))?;
        let caller = call.read(Access::VIEWER).await?;
        let asked = ClientsAsked::Receivers { broker: caller.broker(&target)?.id, topic: topic.into() };
        let (found, absent) = caller.ask_nodes(asked).await;
        return Ok(steps(&caller, 0, found, absent));
    }
    if let Some(filter) = &filter {
        validate_filter(filter).map_err(|error| ApiError::invalid(format!("topic {filter:?}: {error}")))?;
    }
    let caller = call.read(Access::USER).await?;
    // Never 0, which asks for a new one.
    let trace = if r.trace == 0 { caller.rng.u64() | 1 } else { r.trace };
    let (broker, client, filter) = (caller.broker(&target)?.id, client.map(Into::into), filter.map(Into::into));
    let wanted = TraceWanted { trace, broker, client, filter };
    let (mut found, mut silent) =
        caller.queries.clients(caller.live_nodes(), ClientsAsked::Trace(wanted.clone())).await;
    skipped::add_steps(&caller, wanted, &mut found, &mut silent).await;
    Ok(steps(&caller, trace, found, caller.node_names(silent)))
}

/// The nodes for the next query of an action. Asking a silent one again would repeat the wait for its deadline.
fn responsive(caller: &Caller, silent: &BTreeSet<NodeId>) -> Vec<NodeId> {
    caller.live_nodes().into_iter().filter(|node| !silent.contains(node)).collect()
}

fn steps(caller: &Caller, trace: u64, found: ClientsFound, absent: Vec<String>) -> admin::TraceReply {
    let step = |TracedStep { at, node, message, client, topic, step, detail, .. }| {
        let (at, node) = (rfc3339(at), caller.node_name(node));
        admin::MessageStep { at, node, message, client_id: client, topic, step, detail }
    };
    admin::TraceReply { trace, steps: found.steps.into_iter().map(step).collect(), missed: found.missed, absent }
}

/// The length of a page.
fn page_length(limit: u32) -> ApiResult<usize> {
    let most = if limit == 0 { USUAL } else { limit } as usize;
    if most > CLIENTS_PER_PAGE {
        return Err(ApiError::invalid(format!("limit must be at most {CLIENTS_PER_PAGE}")));
    }
    Ok(most)
}

fn client_id(text: String) -> ApiResult<String> {
    non_empty(text).ok_or_else(|| ApiError::invalid("the client ID is missing"))
}

fn unknown(client: &str, broker: &BrokerRef, absent: &[String]) -> ApiError {
    let broker = broker.broker.text();
    ApiError::not_found(match absent {
        [] => format!("broker {broker:?} has no client {client:?}"),
        absent => format!(
            "the nodes that responded know no client {client:?} of broker {broker:?}. It may be at {}, which did not respond",
            absent.join(" or ")
        ),
    })
}

/// A client of which nothing else is known.
fn named(caller: &Caller, (broker, client): &ClientKey, state: &str) -> ApiResult<admin::Client> {
    let (namespace, broker) = broker_by_id(&caller.state, *broker)?;
    let (namespace, broker) = (namespace.name.to_string(), broker.name.to_string());
    Ok(admin::Client { client_id: client.to_string(), namespace, broker, state: state.to_owned(), ..<_>::default() })
}

fn message(caller: &Caller, seen: SeenClient) -> ApiResult<admin::Client> {
    // The lowest two bits of a subscription's options are the QoS.
    let subscriptions =
        seen.subscriptions.iter().map(|(filter, options)| (filter.to_string(), (options & 0b11) as u32));
    let mut shown = admin::Client {
        node: caller.node_name(seen.node),
        since: if seen.since.0 == 0 { String::new() } else { rfc3339(seen.since) },
        credential: seen.credential,
        user: seen.user,
        permissions: seen.permissions.map(|it| admin::Permissions {
            acls: it.acls.iter().map(topics_message).collect(),
            bounds: it.bounds.iter().map(topics_message).collect(),
            truncated: it.truncated,
        }),
        session_expiry: seen.session_expiry,
        queued: seen.queued,
        queued_bytes: seen.queued_bytes,
        unacknowledged: seen.unacknowledged,
        subscription_count: seen.subscribed,
        subscriptions: subscriptions.map(|(filter, qos)| admin::ClientSubscription { filter, qos }).collect(),
        ..named(caller, &seen.key, if seen.connection.is_some() { "connected" } else { "away" })?
    };
    if let Some(connection) = seen.connection {
        (shown.address, shown.keep_alive) = (connection.from.to_string(), connection.keep_alive.into());
        (shown.transport, shown.protocol) = (connection.transport, connection.version);
        let [node, address, credential, user, connected_on] =
            [&shown.node, &shown.address, &shown.credential, &shown.user, &shown.since].map(String::clone);
        shown.connects.push(admin::ClientConnect { node, address, credential, user, connected_on, ..<_>::default() });
    }
    Ok(shown)
}
