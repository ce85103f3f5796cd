//! Links in gRPC, REST and JSON.

use rookery_proto::admin;
use serde_json::Value;

use super::actions::{create, delete, describe, list, pause, resume, update};
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body, path, query, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{OrNull, Time, view};
use crate::api::{ApiResult, Catalog};

view!(admin::LinkRule as "LinkRule", |it| {
    filter,
    /// `out`, `in` or `both`.
    direction,
    qos = it.qos.unwrap_or_default(),
    local_prefix,
    remote_prefix,
});

view!(admin::Link as "Link", |it| {
    name,
    /// NAMESPACE/BROKER of the broker that owns it, or its ID.
    owner,
    /// The filter, the direction, the prefixes and the QoS are those of the first rule.
    filter,
    /// `out`, `in` or `both`.
    direction,
    local_prefix,
    remote_prefix,
    /// The URL of the other broker, or its NAMESPACE/BROKER in this cluster.
    to,
    /// The URLs that it tries in turn when it cannot connect.
    further_urls,
    /// Whether it stays at a further URL when the first one works again.
    round_robin,
    /// The version in use.
    mqtt_version,
    /// Whether it speaks MQTT 3.1.1 if the server has no MQTT 5.
    mqtt_fallback,
    alpn: OrNull,
    no_bridge_bit,
    /// Its client ID at the other broker.
    client_id,
    qos,
    rules,
    rule_count = it.rules.len() as u64,
    copy_retained,
    state_topic: OrNull,
    state_local_only,
    /// The brokers at which no messages wait during an outage: `none`, `local`, `remote` or `both`.
    clean_session,
    /// The QoS that both brokers allow. Null unless it is connected.
    granted_qos,
    /// `connected`, `retrying`, `paused`, `starting` or `unknown`.
    state,
    /// The name of the node that runs it; empty: none.
    node,
    /// Messages that wait in this cluster.
    backlog,
    /// About how long the oldest of them has waited.
    lag_ms,
    /// Messages to the other broker, since that node has run the link.
    sent,
    /// Messages from the other broker.
    received,
    /// Messages that were set aside or dropped, because their destination will never take them.
    refused,
    /// Messages that were left out, because they have been at their destination before.
    looped,
    /// Rejected messages that are kept.
    dead_letters,
    /// The client ID whose backlog has them.
    dead_letter_session,
    warnings,
    /// Null: none since the node has run it.
    last_error: OrNull,
    last_error_on: OrNull,
    created_on: Time,
    modified_on: Time,
});

const NAME: Field = path("link", Kind::Name, "The name of a bridge.");
const URL: Field = body("url", Kind::Text, "The other broker: mqtts://, wss://, mqtt:// or ws://, its host and port.");
const FURTHER_URLS: Field = body("further_urls", Kind::Texts, "URLs to try in turn when the bridge cannot connect.");
const ROUND_ROBIN: Field = body("round_robin", Kind::Flag, "Stay at a further URL when the first one works again.");
const ALLOW_LATER: Field = body(
    "allow_later",
    Kind::Flag,
    "Accept the URL even if outbound.allow lacks its address. The bridge connects once that is allowed.",
);
const VERSION: Field = body(
    "mqtt_version",
    Kind::Word(&["auto", "5.0", "3.1.1"]),
    "Without it, the bridge keeps its version. A new one has auto.",
);
const CLIENT_ID: Field = body("client_id", Kind::Text, "Without it, the bridge keeps its client ID, or generates one.");
const USER_NAME: Field = body("user_name", Kind::Text, "The link's user name there.");
const PASSWORD: Field = body("password", Kind::Text, "Its password or token. It is never shown.");
const CA: Field = body("ca", Kind::Text, "The CAs of the server's certificate, as PEM.");
const CERTIFICATE: Field = body("certificate", Kind::Text, "A client certificate, as PEM.");
const KEY: Field = body("key", Kind::Text, "Its private key, as PEM. It is never shown.");
const ALPN: Field = body("alpn", Kind::Text, "The protocol name for TLS, such as x-amzn-mqtt-ca.");
const NO_BRIDGE_BIT: Field = body("no_bridge_bit", Kind::Flag, "With MQTT 3.1.1, connect as an ordinary client.");
const TO_BROKER: Field = body("to_broker", Kind::Text, "In place of a URL: another broker of this cluster.");
const TO_NAMESPACE: Field = body("to_namespace", Kind::Text, "Its namespace, if that is another one.");
const FILTER: Field = body("filter", Kind::Filter, "Selects topics by their part after the prefix.");
const DIRECTION: Field = body("direction", Kind::Word(&["out", "in", "both"]), "Out if it is not given.");
const LOCAL_PREFIX: Field = body("local_prefix", Kind::Text, "How the topics begin at this broker.");
const REMOTE_PREFIX: Field = body("remote_prefix", Kind::Text, "How they begin at the other broker.");
const QOS: Field = body("qos", Kind::Number { min: 0, max: 2 }, "With 2, the default, messages arrive once.");
const RULE: Kind = Kind::Object(&[FILTER, DIRECTION, LOCAL_PREFIX, REMOTE_PREFIX, QOS]);
const RULES: Field =
    body("rules", Kind::List(&RULE), "All rules. The first that matches a message gives it its topic.");
