//! The routes of hubs.

use super::{PAGES, Route, body, required};
use crate::api::action::{Action, HandlerFields, HubAction};
use crate::api::error::ApiError;
use crate::api::rest::fields::{Field, Kind};
use crate::api::rest::given::Given;
use crate::api::rest::results::{Answer, HubAnswer};

const ALL: &str = "accounts/{account}/pubsub/namespaces/{namespace}/hubs";
const ONE: &str = "accounts/{account}/pubsub/namespaces/{namespace}/hubs/{hub}";
const KEYS: &str = "accounts/{account}/pubsub/namespaces/{namespace}/hubs/{hub}/keys";
const HANDLER: &str = "accounts/{account}/pubsub/namespaces/{namespace}/hubs/{hub}/handlers/{handler}";

const ANONYMOUS: Field = body("anonymous", Kind::Flag, "Whether clients may connect without a token.");

/// `others`, then the routes of hubs.
pub fn with(others: &'static [Route]) -> impl Iterator<Item = &'static Route> {
    others.iter().chain(ROUTES)
}

const ROUTES: &[Route] = &[
    Route {
        method: "GET",
        path: ALL,
        id: "listHubs",
        doc: "Lists the hubs of a namespace by name.",
        fields: PAGES,
        answer: Answer::Hub(HubAnswer::All),
        action: |given| on(given, HubAction::List),
    },
    Route {
        method: "POST",
        path: ALL,
        id: "createHub",
        doc: "Creates a hub: a broker with two access keys, for the SDKs of Azure Web PubSub. The answer has the keys.",
        fields: &[
            required(body("name", Kind::Text, "Its name in URLs.")),
            ANONYMOUS,
            body("keys_from", Kind::Text, "A hub of the namespace whose keys it gets."),
        ],
        answer: Answer::Hub(HubAnswer::One),
        action: |given| {
            let create = HubAction::create(given.flag("anonymous"), given.text("keys_from"));
            create.on(given.part("namespace"), given.text("name"))
        },
    },
    Route {
        method: "GET",
        path: ONE,
        id: "describeHub",
        doc: "Describes a hub, without its keys.",
        fields: &[],
        answer: Answer::Hub(HubAnswer::One),
        action: |given| on(given, HubAction::Describe),
    },
    Route {
        method: "PATCH",
        path: ONE,
        id: "updateHub",
        doc: "Changes how the clients of a hub are admitted. What is not given stays as it is.",
        fields: &[ANONYMOUS, body("client_certificates", Kind::Flag, "Whether TLS asks clients for a certificate.")],
        answer: Answer::Hub(HubAnswer::One),
        action: |given| {
            let [anonymous, client_certificates] = ["anonymous", "client_certificates"].map(|name| given.choice(name));
            on(given, HubAction::Update { anonymous, client_certificates })
        },
    },
    Route {
        method: "DELETE",
        path: ONE,
        id: "deleteHub",
        doc: "Deletes a hub and its broker. Its connections end.",
        fields: &[],
        answer: Answer::Hub(HubAnswer::Deleted),
        action: |given| on(given, HubAction::Delete),
    },
    Route {
        method: "GET",
        path: KEYS,
        id: "showHubKeys",
        doc: "Describes a hub with its keys.",
        fields: &[],
        answer: Answer::Hub(HubAnswer::One),
        action: |given| on(given, HubAction::Keys),
    },
    Route {
        method: "POST",
        path: KEYS,
        id: "regenerateHubKey",
        doc: "Replaces one key. After the answer, its tokens are refused and their connections have ended.",
        fields: &[required(body("key", Kind::Word(&["primary", "secondary"]), "Which one."))],
        answer: Answer::Hub(HubAnswer::One),
        action: |given| on(given, HubAction::regenerate(given.text("key"))?),
    },
    Route {
        method: "PUT",
        path: HANDLER,
        id: "setHubHandler",
        doc: "Adds an event handler behind the others, or replaces the one with this name.",
        fields: &[
            required(body("url", Kind::Text, "`{hub}` and `{event}` in its path and query are replaced.")),
            body("user_events", Kind::Texts, "The user events that it gets; `*` stands for all."),
            body("system_events", Kind::Texts, "Of `connect`, `connected` and `disconnected`."),
        ],
        answer: Answer::Hub(HubAnswer::One),
        action: |given| {
            let (name, url) = (given.part("handler").to_owned(), given.text("url").to_owned());
            let (user_events, system_events) = (given.texts("user_events"), given.texts("system_events"));
            on(given, HubAction::set_handler(HandlerFields { name, url, user_events, system_events })?)
        },
    },
    Route {
        method: "DELETE",
        path: HANDLER,
        id: "removeHubHandler",
        doc: "Removes an event handler.",
        fields: &[],
        answer: Answer::Hub(HubAnswer::One),
        action: |given| on(given, HubAction::remove_handler(given.part("handler"))?),
    },
    Route {
        method: "POST",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/hubs/{hub}/tokens",
        id: "createHubToken",
        doc: "Makes a client's token and its Client Access URL.",
        fields: &[
            body("client_protocol", Kind::Word(&["default", "mqtt"]), "How the client connects."),
            body("user_id", Kind::Text, "The client's user."),
            body("roles", Kind::Texts, "Such as `webpubsub.joinLeaveGroup` and `webpubsub.sendToGroup`."),
            body("groups", Kind::Texts, "The client is in these groups from the start."),
            body("minutes_to_expire", Kind::Number { min: 1, max: u32::MAX as u64 }, "60 if it is not given."),
        ],
        answer: Answer::Hub(HubAnswer::Token),
        action: |given| {
            let (protocol, user) = (given.text("client_protocol"), given.text("user_id"));
            let minutes = given.number("minutes_to_expire").unwrap_or_default() as u32;
            on(given, HubAction::token(protocol, user, given.texts("roles"), given.texts("groups"), minutes)?)
        },
    },
    Route {
        method: "GET",
        path: "accounts/{account}/pubsub/namespaces/{namespace}/hubs/{hub}/refusals",
        id: "listHubRefusals",
        doc: "Lists the last refused connections with their reasons, the newest first.",
        fields: &[],
        answer: Answer::Hub(HubAnswer::Refusals),
        action: |given| on(given, HubAction::Refusals),
    },
];

fn on(given: &Given, action: HubAction) -> Result<Action, ApiError> {
    action.on(given.namespace()?.text(), given.part("hub"))
}
