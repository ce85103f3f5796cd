//! What the holder of an ingest's key can do over HTTP: send data, exchange the key for an access token, read the
//! status, and change views. Answers have no envelope.

use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::header::{ALLOW, CACHE_CONTROL, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use rookery_cluster::metadata::{AdminProtocol, KeyScope};
use rookery_ingest::frame::MAX_BODY_BYTES;
use rookery_ingest::log::Refused;
use rookery_ingest::status::status;
use serde::Deserialize;
use serde_json::{Value, json};

use super::codes::Failure;
use super::{BODY_DEADLINE, MAX_DRAINED_BYTES, text};
use crate::api::action::IngestAction;
use crate::api::bearer::{ADDRESS, address, bearer};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::reply::{IngestReply, Reply};
use crate::api::service::{Call, Service};
use crate::auth::Lifetime;

/// How long the body of `/ingest` may take to arrive.
const DATA_DEADLINE: Duration = Duration::from_secs(60);
/// How long the disk may take for it.
const SYNC_DEADLINE: Duration = Duration::from_secs(10);
/// The lifetime of an access token, unless the caller asks for another one.
const TOKEN_LIFETIME: Duration = Duration::from_secs(15 * 60);
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// A path of this API.
pub enum Way<'a> {
    Data,
    Exchange,
    Status,
    SetView,
    RemoveView(&'a str),
}

/// The way with this path, if there is one.
pub fn find(path: &str) -> Option<Way<'_>> {
    Some(match path {
        "/ingest" | "/v1/ingest" => Way::Data,
        "/v1/token/exchange" => Way::Exchange,
        "/v1/status" => Way::Status,
        "/v1/views" => Way::SetView,
        _ => Way::RemoveView(path.strip_prefix("/v1/views/")?),
    })
}

/// Why a request is refused.
pub struct Refusal(StatusCode, String);

/// The answer to a request.
pub async fn respond(service: &Service, way: Way<'_>, parts: &Parts, body: Body) -> Response {
    let method = match way {
        Way::Data | Way::Exchange | Way::SetView => "POST",
        Way::Status => "GET",
        Way::RemoveView(_) => "DELETE",
    };
    let answer = match way {
        _ if parts.method != method => {
            Err(Refusal(StatusCode::METHOD_NOT_ALLOWED, format!("the method must be {method}")))
        }
        Way::Data => return take(service, parts, body).await.map_or_else(|why| refuse(why, method), accepted),
        Way::Exchange => exchange(service, body).await,
        Way::Status => run(service, parts, IngestAction::Describe).await,
        Way::SetView => set_view(service, parts, body).await,
        Way::RemoveView(name) => run(service, parts, IngestAction::RemoveView(name.to_owned())).await,
    };
    answer.map_or_else(|why| refuse(why, method), |it| ([(CACHE_CONTROL, "no-store")], axum::Json(it)).into_response())
}

fn accepted((): ()) -> Response {
    StatusCode::ACCEPTED.into_response()
}

pub fn refuse(Refusal(status, error): Refusal, method: &'static str) -> Response {
    let mut response = (status, axum::Json(json!({ "error": error }))).into_response();
    let header = match status {
        StatusCode::SERVICE_UNAVAILABLE => Some((RETRY_AFTER, "1")),
        StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, "Bearer")),
        StatusCode::METHOD_NOT_ALLOWED => Some((ALLOW, method)),
        _ => None,
    };
    response.headers_mut().extend(header.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

fn key(parts: &Parts) -> Result<&str, Refusal> {
    let shown = text(&parts.headers, "x-api-key").map(str::trim);
    let shown = shown.or_else(|| text(&parts.headers, "authorization").and_then(bearer));
    shown.ok_or_else(|| Refusal(StatusCode::UNAUTHORIZED, "no key: send it as `X-API-Key: KEY`".to_owned()))
}

/// Writes the body to the log.
async fn take(service: &Service, parts: &Parts, body: Body) -> Result<(), Refusal> {
    let mut chunks = body.into_data_stream();
    let late = |_| Refusal(StatusCode::REQUEST_TIMEOUT, format!("the body took over {} s", DATA_DEADLINE.as_secs()));
    let received = tokio::time::timeout(DATA_DEADLINE, receive(service, parts, &mut chunks)).await.map_err(late)?;
    if received.is_err() {
        let _ = tokio::time::timeout(BODY_DEADLINE, drain(chunks)).await;
    }
    let request = received?;
    // The key may have been deleted while the body arrived (P2).
    service.log_for(key(parts)?)?;
    let hangs = "the disk has not taken the request in time; it may still be stored";
    let committed = tokio::time::timeout(SYNC_DEADLINE, request.commit()).await;
    Ok(committed.map_err(|_| Refusal(StatusCode::SERVICE_UNAVAILABLE, hangs.to_owned()))??)
}

async fn receive(
    service: &Service,
    parts: &Parts,
    chunks: &mut BodyDataStream,
) -> Result<rookery_ingest::log::Request, Refusal> {
    let log = service.log_for(key(parts)?)?;
    let encodings = parts.headers.get_all("content-encoding");
    if !encodings.iter().all(|encoding| encoding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return Err(Refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, "send the body without a Content-Encoding".to_owned()));
    }
    let (mut request, mut size) = (log.request()?, 0);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| Refusal(StatusCode::BAD_REQUEST, "the body ended too early".to_owned()))?;
        size += chunk.len();
        if size > MAX_BODY_BYTES {
            let why = format!("a body has at most {} MiB: send it in parts", MAX_BODY_BYTES >> 20);
            return Err(Refusal(StatusCode::PAYLOAD_TOO_LARGE, why));
        }
        request.extend(&chunk)?;
    }
    if size == 0 { Err(Refusal(StatusCode::BAD_REQUEST, "the request has no body".to_owned())) } else { Ok(request) }
}

