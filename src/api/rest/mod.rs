//! The REST protocol of the API, which the clients of Cloudflare Pub/Sub speak: converts requests to actions, and
//! replies and errors to envelopes. [`routes::ROUTES`] lists what it can do. [`messages`] publishes and subscribes.

mod administration;
mod codes;
mod envelope;
mod fields;
mod given;
mod ingest;
mod json;
mod messages;
mod openapi;
mod results;
mod routes;

use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_LENGTH, IF_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::response::Response;
use futures_util::StreamExt as _;
use rookery_cluster::clock::UnixMillis;
use rookery_cluster::ids::RequestId;
use rookery_cluster::limits::MAX_REVOCATIONS;
use rookery_cluster::metadata::AdminProtocol;

use super::bearer::{ADDRESS, address, bearer};
use super::error::{ApiError, ApiErrorKind};
use super::service::{Call, Service, derived};
use super::time::from_rfc3339;
use codes::{CHANGED, Failure, INVALID, NO_TOKEN, NOT_JSON, TOO_LARGE, TOO_SLOW};
use envelope::Success;
use given::Given;
use routes::Route;

/// What all paths begin with.
const BASE: &str = "/client/v4";
/// Largest body, bytes. The largest useful one sets all limits of a broker.
const MAX_BODY_BYTES: usize = 64 << 10;
/// This much of a body that is too large is read and thrown away, because most clients read the answer only after they
/// have sent everything.
const MAX_DRAINED_BYTES: usize = 16 << 20;
/// How long a body may take to arrive.
const BODY_DEADLINE: Duration = Duration::from_secs(10);
/// Longest `Idempotency-Key`, bytes.
const MAX_KEY_BYTES: usize = 255;
/// Most items in one answer. No list of the API is longer: clients of Cloudflare Pub/Sub read only one part.
const MAX_PER_PAGE: u64 = MAX_REVOCATIONS as u64;

/// Answers all requests with `service`.
pub fn router(service: Service) -> Router {
    Router::new().fallback(handle).with_state(service)
}

async fn handle(State(service): State<Service>, request: Request) -> Response {
    respond(&service, request).await
}

/// The answer to a request for `path` that is refused before anything else is looked at.
pub(super) fn refusal(path: &str, error: ApiError) -> Response {
    if ingest::find(path).is_some() {
        return ingest::refuse(error.into(), "POST");
    }
    let mut response = envelope::failure(&error.into());
    if messages::find(path).is_some() {
        response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    }
    response
}

/// Most bytes of the request's body that are kept before its credential is checked. Messages and the data of ingests are
/// read only after that, and have budgets of their own.
pub(super) fn body_bytes(request: &Request<impl axum::body::HttpBody>) -> usize {
    let path = request.uri().path();
    if messages::find(path).is_some() || matches!(ingest::find(path), Some(ingest::Way::Data)) {
        return 0;
    }
    let announced = request.body().size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
    announced.map_or(MAX_BODY_BYTES, |bytes| bytes.min(MAX_BODY_BYTES))
}

/// The answer to a request.
pub(super) async fn respond(service: &Service, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    if let Some(way) = ingest::find(parts.uri.path()) {
        return ingest::respond(service, way, &parts, body).await;
    }
    if let Some(way) = messages::find(parts.uri.path()) {
        return messages::respond(service, &way, &parts, body).await;
    }
    let mut response = match answer(service, &parts, body).await {
        Ok(response) => response,
        Err(failure) => envelope::failure(&failure),
    };
    if parts.method == Method::HEAD {
        let length = response.body().size_hint().exact().unwrap_or_default();
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
        *response.body_mut() = Body::empty();
    }
    response
}

