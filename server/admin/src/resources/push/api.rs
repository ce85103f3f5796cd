//! Push subscriptions in gRPC, REST and JSON.

use rookery_metadata::{MAX_PUSH_LANES, PUSH_ATTEMPTS};
use rookery_proto::admin;

use super::actions::{create, delete, describe, list, pause, resume, update};
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::headers::HEADERS_DOC;
use crate::api::rest::fields::{BROKER, Field, Kind, MAX_NUMBER, NAMESPACE, body, path, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{OrNull, Time, view};

view!(admin::PushSubscription as "PushSubscription", |it| {
    name,
    filter,
    /// `http`, `ingest`, `postgresql` or `kafka`.
    destination,
    url,
    table: OrNull,
    /// The YAML of the view that fills the table.
    view: OrNull,
    /// The Kafka topic.
    topic: OrNull,
    sasl_mechanism: OrNull,
    user_name: OrNull,
    has_password,
    ca: OrNull,
    certificate: OrNull,
    /// Batches in flight at one time.
    lanes,
    /// The size of its queue; 0: the default.
    queue_bytes,
    /// `broker`, `drop_newest` or `refuse`.
    when_full,
    /// `wait` or `dead_letter`.
    on_outage,
    /// Null: HTTP sends rejected messages again, and other destinations keep them.
    dead_letter_topic: OrNull,
    /// How often a request may fail before its messages are dead letters; 0 unless it is HTTP.
    attempts,
    /// The names of its own headers.
    headers,
    /// `running`, `retrying`, `paused`, `starting` or `unknown`.
    state,
    /// The name of the node that runs it; empty: none.
    node,
    /// Messages that are not delivered yet.
    backlog,
    /// The age of the oldest of them.
    lag_ms,
    /// Failed requests since the destination last took messages.
    failures,
    /// The rejected messages that it keeps. Null: unknown, because their shard has no leader.
    dead_letters,
    /// The client ID of the session that has them; null for HTTP.
    dead_letter_session: OrNull,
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
const URL: Field = body(
    "url",
    Kind::Text,
    "`https://...`, `postgres://USER@HOST/DATABASE`, `kafka://HOST,HOST` (`kafkas://` for TLS) or `ingest:NAME`.",
);
const DEAD_LETTER_TOPIC: Field = body(
    "dead_letter_topic",
    Kind::Text,
    "Where rejected messages go. Without it, HTTP sends them again, and other destinations keep them as dead letters.",
);
const HEADERS: Field = body("headers", Kind::Texts, HEADERS_DOC);
const ATTEMPTS: Field = body(
    "attempts",
    Kind::Number { min: *PUSH_ATTEMPTS.start() as u64, max: *PUSH_ATTEMPTS.end() as u64 },
    "HTTP: how often a request may fail before its messages go to the dead-letter topic; 10 if it was never given.",
);
const TABLE: Field =
    body("table", Kind::Text, "PostgreSQL: `TABLE` or `SCHEMA.TABLE`. The check creates it if it is missing.");
const VIEW: Field = body("view", Kind::Text, "PostgreSQL: the YAML of a view, whose columns the table gets.");
const TOPIC: Field = body("topic", Kind::Text, "Kafka: the topic.");
const SASL_MECHANISM: Field = body("sasl_mechanism", Kind::Text, "Kafka: `PLAIN`, `SCRAM-SHA-256` or `SCRAM-SHA-512`.");
const USER_NAME: Field = body("user_name", Kind::Text, "Kafka: the SASL user.");
const PASSWORD: Field = body("password", Kind::Text, "For PostgreSQL or Kafka. It is stored encrypted.");
const CA: Field = body("ca", Kind::Text, "The CA of PostgreSQL or Kafka, as PEM. Empty: those that the nodes trust.");
const CERTIFICATE: Field = body("certificate", Kind::Text, "A client certificate for PostgreSQL or Kafka, as PEM.");
const KEY: Field = body("key", Kind::Text, "Its private key, as PEM. It is stored encrypted.");
const LANES: Field = body(
    "lanes",
    Kind::Number { min: 0, max: MAX_PUSH_LANES as u64 },
    "Batches in flight at one time. Each topic keeps its order. Default: 4 for PostgreSQL and Kafka, otherwise 1.",
);
const QUEUE_BYTES: Field = body(
    "queue_bytes",
    Kind::Number { min: 0, max: MAX_NUMBER },
    "The size of its queue. 0: the broker's limits for a queue if it is HTTP, otherwise half of `queued_bytes`.",
);
const WHEN_FULL: Field = body(
    "when_full",
    Kind::Word(&["broker", "drop_newest", "refuse"]),
    "What its full queue does. `broker`, the default, follows the broker's limit `queue_full`.",
);
const ON_OUTAGE: Field = body(
    "on_outage",
    Kind::Word(&["wait", "dead_letter"]),
    "HTTP: whether an unavailable server causes dead letters, which is the default. Other destinations wait.",
);
const CHECK: Field = body(
    "check",
    Kind::Flag,
    "Try the destination first, and change nothing if that fails. Default: true, except for HTTP.",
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
            headers: HEADERS, table: TABLE, view: VIEW, topic: TOPIC, sasl_mechanism: SASL_MECHANISM, user_name: USER_NAME,
            password: PASSWORD, ca: CA, certificate: CERTIFICATE, key: KEY, lanes: LANES, queue_bytes: QUEUE_BYTES,
            when_full: WHEN_FULL, on_outage: ON_OUTAGE, check: CHECK,
            paused: body("paused", Kind::Flag, "Whether delivery is paused. Messages are queued meanwhile."),
        });
        /// Describes a push subscription, with its state and its last error.
        GET BROKER_PATH "/push/{subscription}", describePushSubscription:
        describe(PushSubscriptionRequest { namespace: NAMESPACE, broker: BROKER, name: NAME });
        /// Changes where the messages of a push subscription go. What is not given stays as it is.
        PATCH BROKER_PATH "/push/{subscription}", updatePushSubscription: update(UpdatePushSubscriptionRequest {
            namespace: NAMESPACE, broker: BROKER, name: NAME, url: URL, dead_letter_topic: DEAD_LETTER_TOPIC, attempts: ATTEMPTS,
            headers: HEADERS, table: TABLE, view: VIEW, topic: TOPIC, sasl_mechanism: SASL_MECHANISM, user_name: USER_NAME,
            password: PASSWORD, ca: CA, certificate: CERTIFICATE, key: KEY, lanes: LANES, queue_bytes: QUEUE_BYTES,
            when_full: WHEN_FULL, on_outage: ON_OUTAGE, check: CHECK,
        });
        /// After the answer, no request begins. Messages wait, within the limit of its queue.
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
