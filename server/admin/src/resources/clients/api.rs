//! Clients in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{describe, kick, list, list as search, refusals, trace};
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, path, query};
use crate::api::rest::{ACCOUNT_PATH, BROKER_PATH, ROOT, routes};
use crate::api::search::REVERSE;
use crate::api::view::{OrNull, Time, view};
use crate::api::{ApiError, ApiResult, Catalog};

view!(admin::Client as "Client", |it| {
    client_id,
    broker,
    namespace,
    /// The name that it has authenticated with. Null: it has none, or the name is not known while it is offline.
    user: OrNull,
    /// `connected`, `away` or `gone`.
    state,
    /// The name of its node.
    node,
    /// Since when it is connected, or its session waits.
    since: OrNull,
    address,
    /// `mqtt`, `mqtts`, `ws`, `wss` or `http`.
    transport,
    /// `3.1`, `3.1.1` or `5.0`.
    protocol,
    /// Seconds; 0: off.
    keep_alive,
    /// The ID of its credential.
    credential,
    /// How long its session outlives the connection, seconds.
    session_expiry,
    /// How many messages are queued for it.
    queued,
    /// The size of its queue.
    queued_bytes,
    /// How many messages it has yet to acknowledge.
    unacknowledged,
    subscription_count,
    /// Null unless it is connected.
    permissions,
});

view!(admin::Permissions as "Permissions", |it| {
    /// The first one that allows or denies a topic decides.
    acls,
    /// Each of these must allow the topic too. They come with client certificates.
    bounds,
    /// Whether filters are left out. A list has 512 bytes of them, and the description of a client 256 KiB.
    truncated,
});

/// A client with what lists leave out.
pub struct Described(pub admin::Client);

view!(Described, |it| extends it.0.clone(), {
    /// How many messages its session's queue has dropped at a limit.
    dropped = it.0.dropped,
    first_dropped_on = OrNull(it.0.first_dropped_on.clone()),
    last_dropped_on = OrNull(it.0.last_dropped_on.clone()),
    subscriptions = it.0.subscriptions.clone(),
    connects = it.0.connects.clone(),
    /// The names of nodes that did not answer. What they know is missing.
    absent = it.0.absent.clone(),
});

view!(admin::ClientSubscription as "ClientSubscription", |it| { filter, qos });

view!(admin::ClientConnect as "ClientConnect", |it| {
    /// The name of the node.
    node,
    /// The client's address.
    address,
    /// The ID of the credential.
    credential,
    user: OrNull,
    connected_on: Time,
    /// Null: the connection is open.
    ended_on,
    /// The reason code of the DISCONNECT; null: there was none.
    reason_code,
    /// Why it ended.
    reason,
});

view!(admin::ListClientsReply, |it| {
    clients,
    /// Where the next part begins; empty after the last one.
    next,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});

view!(admin::ClientRefusal as "ClientRefusal", |it| {
    last_on: Time,
    first_on: Time,
    times,
    /// `handshake`, `connect`, `publish`, `subscribe` or `packet`.
    what,
    client_id, broker, namespace, address, node,
    /// The kind of reason, as one word.
    kind,
    reason,
    /// The topic, filter or host name.
    detail,
    /// What an operator can do.
    advice,
});

view!(admin::ListRefusalsReply, |it| {
    /// The latest first.
    refusals,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});

view!(admin::KickClientReply, |it| { disconnected, session_ended });

view!(admin::MessageStep as "MessageStep", |it| {
    at: Time,
    /// The name of the node.
    node,
    /// Identifies a message with QoS 1 or 2 on all nodes; empty for QoS 0.
    message,
    /// The publisher; in the steps of a delivery, the subscriber.
    client_id,
    topic,
    /// What happened, as one word.
    step,
    /// More about it, for people.
    detail,
});

view!(admin::TraceReply, |it| {
    // A text, because JavaScript would round the number.
    /// For the next call.
    trace = it.trace.to_string(),
    steps,
    /// How many steps are missing: there were too many.
    missed,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});

const CLIENT: Field = path("client", Kind::Any, "A client ID.");
const PREFIX: Field = query("prefix", Kind::Text, "Only clients whose IDs begin with this.");
const NODE: Field = query("node", Kind::Text, "Only clients at this node: its name or number.");
const SEARCH: Field =
    query("search", Kind::Text, "Only clients whose ID or user name contains this, in any letter case.");
