//! Links in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{create, delete, describe, list, pause, resume, update};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body, path, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{OrNull, Time, view};

view!(admin::Link as "Link", |it| {
    name,
    filter,
    /// `out`, `in` or `both`.
    direction,
    local_prefix,
    remote_prefix,
    /// The URL of the other broker, or its NAMESPACE/BROKER in this cluster.
    to,
    mqtt_version,
    /// Its client ID at the other broker.
    client_id,
    qos,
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
    /// Messages that were dropped, because their destination will never take them.
    refused,
    /// Messages that were left out, because they have been at their destination before.
    looped,
    /// Null: none since the node has run it.
    last_error: OrNull,
    last_error_on: OrNull,
    created_on: Time,
    modified_on: Time,
});

const NAME: Field = path("link", Kind::Name, "The name of a bridge.");
const URL: Field = body("url", Kind::Text, "The other broker: mqtts://, wss://, mqtt:// or ws://, its host and port.");
const VERSION: Field =
    body("mqtt_version", Kind::Word(&["5.0", "3.1.1"]), "Without it, the bridge keeps its version. A new one has 5.0.");
const CLIENT_ID: Field = body("client_id", Kind::Text, "Without it, the bridge keeps its client ID, or generates one.");
const USER_NAME: Field = body("user_name", Kind::Text, "The link's user name there.");
const PASSWORD: Field = body("password", Kind::Text, "Its password or token. It is never shown.");
const CA: Field = body("ca", Kind::Text, "The CAs of the server's certificate, as PEM.");
const CERTIFICATE: Field = body("certificate", Kind::Text, "A client certificate, as PEM.");
const KEY: Field = body("key", Kind::Text, "Its private key, as PEM. It is never shown.");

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
        GET BROKER_PATH "/links", listLinks: list(ListLinksRequest { namespace: NAMESPACE, broker: BROKER });
        /// Creates a link. After the answer, it is connected and misses no message.
        POST BROKER_PATH "/links", createLink: create(CreateLinkRequest {
            namespace: NAMESPACE, broker: BROKER,
            name: required(body("name", Kind::Name, "Unique in its broker.")),
            filter: required(body("filter", Kind::Filter, "Selects topics by their part after the prefix.")),
            direction: body("direction", Kind::Word(&["out", "in", "both"]), "Out if it is not given."),
            local_prefix: body("local_prefix", Kind::Text, "How the topics begin at this broker. It ends with a slash."),
            remote_prefix: body("remote_prefix", Kind::Text, "How they begin at the other broker."),
            qos: body("qos", Kind::Number { min: 1, max: 2 }, "With 2, the default, messages arrive once."),
            to_broker: body("to_broker", Kind::Text, "In place of a URL: another broker of this cluster."),
            to_namespace: body("to_namespace", Kind::Text, "Its namespace, if that is another one."),
            url: URL, mqtt_version: VERSION, client_id: CLIENT_ID, user_name: USER_NAME, password: PASSWORD,
            ca: CA, certificate: CERTIFICATE, key: KEY,
        });
        /// Describes a link, with its state and its last error.
        GET BROKER_PATH "/links/{link}", describeLink: describe(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Replaces the URL of a link and all its credentials. Messages that wait are kept.
        PATCH BROKER_PATH "/links/{link}", updateLink: update(UpdateLinkRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME,
            url: required(URL), mqtt_version: VERSION, client_id: CLIENT_ID, user_name: USER_NAME, password: PASSWORD,
            ca: CA, certificate: CERTIFICATE, key: KEY,
        });
        /// Disconnects a link. Its messages wait.
        POST BROKER_PATH "/links/{link}/pause", pauseLink: pause(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Connects it again.
        POST BROKER_PATH "/links/{link}/resume", resumeLink: resume(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Deletes a link. Messages that wait are dropped.
        DELETE BROKER_PATH "/links/{link}", deleteLink: delete(LinkRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
    }
}
