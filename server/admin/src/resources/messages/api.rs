//! Messages in gRPC and JSON, and retained messages in REST too. `features::http` publishes and subscribes over HTTP.

use rookery_proto::admin;

use super::actions::retained::{delete_retained, list_retained};
use super::actions::{MAX_MESSAGES, ask, publish, subscribe};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, query, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{Omitted, Time, if_binary, if_text, view};

view!(admin::Message, |it| {
    topic,
    payload = if_text(&it.payload),
    /// The payload, if it is no text.
    payload_base64 = if_binary(&it.payload),
    qos,
    retain,
    content_type: Omitted,
    /// Seconds until it expires.
    expiry: Omitted,
    response_topic: Omitted,
    correlation_data = it.correlation_data.as_deref().map_or(Omitted(None), if_text),
    correlation_data_base64 = it.correlation_data.as_deref().map_or(Omitted(None), if_binary),
    /// Pairs of a name and a value.
    user_properties = pairs(&it.user_properties),
});
view!(admin::RetainedMessage as "RetainedMessage", |it| extends it.message.clone().unwrap_or_default(), {
    /// The size of the whole payload.
    bytes,
    published_on: Time,
});
view!(admin::ListRetainedReply, |it| {
    messages,
    /// Where the next part begins; empty after the last one.
    next,
});
view!(admin::DeleteRetainedReply, |it| {
    deleted,
    /// How many messages of this part may still be there.
    remaining,
    /// The reason for one of them.
    reason,
    /// Repeat the request with this as `after`, until it is empty.
    next,
});

fn pairs(all: &[admin::UserProperty]) -> Omitted<Vec<Vec<String>>> {
    Omitted((!all.is_empty()).then(|| all.iter().map(|it| vec![it.name.clone(), it.value.clone()]).collect()))
}

const FILTER: Field = query("filter", Kind::Text, "A topic filter.");
const AFTER: Field = query("after", Kind::Text, "`next` of the previous part.");

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::messages_server::{Messages, MessagesServer} {
        publish(PublishRequest) -> PublishReply {};
        ask(AskRequest) -> AskReply;
        list_retained(ListRetainedRequest) -> ListRetainedReply;
        delete_retained(DeleteRetainedRequest) -> DeleteRetainedReply;
    } streams {
        subscribe(SubscribeRequest) -> SubscribeReply as SubscribeStream;
    });
    routes! { catalog, admin:
        /// Lists retained messages. A viewer gets no payloads and no properties.
        GET BROKER_PATH "/retained", listRetained: list_retained(ListRetainedRequest {
            namespace: NAMESPACE, broker: BROKER, filter: FILTER, after: AFTER,
            most: query("limit", Kind::Number { min: 1, max: MAX_MESSAGES as u64 }, "Most messages to return."),
            payload_bytes: query("payload_bytes", Kind::Number { min: 1, max: u32::MAX as u64 },
                "Cut each payload to so many bytes."),
        });
        /// Deletes up to 1,000 retained messages. Their subscribers get an empty message.
        DELETE BROKER_PATH "/retained", deleteRetained: delete_retained(DeleteRetainedRequest {
            namespace: NAMESPACE, broker: BROKER, filter: required(FILTER), after: AFTER,
        });
    }
}
