//! The envelope of every answer.

use axum::body::Body;
use axum::http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, ETAG, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use serde::Serialize;
use serde_json::Value;

use super::codes::{Failure, NO_TOKEN, TOO_MANY, UNAVAILABLE};
use crate::api::ApiError;
use crate::api::view::Json;

/// After how many seconds to repeat a request that the cluster could not carry out: an election is over by then.
const RETRY_AFTER_S: u16 = 1;

#[derive(Serialize)]
struct Envelope<'a> {
    success: bool,
    errors: &'a [Problem<'a>],
    messages: &'a [String],
    result: &'a Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_info: Option<PageInfo>,
}

#[derive(Serialize)]
struct Problem<'a> {
    code: u32,
    message: &'a str,
}

/// Which part of a list the result is.
#[derive(Serialize)]
pub struct PageInfo {
    page: u64,
    per_page: u64,
    count: u64,
    total_count: u64,
    total_pages: u64,
}

impl PageInfo {
    pub fn new(page: u64, per_page: u64, count: usize, total: usize) -> Self {
        let (count, total_count) = (count as u64, total as u64);
        Self { page, per_page, count, total_count, total_pages: total_count.div_ceil(per_page) }
    }
}

/// The answer to a request that succeeded. With `etag`, the result's `modified_on` identifies its version.
pub fn success(result: &Json, result_info: Option<PageInfo>, etag: bool) -> Response {
    let mut response = respond(200, &Envelope { success: true, errors: &[], messages: &[], result, result_info });
    if let (true, Json::Object(members)) = (etag, result)
        && let Some((_, Json::Value(time))) = members.iter().find(|(name, _)| name == "modified_on")
    {
        response.headers_mut().extend(HeaderValue::try_from(time.to_string()).ok().map(|tag| (ETAG, tag)));
    }
    response
}

/// The answer to a request that succeeded, with this result.
pub fn result(result: Value) -> Response {
    success(&Json::Value(result), None, false)
}

/// The answer to a request that was refused before anything of it was looked at.
pub fn refusal(error: ApiError) -> Response {
    failure(&error.into())
}

/// The answer to a request that failed.
pub fn failure(why: &Failure) -> Response {
    partial(why, std::slice::from_ref(why), Value::Null)
}

/// The answer to a request of which only a part succeeded. Its status is that of `failure`; `errors` has all failures.
pub fn partial(failure: &Failure, all: &[Failure], result: Value) -> Response {
    let errors: Vec<_> = all.iter().map(|one| Problem { code: one.code.number, message: &one.message }).collect();
    let result = &Json::Value(result);
    let envelope = Envelope { success: false, errors: &errors, messages: &[], result, result_info: None };
    let mut response = respond(failure.code.status, &envelope);
    if let Some(allow) = failure.allow.as_ref().and_then(|allow| HeaderValue::from_str(allow).ok()) {
        response.headers_mut().insert(ALLOW, allow);
    }
    if failure.code == NO_TOKEN {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    if failure.code == UNAVAILABLE || failure.code == TOO_MANY {
        response.headers_mut().insert(RETRY_AFTER, RETRY_AFTER_S.into());
    }
    response
}

/// A document without an envelope.
pub fn plain(document: &Value) -> Response {
    respond(200, document)
}

fn respond(status: u16, body: &impl Serialize) -> Response {
    let text = serde_json::to_vec(body).unwrap_or_default();
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    // Some answers have credentials.
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
