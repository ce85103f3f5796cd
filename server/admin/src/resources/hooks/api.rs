//! The status of an on-publish hook in gRPC and REST, and its settings in the requests and answers about its broker.

use rookery_proto::admin;

use super::actions::status;
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::headers::HEADERS_DOC;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{Time, view};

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
    "What happens to messages when the hook gives no valid response: `drop`, or `deliver` as they are.",
);
pub const HEADERS: Field = body("on_publish_headers", Kind::Texts, HEADERS_DOC);

view!(admin::HookActivity as "HookActivity", |it| {
    last_request_on: Time,
    /// How long that request took.
    lag_ms,
    last_error,
    last_error_on,
});

view!(admin::HookStatusReply, |it| {
    /// Null if no node has sent such a request since it started.
    on_publish,
    hub_handlers,
    /// The names of nodes that did not answer. What they know is missing.
    absent,
});

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::hooks_server::{Hooks, HooksServer} {
        status(HookStatusRequest) -> HookStatusReply;
    });
    routes! { catalog, admin:
        /// Shows the last request and the last error of the on-publish hook, and of a hub's event handlers.
        GET BROKER_PATH "/hook_status", describeHookStatus: status(HookStatusRequest { namespace: NAMESPACE, broker: BROKER });
    }
}