/// Most clients read the answer only after they have sent everything.
async fn drain(mut chunks: BodyDataStream) {
    let mut size = 0;
    while size <= MAX_DRAINED_BYTES
        && let Some(Ok(chunk)) = chunks.next().await
    {
        size += chunk.len();
    }
}

async fn exchange(service: &Service, body: Body) -> Result<Value, Refusal> {
    #[derive(Deserialize)]
    struct Wanted {
        api_key: String,
        scope: String,
        ttl: Option<String>,
    }
    let invalid = |why: String| Refusal(StatusCode::UNPROCESSABLE_ENTITY, why);
    let body = super::read(body, super::MAX_BODY_BYTES, BODY_DEADLINE).await?;
    let wanted: Wanted = serde_json::from_slice(&body).map_err(|error| invalid(error.to_string()))?;
    let scope = KeyScope::named(&wanted.scope).ok_or_else(|| invalid("scope: ingest, admin or metrics".to_owned()))?;
    let lifetime = match wanted.ttl.map(|ttl| ttl.parse()) {
        None => TOKEN_LIFETIME,
        Some(Ok(Lifetime::Seconds(seconds))) if seconds <= MAX_TOKEN_LIFETIME.as_secs() => Duration::from_secs(seconds),
        Some(_) => return Err(invalid("ttl: a time from 1s to 24h, such as 15m".to_owned())),
    };
    let token = service.exchange(wanted.api_key.trim(), scope, lifetime)?;
    Ok(json!({"access_token": token, "token_type": "Bearer", "expires_in": lifetime.as_secs()}))
}

async fn set_view(service: &Service, parts: &Parts, body: Body) -> Result<Value, Refusal> {
    let body = super::read(body, super::MAX_BODY_BYTES, BODY_DEADLINE).await?;
    // Nothing is parsed for a stranger.
    service.on_own_ingest(key(parts)?, IngestAction::Describe)?;
    let text = String::from_utf8(body.into()).map_err(|_| ApiError::invalid("the definition is not UTF-8"))?;
    run(service, parts, IngestAction::set_view(text)?).await
}

/// Runs an action on the ingest of the request's key.
async fn run(service: &Service, parts: &Parts, action: IngestAction) -> Result<Value, Refusal> {
    let (shown, address) = (key(parts)?, text(&parts.headers, ADDRESS).and_then(address));
    let call = Call { token: Some(shown), address, door: AdminProtocol::Rest, ..Call::default() };
    let reply = service.run(call, service.on_own_ingest(shown, action)?).await?;
    let Reply::Ingest(IngestReply::One { record, nodes, .. }) = reply else { return Ok(json!({})) };
    let mut answer = if nodes.is_empty() { json!({}) } else { status(record.name.as_str(), &nodes) };
    let views = record.views.iter().map(|view| json!({"name": view.version.name, "version": view.version.number}));
    answer["views"] = views.collect();
    Ok(answer)
}

impl From<Refused> for Refusal {
    fn from(refused: Refused) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, format!("{refused}: send the request again"))
    }
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self(StatusCode::from_u16(failure.code.status).unwrap_or(StatusCode::BAD_REQUEST), failure.message)
    }
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        match error.kind {
            ApiErrorKind::Unauthenticated => Self(StatusCode::UNAUTHORIZED, error.message),
            ApiErrorKind::Forbidden => Self(StatusCode::FORBIDDEN, error.message),
            _ => Failure::from(error).into(),
        }
    }
}
