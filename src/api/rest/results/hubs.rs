//! The objects that describe hubs.

use rookery_cluster::metadata::HubHandler;
use serde_json::{Value, json};

use super::{Json, Kind, Member, described, list, member, object};
use crate::api::reply::{HubReply, HubToken, HubView, RefusalView, Reply};
use crate::api::time::rfc3339;

/// What the answer of a route about hubs has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HubAnswer {
    One,
    All,
    Token,
    Refusals,
    /// Null.
    Deleted,
}

const KEYS: &str = "Null unless the request creates or shows keys.";

const HUB: &[Member<HubView>] = &[
    member("name", Kind::Text, "", |h| h.name.as_str().into()),
    member("namespace", Kind::Text, "", |h| h.namespace.as_str().into()),
    member("broker", Kind::Text, "The name of its broker.", |h| h.broker.as_str().into()),
    member("endpoint", Kind::Text, "Where its clients and its REST API are.", |h| h.endpoint.as_str().into()),
    member("anonymous", Kind::Flag, "Whether clients may connect without a token.", |h| h.anonymous.into()),
    member("client_certificates", Kind::Flag, "Whether TLS asks for them.", |h| h.client_certificates.into()),
    member("created_on", Kind::Time, "", |h| rfc3339(h.created_on).into()),
    member("connection_string", Kind::Optional, KEYS, |h| h.connection_strings[0].clone().into()),
    member("secondary_connection_string", Kind::Optional, KEYS, |h| h.connection_strings[1].clone().into()),
];

const HANDLER: &[Member<HubHandler>] = &[
    member("name", Kind::Text, "", |h| h.name.as_str().into()),
    member("url", Kind::Text, "", |h| h.url.as_str().into()),
    member("user_events", Kind::List, "", |h| h.user_events.as_slice().into()),
    member("system_events", Kind::List, "", |h| h.system_events.as_slice().into()),
];

const TOKEN: &[Member<HubToken>] = &[
    member("token", Kind::Text, "", |t| t.token.as_str().into()),
    member("url", Kind::Text, "The Client Access URL, with the token.", |t| t.url().into()),
    member("base_url", Kind::Text, "The same without it.", |t| t.base_url.as_str().into()),
];

const REFUSAL: &[Member<RefusalView>] = &[
    member("refused_on", Kind::Time, "", |r| rfc3339(r.refusal.at).into()),
    member("node", Kind::Text, "", |r| r.node.as_str().into()),
    member("address", Kind::Text, "The client's address.", |r| r.refusal.from.to_string().into()),
    member("connection_id", Kind::Text, "Empty if it is not known.", |r| r.refusal.connection.as_str().into()),
    member("user_id", Kind::Text, "Empty if it is not known.", |r| r.refusal.user.as_str().into()),
    member("reason", Kind::Text, "", |r| r.refusal.reason.as_str().into()),
];

fn hub(view: &HubView) -> Json {
    object(HUB, view).with("handlers", json!(list(HANDLER, &view.handlers)))
}

pub(super) fn show(reply: Reply) -> Option<Json> {
    Some(match reply {
        Reply::Done => Json::Value(Value::Null),
        Reply::Hub(HubReply::One(view)) => hub(&view),
        Reply::Hub(HubReply::All(views)) => Json::List(views.rows.iter().map(hub).collect()),
        Reply::Hub(HubReply::Token(token)) => object(TOKEN, &token),
        Reply::Hub(HubReply::Refusals(all, absent)) => {
            Json::Object(vec![("refusals".to_owned(), list(REFUSAL, &all))]).with("absent", absent.into())
        }
        _ => return None,
    })
}

impl HubAnswer {
    pub(super) fn schema(self) -> Value {
        let many = |one: Value| json!({"type": "array", "items": one});
        let mut hub = described(HUB);
        hub["properties"]["handlers"] = many(described(HANDLER));
        match self {
            Self::One => hub,
            Self::All => many(hub),
            Self::Token => described(TOKEN),
            Self::Refusals => json!({
                "type": "object",
                "properties": {"refusals": many(described(REFUSAL)), "absent": Kind::List.schema()},
                "required": ["refusals", "absent"],
            }),
            Self::Deleted => json!({"type": "null"}),
        }
    }
}
