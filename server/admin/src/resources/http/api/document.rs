//! These requests in the OpenAPI document.

use serde_json::{Map, Value, json};

use super::fields::{ASK, PUBLISH, SUBSCRIBE};
use crate::api::rest::BROKER_PATH;
use crate::api::rest::fields::{ACCOUNT, BROKER, Field, Kind, NAMESPACE, path};
use crate::api::rest::openapi::{parameter, refused};

const TOPIC: Field = path("topic", Kind::Any, "A topic, with its slashes.");
/// Who may use these paths.
const RIGHTS: &str = "Needs an API token with the role `user`, or a credential of the broker, as a bearer token or as the password of \
    Basic authentication with the client ID. Without what comes before the last path part, and without `/client/v4`, the same \
    request works for a credential.";

/// Adds the paths.
pub fn describe(paths: &mut Map<String, Value>) {
    let envelope = json!({"application/json": {"schema": {"type": "object"}}});
    let any = json!({"*/*": {"schema": {}}});
    let lines = json!({"application/x-ndjson": {"schema": {"type": "string"}}});
    let events = json!({"text/event-stream": {"schema": {"type": "string"}}});
    let payload = "The body is the payload, and its `content-type` that of the message.";
    let each = [
        ("post", "publish/{topic}", "publishMessage", "Publishes a message.", payload, PUBLISH, Some(&any), &envelope),
        (
            "post",
            "publish",
            "publishMessages",
            "Publishes several messages in their order.",
            "Each line of the body is a JSON object: `topic`, `payload` or `payload_base64`, `qos`, `retain`, `content_type`, `expiry`, `response_topic`, `correlation_data` or `correlation_data_base64`, and `user_properties` as pairs.",
            PUBLISH,
            Some(&lines),
            &envelope,
        ),
        (
            "get",
            "subscribe",
            "subscribe",
            "Returns messages as server-sent events, until the client closes the connection.",
            "Each event is a JSON object as in `publishMessages`.",
            SUBSCRIBE,
            None,
            &events,
        ),
        (
            "post",
            "request/{topic}",
            "requestAnswer",
            "Publishes a message, and returns the payload of the first response to it.",
            payload,
            ASK,
            Some(&any),
            &any,
        ),
    ];
    for (method, path, id, summary, about, fields, body, answer) in each {
        let in_path = [ACCOUNT, NAMESPACE, BROKER].iter().chain(path.ends_with("{topic}").then_some(&TOPIC));
        let parameters: Vec<Value> = in_path.chain(fields).map(parameter).collect();
        let mut operation = json!({
            "operationId": id,
            "summary": summary,
            "description": format!("{about} {RIGHTS}"),
            "parameters": parameters,
            "responses": {
                "200": {"description": "Done.", "content": answer},
                "4XX": refused("The request is wrong, or not possible now. `errors` says why."),
                "5XX": refused("The broker cannot do this now. `errors` says whether the message may have been published."),
            },
        });
        if let Some(body) = body {
            operation["requestBody"] = json!({"required": false, "content": body});
        }
        paths.insert(format!("{BROKER_PATH}/{path}"), json!({method: operation}));
    }
}
