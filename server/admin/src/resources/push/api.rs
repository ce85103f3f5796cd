//! Push subscriptions in gRPC, REST and JSON.

use rookery_metadata::PUSH_ATTEMPTS;
use rookery_proto::admin;

use super::actions::{create, delete, describe, list, pause, resume, update};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::headers::HEADERS_DOC;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body, path, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{OrNull, Time, view};

view!(admin::PushSubscription as "PushSubscription", |it| {
    name,
    filter,
    url,
    /// Null: messages are sent until the URL takes them.
    dead_letter_topic: OrNull,
    /// How often a request may fail before its messages are dead letters.
    attempts,
    /// The names of its own headers.
    headers,
    /// `running`, `retrying`, `paused`, `starting` or `unknown`.
    state,
    /// The name of the node that runs it; empty: none.
    node,
    /// Messages that are not delivered yet.
    backlog,
    /// How long ago the node took the oldest of them from the queue.
    lag_ms,
    /// Failed requests since the URL last took messages.
    failures,
    /// Null: none since the node has run it.
    last_delivery_on: OrNull,
    /// Null: none since the node has run it.
    last_error: OrNull,
    last_error_on: OrNull,
    /// The client ID of its session.
    client_id,
    created_on: Time,
    modified_on: Time,
});

const NAME: Field = path("subscription", Kind::Name, "The name of a push subscription.");
const URL: Field = body("url", Kind::Text, "Where its messages are sent.");
const DEAD_LETTER_TOPIC: Field = body(
    "dead_letter_topic",
    Kind::Text,
    "Where messages go that the URL does not take. Empty or null: they are sent until it does.",
);
const HEADERS: Field = body("headers", Kind::Texts, HEADERS_DOC);
const ATTEMPTS: Field = body(
    "attempts",
    Kind::Number { min: *PUSH_ATTEMPTS.start() as u64, max: *PUSH_ATTEMPTS.end() as u64 },
    "How often a request may fail before its messages go to the dead-letter topic; 10 if it was never given.",
);

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::push_subscriptions_server::{PushSubscriptions, PushSubscriptionsServer} {
        create(CreatePushSubscriptionRequest) -> PushSubscription;
        list(ListPushSubscriptionsRequest) -> ListPushSubscriptionsResponse { subscriptions };
        describe(PushSubscriptionRequest) -> PushSubscription;
        update(UpdatePushSubscriptionRequest) -> PushSubscription;
        pause(PushSubscriptionRequest) -> PushSubscription;
        resume(PushSubscriptionRequest) -> PushSubscription;
        delete(PushSubscriptionRequest) -> DeletePushSubscriptionResponse {};
    });
    routes! { catalog, admin:
        /// Lists the push subscriptions of a broker by name.
        GET BROKER_PATH "/push", listPushSubscriptions:
        list(ListPushSubscriptionsRequest { namespace: NAMESPACE, broker: BROKER });
        /// Creates a push subscription. After the answer, it gets every matching message.
        POST BROKER_PATH "/push", createPushSubscription: create(CreatePushSubscriptionRequest {
            namespace: NAMESPACE, broker: BROKER,
            name: required(body("name", Kind::Name, "Unique in its broker.")),
            filter: required(body("filter", Kind::Filter, "The topic filter of its messages.")),
            url: required(URL), dead_letter_topic: DEAD_LETTER_TOPIC, attempts: ATTEMPTS,
            headers: HEADERS,
        });
        /// Describes a push subscription, with its state and its last error.
        GET BROKER_PATH "/push/{subscription}", describePushSubscription:
        describe(PushSubscriptionRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Changes where the messages of a push subscription go. What is not given stays as it is.
        PATCH BROKER_PATH "/push/{subscription}", updatePushSubscription: update(UpdatePushSubscriptionRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME, url: URL, dead_letter_topic: DEAD_LETTER_TOPIC, attempts: ATTEMPTS,
            headers: HEADERS,
        });
        /// After the answer, no request begins. Messages wait, within the broker's limits for a queue.
        POST BROKER_PATH "/push/{subscription}/pause", pausePushSubscription:
        pause(PushSubscriptionRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Sends the messages that wait. Also ends the wait for the next attempt.
        POST BROKER_PATH "/push/{subscription}/resume", resumePushSubscription:
        resume(PushSubscriptionRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Deletes a push subscription. Messages that wait are dropped.
        DELETE BROKER_PATH "/push/{subscription}", deletePushSubscription:
        delete(PushSubscriptionRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
    }
}
