//! The administration of hubs in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{
    create, delete, describe, keys, list, refusals, regenerate_key, remove_handler, set_handler, token, update,
};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{Field, Kind, NAMESPACE, body, path, required};
use crate::api::rest::{NAMESPACE_PATH, routes};
use crate::api::view::{OrNull, Time, view};

view!(admin::Hub, |it| {
    name,
    namespace,
    /// The name of its broker.
    broker,
    /// Where its clients and its REST API are.
    endpoint,
    /// Whether clients may connect without a token.
    anonymous,
    /// Whether TLS asks for them.
    client_certificates,
    /// The longest time for which an MQTT session outlives its connection, and counts as connected, seconds.
    session_expiry,
    created_on: Time,
    /// Null unless the request creates or shows keys.
    connection_string: OrNull,
    /// Null unless the request creates or shows keys.
    secondary_connection_string: OrNull,
    /// `connection_string` with HTTPS, if that one has plain HTTP and the node has TLS too.
    tls_connection_string: OrNull,
    /// The hubs that got the new key. Empty unless the request replaces one.
    changed_hubs,
    handlers,
});

view!(admin::HubHandler, |it| { name, url, user_events, system_events });

view!(admin::HubToken, |it| {
    token,
    /// The Client Access URL, with the token.
    url,
    /// The same without it.
    base_url,
});

view!(admin::HubRefusals, |it| { refusals, absent });

view!(admin::HubRefusal, |it| {
    refused_on: Time,
    node,
    /// The client's address.
    address,
    /// Empty if it is not known.
    connection_id,
    /// Empty if it is not known.
    user_id,
    reason,
});

const HUB: Field = path("hub", Kind::Pattern("^[A-Za-z][A-Za-z0-9_`,.\\[\\]-]{0,127}$"), "The name of a hub.");
const HANDLER: Field = path("handler", Kind::Name, "The name of an event handler.");
const ANONYMOUS: Field = body("anonymous", Kind::Flag, "Whether clients may connect without a token.");
pub const HANDLER_URL: Field =
    required(body("url", Kind::Text, "`{hub}` and `{event}` in its path and query are replaced."));
pub const USER_EVENTS: Field = body(
    "user_events",
    Kind::Texts,
    "The user events that it gets: names, or patterns such as `chat.*`; `*` stands for all.",
);
pub const SYSTEM_EVENTS: Field =
    body("system_events", Kind::Texts, "Of `connect`, `connected`, `disconnected`, `joined` and `left`.");

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::hubs_server::{Hubs, HubsServer} {
        create(HubRequest) -> Hub;
        list(HubRequest) -> ListHubsResponse { hubs };
        describe(HubRequest) -> Hub;
        update(HubRequest) -> Hub;
        delete(HubRequest) -> DeleteHubResponse {};
        keys(HubRequest) -> Hub;
        regenerate_key(HubRequest) -> Hub;
        set_handler(HubHandlerRequest) -> Hub;
        remove_handler(HubHandlerRequest) -> Hub;
        token(HubTokenRequest) -> HubToken;
        refusals(HubRequest) -> HubRefusals;
    });
    routes! { catalog, admin:
        /// Lists the hubs of a namespace by name.
        GET NAMESPACE_PATH "/hubs", listHubs: list(HubRequest { namespace: NAMESPACE });
        /// Creates a hub: a broker with two access keys, for the SDKs of Azure Web PubSub. The answer has the keys.
        POST NAMESPACE_PATH "/hubs", createHub: create(HubRequest {
            namespace: NAMESPACE,
            hub: required(body("name", Kind::Text, "Its name in URLs.")),
            anonymous: ANONYMOUS,
            keys_from: body("keys_from", Kind::Text, "A hub of the namespace whose keys it gets."),
            session_expiry: body("session_expiry", Kind::Number { min: 0, max: u32::MAX as u64 },
                "Maximum seconds for which a persistent MQTT session counts as connected. Azure has 30. A week if it is not given."),
        });
        /// Describes a hub, without its keys.
        GET NAMESPACE_PATH "/hubs/{hub}", describeHub: describe(HubRequest { namespace: NAMESPACE, hub: HUB });
        /// Changes how the clients of a hub are admitted. What is not given stays as it is.
        PATCH NAMESPACE_PATH "/hubs/{hub}", updateHub: update(HubRequest {
            namespace: NAMESPACE, hub: HUB, anonymous: ANONYMOUS,
            client_certificates: body("client_certificates", Kind::Flag, "Whether TLS asks clients for a certificate."),
        });
        /// Deletes a hub and its broker. Its connections end.
        DELETE NAMESPACE_PATH "/hubs/{hub}", deleteHub: delete(HubRequest { namespace: NAMESPACE, hub: HUB });
        /// Describes a hub with its keys.
        GET NAMESPACE_PATH "/hubs/{hub}/keys", showHubKeys: keys(HubRequest { namespace: NAMESPACE, hub: HUB });
        /// Replaces one key, in all hubs that share it. After the answer, its tokens are refused and their connections have ended.
        POST NAMESPACE_PATH "/hubs/{hub}/keys", regenerateHubKey: regenerate_key(HubRequest {
            namespace: NAMESPACE, hub: HUB, key: required(body("key", Kind::Word(&["primary", "secondary"]), "Which one.")),
        });
        /// Adds an event handler behind the others, or replaces the one with this name.
        PUT NAMESPACE_PATH "/hubs/{hub}/handlers/{handler}", setHubHandler: set_handler(HubHandlerRequest {
            namespace: NAMESPACE, hub: HUB, handler.name: HANDLER,
            handler.url: HANDLER_URL,
            handler.user_events: USER_EVENTS,
            handler.system_events: SYSTEM_EVENTS,
        });
        /// Removes an event handler.
        DELETE NAMESPACE_PATH "/hubs/{hub}/handlers/{handler}", removeHubHandler:
        remove_handler(HubHandlerRequest { namespace: NAMESPACE, hub: HUB, handler.name: HANDLER });
        /// Makes a client's token and its Client Access URL.
        POST NAMESPACE_PATH "/hubs/{hub}/tokens", createHubToken: token(HubTokenRequest {
            namespace: NAMESPACE, hub: HUB,
            client_protocol: body("client_protocol", Kind::Word(&["default", "mqtt"]), "How the client connects."),
            user_id: body("user_id", Kind::Text, "The client's user."),
            roles: body("roles", Kind::Texts, "Such as `webpubsub.joinLeaveGroup` and `webpubsub.sendToGroup`."),
            groups: body("groups", Kind::Texts, "The client is in these groups from the start."),
            minutes_to_expire: body("minutes_to_expire", Kind::Number { min: 1, max: u32::MAX as u64 }, "60 if it is not given."),
        });
        /// Lists the last refused connections with their reasons, the newest first.
        GET NAMESPACE_PATH "/hubs/{hub}/refusals", listHubRefusals: refusals(HubRequest { namespace: NAMESPACE, hub: HUB });
    }
}
