//! The routes of push subscriptions.

use rookery_cluster::metadata::{Name, PUSH_ATTEMPTS};

use super::{PAGES, Route, body, required};
use crate::api::action::{Action, PushAction, TargetFields};
use crate::api::error::ApiError;
use crate::api::rest::fields::{Field, Kind};
use crate::api::rest::given::Given;
use crate::api::rest::results::Answer;

const ALL: &str = "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/push";
const ONE: &str = "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/push/{subscription}";

const URL: Field = body("url", Kind::Text, "Where its messages are sent.");
const DEAD_LETTER_TOPIC: Field = body(
    "dead_letter_topic",
    Kind::Text,
    "Where messages go that the URL does not take. Empty or null: they are sent until it does.",
);
const ATTEMPTS: Field = body(
    "attempts",
    Kind::Number { min: *PUSH_ATTEMPTS.start() as u64, max: *PUSH_ATTEMPTS.end() as u64 },
    "How often a request may fail before its messages go to the dead-letter topic; 10 if it was never given.",
);

const NEW: &[Field] = &[
    required(body("name", Kind::Name, "Unique in its broker.")),
    required(body("filter", Kind::Filter, "The topic filter of its messages.")),
    required(URL),
    DEAD_LETTER_TOPIC,
    ATTEMPTS,
];

pub const LIST: Route = Route {
    method: "GET",
    path: ALL,
    id: "listPushSubscriptions",
    doc: "Lists the push subscriptions of a broker by name.",
    fields: PAGES,
    answer: Answer::Pushes,
    action: |given| Ok(Action::Push(PushAction::List, given.broker()?)),
};

pub const CREATE: Route = Route {
    method: "POST",
    path: ALL,
    id: "createPushSubscription",
    doc: "Creates a push subscription. After the answer, it gets every matching message.",
    fields: NEW,
    answer: Answer::Push,
    action: |given| {
        let create = |name| PushAction::create(name, given.text("filter").to_owned(), target(given));
        PushAction::named(given.broker()?, given.text("name"), create)
    },
};

pub const DESCRIBE: Route = Route {
    method: "GET",
    path: ONE,
    id: "describePushSubscription",
    doc: "Describes a push subscription, with its state and its last error.",
    fields: &[],
    answer: Answer::Push,
    action: |given| named(given, PushAction::Describe),
};

pub const UPDATE: Route = Route {
    method: "PATCH",
    path: ONE,
    id: "updatePushSubscription",
    doc: "Changes where the messages of a push subscription go. What is not given stays as it is.",
    fields: &[URL, DEAD_LETTER_TOPIC, ATTEMPTS],
    answer: Answer::Push,
    action: |given| named(given, |name| PushAction::Update(name, target(given).into())),
};

pub const PAUSE: Route = Route {
    method: "POST",
    path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/push/{subscription}/pause",
    id: "pausePushSubscription",
    doc: "After the answer, no request begins. Messages wait, within the broker's limits for a queue.",
    fields: &[],
    answer: Answer::Push,
    action: |given| named(given, PushAction::Pause),
};

pub const RESUME: Route = Route {
    method: "POST",
    path: "accounts/{account}/pubsub/namespaces/{namespace}/brokers/{broker}/push/{subscription}/resume",
    id: "resumePushSubscription",
    doc: "Sends the messages that wait. Also ends the wait for the next attempt.",
    fields: &[],
    answer: Answer::Push,
    action: |given| named(given, PushAction::Resume),
};

pub const DELETE: Route = Route {
    method: "DELETE",
    path: ONE,
    id: "deletePushSubscription",
    doc: "Deletes a push subscription. Messages that wait are dropped.",
    fields: &[],
    answer: Answer::Deleted,
    action: |given| named(given, PushAction::Delete),
};

fn named(given: &Given, make: impl FnOnce(Name) -> PushAction) -> Result<Action, ApiError> {
    PushAction::named(given.broker()?, given.part("subscription"), make)
}

fn target(given: &Given) -> TargetFields {
    let attempts = given.number("attempts").map(|attempts| u32::try_from(attempts).unwrap_or(u32::MAX));
    TargetFields { url: given.optional("url"), dead_letter_topic: given.optional("dead_letter_topic"), attempts }
}
