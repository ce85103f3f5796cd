//! Publishes a message, and returns the payload of a client's answer as the body.

use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::response::Response;
use rookery_broker::mqtt::codec::Publish;
use rookery_edge::local::Asked;

use super::AdmittedRequest;
use super::fields::PATIENCE;
use super::publish::message;
use crate::api::rest::codes::{Failure, INVALID, MAYBE_PUBLISHED, NO_ANSWER, NOBODY};

/// The type of an answer that does not say what it is.
const BYTES: &str = "application/octet-stream";

pub async fn ask(admitted: AdmittedRequest<'_>, body: Body) -> Result<Response, Failure> {
    if admitted.topic.is_empty() {
        return Err(Failure::new(INVALID, "the path must end with the topic of the request"));
    }
    let patience = Duration::from_secs(admitted.given.number("timeout").unwrap_or(PATIENCE));
    let mut memory = admitted.messages.body_memory(admitted.by.broker, &admitted.by.client);
    let message = message(&admitted, body, &mut memory).await?;
    let topic = message.topic.clone();
    match admitted.messages.ask(&admitted.by, message, memory, patience, admitted.from).await {
        Asked::Answered(answer) => Ok(response(*answer)),
        Asked::Nobody => Err(Failure::new(NOBODY, format!("nobody subscribes to {topic}"))),
        Asked::Late => Err(Failure::new(NO_ANSWER, format!("no client responded within {} s", patience.as_secs()))),
        Asked::Refused(refused) => Err(refused.into()),
        Asked::Unknown => {
            Err(Failure::new(MAYBE_PUBLISHED, "the request may have been published, but no response can come"))
        }
    }
}

/// A browser must not run what a device sends as if this API had written it.
fn response(answer: Publish) -> Response {
    let kind = answer.properties.content_type.as_deref().unwrap_or(BYTES);
    let kind = HeaderValue::from_str(kind).unwrap_or(HeaderValue::from_static(BYTES));
    let mut response = Response::new(Body::from(answer.payload));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, kind);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox; default-src 'none'"));
    response
}
