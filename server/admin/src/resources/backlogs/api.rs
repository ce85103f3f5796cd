//! Backlogs in gRPC, REST and JSON.

use rookery_proto::admin;

use super::actions::{MAX_MESSAGES, get, list, list_shared, purge, remove, retry};
use super::parts::KINDS;
use crate::api::Catalog;
use crate::api::grpc::grpc;
use crate::api::rest::fields::{BROKER, Field, Kind, NAMESPACE, body, path, query, required};
use crate::api::rest::{BROKER_PATH, routes};
use crate::api::view::{Omitted, OrNull, view};

view!(admin::BacklogMessage as "BacklogMessage", |it| extends it.message.clone().unwrap_or_default(), {
    /// Names the message within its backlog.
    id,
    /// False if the message cannot be read from the disk now. Then only its ID is known.
    readable = it.message.is_some(),
    /// The size of the whole payload.
    bytes,
    queued_on: OrNull,
    expires_on: OrNull,
    /// Only in a queue: how often a consumer has got it without acknowledging it.
    deliveries: Omitted,
});
view!(admin::ListBacklogReply, |it| {
    messages,
    /// Where the next page begins; empty after the last one.
    next,
    /// The number of messages in the whole backlog.
    total,
    /// About their bytes.
    total_bytes,
    /// Marks the present end of the backlog, for a purge.
    end,
});
view!(admin::RemoveFromBacklogReply, |it| {
    /// How many messages this request has removed.
    removed,
    /// Whether it has closed the connection that was reading the backlog.
    disconnected,
});
view!(admin::RetryDeadLettersReply, |it| {
    /// How many dead letters this request has sent back.
    retried,
    /// How many selected messages it could not send back. They stay in the backlog.
    kept,
    /// The reason for the first of those.
    reason,
    /// Unless this is empty, repeat the request with it as `after`.
    next,
});
view!(admin::SharedQueue as "SharedQueue", |it| {
    /// `$share/NAME/FILTER`.
    name,
    messages,
    bytes,
    /// Whether a member is connected.
    connected,
});
view!(admin::ListSharedQueuesReply, |it| {
    queues,
    /// The nodes that did not respond.
    absent,
});

const KIND: Field = path("kind", Kind::Word(KINDS), "What the backlog belongs to.");
const NAME: Field = path(
    "name",
    Kind::Any,
    "The name of the queue, push subscription or link, the client ID, or `$share/NAME/FILTER`.",
);
const IDS: Field = body("ids", Kind::Texts, "The IDs of 1 to 1,000 messages. Messages that are gone are ignored.");
const END: Field = body("end", Kind::Text, "The `end` of a list of this backlog. Later messages stay.");

pub fn register(catalog: &mut Catalog) {
    grpc!(catalog, admin::backlogs_server::{Backlogs, BacklogsServer} {
        list(ListBacklogRequest) -> ListBacklogReply;
        get(GetBacklogMessageRequest) -> BacklogMessage;
        remove(RemoveFromBacklogRequest) -> RemoveFromBacklogReply;
        purge(PurgeBacklogRequest) -> RemoveFromBacklogReply;
        retry(RetryDeadLettersRequest) -> RetryDeadLettersReply;
        list_shared(ListSharedQueuesRequest) -> ListSharedQueuesReply;
    });
    routes! { catalog, admin:
        /// Lists the messages that wait, the oldest of each partition first. A viewer gets no payloads and no properties.
        GET BROKER_PATH "/backlogs/{kind}/{name}", listBacklog: list(ListBacklogRequest {
            namespace: NAMESPACE, broker: BROKER, kind: KIND, name: NAME,
            after: query("after", Kind::Text, "`next` of the previous page."),
            most: query("limit", Kind::Number { min: 1, max: MAX_MESSAGES as u64 },
                "Most messages to return; 100 if it is not given. A page also ends after 1 MiB of messages."),
            payload_bytes: query("payload_bytes", Kind::Number { min: 0, max: u32::MAX as u64 },
                "Cut each payload to so many bytes; 256 if it is not given."),
        });
        /// Lists the 100 shared subscriptions with the largest queues.
        GET BROKER_PATH "/shared-queues", listSharedQueues: list_shared(ListSharedQueuesRequest {
            namespace: NAMESPACE, broker: BROKER,
        });
        /// Returns one message with its whole payload. A viewer gets no payload and no properties.
        GET BROKER_PATH "/backlogs/{kind}/{name}/messages/{id}", getBacklogMessage: get(GetBacklogMessageRequest {
            namespace: NAMESPACE, broker: BROKER, kind: KIND, name: NAME,
            id: path("id", Kind::Pattern("^[0-9]+-[0-9]+-[0-9]+$"), "The ID of a message."),
        });
        /// Removes messages. A connected client, push subscription or link is disconnected, and keeps its session.
        POST BROKER_PATH "/backlogs/{kind}/{name}/remove", removeFromBacklog: remove(RemoveFromBacklogRequest {
            namespace: NAMESPACE, broker: BROKER, kind: KIND, name: NAME, ids: required(IDS),
        });
        /// Removes all messages that were there when the backlog was listed. It disconnects as a removal does.
        POST BROKER_PATH "/backlogs/{kind}/{name}/purge", purgeBacklog: purge(PurgeBacklogRequest {
            namespace: NAMESPACE, broker: BROKER, kind: KIND, name: NAME, end: required(END),
        });
        /// Sends dead letters back to their queue, push subscription or link. Give either `ids` or `end`.
        POST BROKER_PATH "/backlogs/{kind}/{name}/retry", retryDeadLetters: retry(RetryDeadLettersRequest {
            namespace: NAMESPACE, broker: BROKER, kind: KIND, name: NAME, ids: IDS, end: END,
            after: body("after", Kind::Text, "`next` of the previous response."),
        });
    }
}