const COPY_RETAINED: Field = body("copy_retained", Kind::Flag, "Copy the retained messages after each connect.");
const STATE_TOPIC: Field =
    body("state_topic", Kind::Text, "Gets a retained 1 while the bridge is connected, and else 0.");
const STATE_LOCAL_ONLY: Field = body("state_local_only", Kind::Flag, "Publish the state only at this broker.");
const CLEAN_SESSION: Field = body(
    "clean_session",
    Kind::Word(&["none", "local", "remote", "both"]),
    "The brokers at which no messages wait during an outage.",
);

fn rules(all: Vec<Value>) -> ApiResult<Vec<admin::LinkRule>> {
    let rule = |it: Value| {
        let [filter, direction, local_prefix, remote_prefix] = [FILTER, DIRECTION, LOCAL_PREFIX, REMOTE_PREFIX]
            .map(|of| it[of.name].as_str().unwrap_or_default().to_owned());
        let qos = it[QOS.name].as_u64().map(|qos| qos as u32);
        Ok(admin::LinkRule { filter, direction, local_prefix, remote_prefix, qos })
    };
    all.into_iter().map(rule).collect()
}

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::links_server::{Links, LinksServer} {
        create(CreateLinkRequest) -> Link;
        list(ListLinksRequest) -> ListLinksResponse { links };
        describe(LinkRequest) -> Link;
        update(UpdateLinkRequest) -> Link;
        pause(LinkRequest) -> Link;
        resume(LinkRequest) -> Link;
        delete(LinkRequest) -> DeleteLinkResponse {};
    });
    routes! { catalog, admin:
        /// Lists the links of a broker by name.
        GET BROKER_PATH "/links", listLinks: list(ListLinksRequest {
            namespace: NAMESPACE, broker: BROKER,
            incoming: query("incoming", Kind::Flag, "List the links that other brokers of this cluster have to this one."),
        });
        /// Creates a link with one filter, or with `rules`. Unless it is paused, it is connected after the answer, and misses no message.
        POST BROKER_PATH "/links", createLink: create(CreateLinkRequest {
            namespace: NAMESPACE, broker: BROKER,
            name: required(body("name", Kind::Name, "Unique in its broker.")),
            filter: FILTER, direction: DIRECTION, local_prefix: LOCAL_PREFIX, remote_prefix: REMOTE_PREFIX, qos: QOS,
            rules: RULES => rules, copy_retained: COPY_RETAINED, state_topic: STATE_TOPIC, state_local_only: STATE_LOCAL_ONLY,
            to_broker: TO_BROKER, to_namespace: TO_NAMESPACE, further_urls: FURTHER_URLS, clean_session: CLEAN_SESSION,
            url: URL, mqtt_version: VERSION, client_id: CLIENT_ID, user_name: USER_NAME, password: PASSWORD,
            ca: CA, certificate: CERTIFICATE, key: KEY, alpn: ALPN, no_bridge_bit: NO_BRIDGE_BIT, allow_later: ALLOW_LATER,
            round_robin: ROUND_ROBIN,
            paused: body("paused", Kind::Flag, "Whether it is paused. An external broker queues messages only after the first connection."),
        });
        /// Describes a link, with its state and its last error.
        GET BROKER_PATH "/links/{link}", describeLink: describe(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Changes a link. A URL replaces all its credentials. Messages that wait are kept.
        PATCH BROKER_PATH "/links/{link}", updateLink: update(UpdateLinkRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME,
            rules: RULES => rules, copy_retained: COPY_RETAINED, state_topic: STATE_TOPIC, state_local_only: STATE_LOCAL_ONLY,
            to_broker: TO_BROKER, to_namespace: TO_NAMESPACE, further_urls: FURTHER_URLS, clean_session: CLEAN_SESSION,
            url: URL, mqtt_version: VERSION, client_id: CLIENT_ID, user_name: USER_NAME, password: PASSWORD,
            ca: CA, certificate: CERTIFICATE, key: KEY, alpn: ALPN, no_bridge_bit: NO_BRIDGE_BIT, allow_later: ALLOW_LATER,
            round_robin: ROUND_ROBIN,
        });
        /// Disconnects a link. Its messages wait.
        POST BROKER_PATH "/links/{link}/pause", pauseLink: pause(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Connects it again.
        POST BROKER_PATH "/links/{link}/resume", resumeLink: resume(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Deletes a link. Messages that wait are dropped.
        DELETE BROKER_PATH "/links/{link}", deleteLink: delete(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
    }
}