const USER: Field = query("user", Kind::Text, "Only the clients of the user with exactly this name.");
const STATE: Field = query("state", Kind::Word(&["connected", "away"]), "Only clients in this state.");
const ADDRESS: Field = query("address", Kind::Text, "Only connections from this IP address.");
const SORT: Field = query(
    "sort",
    Kind::Word(&["client_id", "since", "queued", "queued_bytes", "subscriptions"]),
    "What to sort by. Client IDs ascend, and the other values descend.",
);
const LIMIT: Field = query("limit", Kind::Number { min: 1, max: 1000 }, "How many to return; 100 if it is not given.");
const REFUSED: Field = query("client_id", Kind::Text, "Only the refusals of this client.");
const AFTER: Field = query("after", Kind::Text, "`next` of the previous part.");

fn trace_number(text: String) -> ApiResult<u64> {
    if text.is_empty() {
        Ok(0)
    } else {
        text.parse().map_err(|_| ApiError::invalid("trace must be that of a response"))
    }
}

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::clients_server::{Clients, ClientsServer} {
        list(ListClientsRequest) -> ListClientsReply;
        search(ListClientsRequest) -> ListClientsReply;
        describe(DescribeClientRequest) -> Client;
        kick(KickClientRequest) -> KickClientReply;
        trace(TraceRequest) -> TraceReply;
        refusals(ListRefusalsRequest) -> ListRefusalsReply;
    });
    routes! { catalog, admin:
        /// Lists the clients of all brokers that are connected, or whose sessions wait for them.
        GET ACCOUNT_PATH "/clients", listAllClients: list(ListClientsRequest {
            prefix: PREFIX, node: NODE, limit: LIMIT, after: AFTER,
            search: SEARCH, user: USER, state: STATE, address: ADDRESS, sort: SORT, reverse: REVERSE,
        });
        /// Lists the clients of a broker that are connected, or whose sessions wait for them.
        GET BROKER_PATH "/clients", listClients: list(ListClientsRequest {
            namespace: NAMESPACE, broker: BROKER, prefix: PREFIX, node: NODE, limit: LIMIT, after: AFTER,
            search: SEARCH, user: USER, state: STATE, address: ADDRESS, sort: SORT, reverse: REVERSE,
        });
        /// Describes a client with its subscriptions and its last connections.
        GET BROKER_PATH "/clients/{client}", describeClient:
        describe(DescribeClientRequest { namespace: NAMESPACE, broker: BROKER, client_id: CLIENT }).map(Described);
        /// Disconnects a client. It may connect again at once: revoke its credentials to keep it out.
        DELETE BROKER_PATH "/clients/{client}", disconnectClient: kick(KickClientRequest {
            namespace: NAMESPACE, broker: BROKER, client_id: CLIENT,
            session: query("session", Kind::Word(&["true", "false"]), "Whether its session ends too, also if it is not connected.")
                => |word: String| ApiResult::Ok(word == "true"),
        });
        /// Lists all recent refusals that the API token covers. A token for the whole cluster also gets those without a broker.
        GET ROOT "/refusals", listVisibleRefusals: refusals(ListRefusalsRequest { client_id: REFUSED, limit: LIMIT });
        /// Lists what the clients of all brokers were refused lately, and why.
        GET ACCOUNT_PATH "/refusals", listAllRefusals: refusals(ListRefusalsRequest { client_id: REFUSED, limit: LIMIT });
        /// Lists what the clients of a broker were refused lately, and why.
        GET BROKER_PATH "/refusals", listRefusals:
        refusals(ListRefusalsRequest { namespace: NAMESPACE, broker: BROKER, client_id: REFUSED, limit: LIMIT });
        /// Shows the steps of messages since the previous call. A trace ends 15 seconds after the last one.
        GET BROKER_PATH "/trace", traceMessages: trace(TraceRequest {
            namespace: NAMESPACE, broker: BROKER,
            client_id: query("client_id", Kind::Text, "Only what this client publishes and gets."),
            topic: query("topic", Kind::Text, "Only messages whose topics match this filter."),
            publish: query("publish", Kind::Text,
                "Instead of a trace: who would get a message with this topic. Nothing is published."),
            trace: query("trace", Kind::Text, "`trace` of the previous response. Without it, a trace begins.") => trace_number,
        });
    }
}
