//! The parameters of these requests.

use rookery_edge::local::MOST_PATIENCE;

use crate::api::rest::fields::{Field, Kind, query};

/// How long a program waits for an answer if it does not say, seconds.
pub const PATIENCE: u64 = 10;
/// How long a session is kept if the program does not say, seconds.
pub const KEPT: u32 = 3600;

const SECONDS: Kind = Kind::Number { min: 1, max: u32::MAX as u64 };

const QOS: Field = query("qos", Kind::Number { min: 0, max: 2 }, "Quality of service; 1 if it is not given.");
const RETAIN: Field = query("retain", Kind::Flag, "Whether the broker keeps the message for later subscribers.");
const EXPIRY: Field = query("expiry", SECONDS, "How long the message may wait for a subscriber, seconds.");
const RESPONSE: Field = query("response_topic", Kind::Text, "Where clients should publish a response.");
const CORRELATION: Field = query("correlation_data", Kind::Text, "What clients should return with a response.");
const USER: Field = query("user", Kind::Texts, "A user property, as NAME=VALUE; may be repeated.");

/// Those of a publish.
pub const PUBLISH: &[Field] = &[QOS, RETAIN, EXPIRY, RESPONSE, CORRELATION, USER];

/// Those of a request for an answer.
pub const ASK: &[Field] = &[
    QOS,
    EXPIRY,
    query(
        "response_topic",
        Kind::Text,
        "Where the client should respond. If it is not given: a new topic below the topic.",
    ),
    CORRELATION,
    USER,
    query(
        "timeout",
        Kind::Number { min: 1, max: MOST_PATIENCE.as_secs() },
        "How long to wait for the response, seconds; 10 if it is not given.",
    ),
];

/// Those of a subscription.
pub const SUBSCRIBE: &[Field] = &[
    query("topic", Kind::Filters, "A topic filter; may be repeated. The path can have one more."),
    query("qos", Kind::Number { min: 0, max: 1 }, "Highest quality of service; 1 if it is not given."),
    query("session", Kind::Text, "A name that you choose. The broker then keeps messages while you are not connected."),
    query("expiry", SECONDS, "How long it keeps them, seconds; 3600 if it is not given."),
    query("last_event_id", Kind::Text, "As the header Last-Event-ID: the `id` of the last event that you have."),
    query("access_token", Kind::Text, "The credential, for browsers, whose EventSource cannot send headers."),
];
