//! The settings of an on-publish hook in the requests and answers about its broker.

use crate::api::headers::HEADERS_DOC;
use crate::api::rest::fields::{Field, Kind, body};
use crate::api::view::view;

pub struct Hook {
    pub url: String,
}

view!(Hook, |it| { url });

pub const URL: Field =
    body("on_publish", Kind::Hook, "The hook that published messages go through before subscribers get them.");
pub const TOPICS: Field = body(
    "on_publish_topics",
    Kind::Filters,
    "Only messages to topics that match one of these filters go to the hook; `#`: all messages.",
);
pub const FAILURE: Field = body(
    "on_publish_failure",
    Kind::Word(&["drop", "deliver"]),
    "What happens to messages when the hook gives no valid answer: `drop`, or `deliver` as they are.",
);
pub const HEADERS: Field = body("on_publish_headers", Kind::Texts, HEADERS_DOC);