async fn answer(service: &Service, parts: &Parts, body: Body) -> Result<Response, Failure> {
    let method = if parts.method == Method::HEAD { "GET" } else { parts.method.as_str() };
    let path = parts.uri.path();
    let inside = path.strip_prefix(BASE).filter(|rest| rest.starts_with('/'));
    let inside = inside.ok_or_else(|| {
        Failure::new(codes::NO_PATH, format!("there is no path {path}: all paths begin with {BASE}/"))
    })?;
    // A base URL that ends with a slash makes clients send two.
    let inside = inside.trim_start_matches('/');
    if inside == "openapi.json" && method == "GET" {
        return Ok(envelope::plain(&openapi::document()));
    }
    let (route, path) = routes::find(method, inside)?;
    let token = text(&parts.headers, "authorization").and_then(bearer);
    let token = token.ok_or_else(|| {
        service.has_no_token();
        Failure::new(NO_TOKEN, "no API token: send it as `authorization: Bearer TOKEN`")
    })?;
    let query = parts.uri.query().unwrap_or_default();
    let body = read(body, MAX_BODY_BYTES, BODY_DEADLINE).await?;
    let given = Given::read(route.fields, path, query, &body)?;
    let call = Call {
        token: Some(token),
        request: request_id(parts, &body)?,
        account: given.account()?,
        modified_on: if_match(route, &parts.headers)?,
        address: text(&parts.headers, ADDRESS).and_then(address),
        door: AdminProtocol::Rest,
        page: envelope::page(&given),
    };
    let action = (route.action)(&given)?;
    // A HEAD request must change nothing, but a GET request may issue passwords.
    if parts.method == Method::HEAD && action.writes() {
        let allow = Some("GET".to_owned());
        return Err(Failure { allow, ..Failure::new(codes::NO_METHOD, "the method must be GET, not HEAD") });
    }
    let reply = service.run(call, action).await?;
    let total = reply.total();
    let result = route
        .answer
        .show(reply)
        .ok_or_else(|| ApiError::new(ApiErrorKind::Internal, "bug: the service's reply does not fit the request"))?;
    Ok(envelope::success(Success::new(route.answer, result, total, &given)))
}

/// The time in `if-match`, which is an `etag` of this API.
fn if_match(route: &Route, headers: &HeaderMap) -> Result<Option<UnixMillis>, Failure> {
    if !headers.contains_key(IF_MATCH) {
        return Ok(None);
    }
    if !route.guarded() {
        return Err(Failure::new(INVALID, "if-match is not possible here"));
    }
    let text = text(headers, IF_MATCH.as_str()).unwrap_or_default().trim();
    let tag = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    match tag.and_then(from_rfc3339) {
        Some(modified_on) => Ok(Some(modified_on)),
        None if text == "*" => Ok(None),
        None if tag.is_some() => Err(Failure::new(CHANGED, "if-match is not the `etag` of an answer of this API")),
        None => Err(Failure::new(INVALID, "if-match must be one `etag` of an earlier answer, with its quotes")),
    }
}

/// Reads a body that is neither too large nor too slow.
async fn read(body: Body, most: usize, deadline: Duration) -> Result<Bytes, Failure> {
    let reading = async {
        let (mut kept, mut size, mut chunks) = (Vec::new(), 0, body.into_data_stream());
        while size <= MAX_DRAINED_BYTES
            && let Some(chunk) = chunks.next().await
        {
            let chunk = chunk.map_err(|_| Failure::new(NOT_JSON, "the body ended too early"))?;
            size += chunk.len();
            if size <= most {
                kept.extend_from_slice(&chunk);
            }
        }
        if size > most {
            return Err(Failure::new(TOO_LARGE, format!("the body has more than {most} bytes")));
        }
        Ok(kept.into())
    };
    let late = || Failure::new(TOO_SLOW, format!("the body did not arrive within {} s", deadline.as_secs()));
    tokio::time::timeout(deadline, reading).await.unwrap_or_else(|_| Err(late()))
}

/// The ID of the request, if its sender chose a key. Only the same request with the same key gets the same ID.
fn request_id(parts: &Parts, body: &[u8]) -> Result<Option<RequestId>, Failure> {
    let name = "idempotency-key";
    if !parts.headers.contains_key(name) {
        return Ok(None);
    }
    match text(&parts.headers, name) {
        Some(key) if (1..=MAX_KEY_BYTES).contains(&key.len()) => {
            let target = parts.uri.path_and_query().map(|target| target.as_str()).unwrap_or_default();
            let condition = parts.headers.get(IF_MATCH).map(|tag| tag.as_bytes()).unwrap_or_default();
            let method = parts.method.as_str().as_bytes();
            Ok(Some(derived(&[key.as_bytes(), method, target.as_bytes(), body, condition])))
        }
        _ => Err(Failure::new(INVALID, format!("Idempotency-Key must have 1 to {MAX_KEY_BYTES} ASCII characters"))),
    }
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_has_limits() {
        let most = read(Body::from(vec![b' '; MAX_BODY_BYTES]), MAX_BODY_BYTES, BODY_DEADLINE).await;
        assert_eq!(most.map(|body| body.len()), Ok(MAX_BODY_BYTES));
        let more = read(Body::from(vec![b' '; MAX_BODY_BYTES + 1]), MAX_BODY_BYTES, BODY_DEADLINE).await;
        assert_eq!(more.map_err(|failure| failure.code), Err(TOO_LARGE));
        let never = futures_util::stream::pending::<Result<Bytes, std::io::Error>>();
        let slow = read(Body::from_stream(never), MAX_BODY_BYTES, Duration::from_millis(1)).await;
        assert_eq!(slow.map_err(|failure| failure.code), Err(TOO_SLOW));
    }
}
