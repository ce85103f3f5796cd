//! The envelope of every answer.

use axum::body::Body;
use axum::http::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, ETAG, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use serde::Serialize;
use serde_json::Value;

use super::MAX_PER_PAGE;
use super::codes::{Failure, NO_TOKEN, TOO_MANY, UNAVAILABLE};
use super::given::Given;
use super::json::Json;
use super::results::Answer;
use crate::api::page::Page;

/// After how many seconds to repeat a request that the cluster could not carry out: an election is over by then.
const RETRY_AFTER_S: u16 = 1;

#[derive(Serialize)]
struct Envelope<'a> {
    success: bool,
    errors: &'a [Problem<'a>],
    messages: &'a [String],
    result: &'a Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    result_info: Option<Info>,
}

#[derive(Serialize)]
struct Problem<'a> {
    code: u32,
    message: &'a str,
}

/// Which part of a list the result is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
struct Info {
    page: u64,
    per_page: u64,
    count: u64,
    total_count: u64,
    total_pages: u64,
}

/// The result of a request that succeeded.
pub struct Success {
    result: Json,
    info: Option<Info>,
    /// The time of the last change. It identifies the version, see `CommandBody::IfUnchanged`.
    tag: Option<HeaderValue>,
}

/// The number and the length of the page that the request asks for, if its result is a list.
fn numbered(given: &Given) -> (u64, u64) {
    (given.number("page").unwrap_or(1), given.number("per_page").unwrap_or(MAX_PER_PAGE))
}

/// The same page for the service.
pub fn page(given: &Given) -> Page<'static> {
    let (page, per_page) = numbered(given);
    let skip = usize::try_from((page - 1).saturating_mul(per_page)).unwrap_or(usize::MAX);
    Page { after: "", skip, most: per_page as usize }
}

impl Success {
    /// If `result` is a page of a list, `total` is the length of that list.
    pub fn new(answer: Answer, result: Json, total: Option<usize>, given: &Given) -> Self {
        let modified_on = result.member("modified_on").and_then(Json::as_text).filter(|_| answer.has_versions());
        let tag = modified_on.and_then(|time| HeaderValue::from_str(&format!("\"{time}\"")).ok());
        let (Json::List(items), Some(total)) = (&result, total) else { return Self { result, info: None, tag } };
        let ((page, per_page), count, total_count) = (numbered(given), items.len() as u64, total as u64);
        let total_pages = total_count.div_ceil(per_page);
        Self { result, info: Some(Info { page, per_page, count, total_count, total_pages }), tag }
    }
}

/// The answer to a request that succeeded.
pub fn success(success: Success) -> Response {
    let Success { result, info, tag } = success;
    let envelope = Envelope { success: true, errors: &[], messages: &[], result: &result, result_info: info };
    let mut response = respond(200, &envelope);
    if let Some(tag) = tag {
        response.headers_mut().insert(ETAG, tag);
    }
    response
}

/// The answer to a request that succeeded, with this result.
pub fn result(result: Value) -> Response {
    success(Success { result: Json::Value(result), info: None, tag: None })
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
