//! What the holder of an ingest's key can do over HTTP: send data, exchange the key for an access token, read the
//! status, and change views. Answers have no envelope.

use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::header::{ALLOW, CACHE_CONTROL, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use futures_util::StreamExt as _;
use rookery_base::blocking::spawn_blocking;
use rookery_base::clock::UnixMillis;
use rookery_edge::admission::ceilings_of;
use rookery_edge::auth::{IngestKey, Lifetime};
use rookery_edge::local::MAX_DRAINED_BYTES;
use rookery_ingest::compressed::gunzip;
use rookery_ingest::frame::MAX_BODY_BYTES;
use rookery_ingest::log::{Log, Refused, Request};
use rookery_metadata::KeyScope;
use rookery_proto::ingest::{Ingest, IngestRequest};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Status;
use crate::api::rest::body::{self, BODY_DEADLINE};
use crate::api::rest::codes::Failure;
use crate::api::rest::{Endpoint, Lane, Routed};
use crate::api::view::View as _;
use crate::api::{ApiError, ApiErrorKind, broker_by_id, invalid_key, lacks_scope};
use crate::resources::ingest::actions;

/// How long the body of `/ingest` may take to arrive.
const DATA_DEADLINE: Duration = Duration::from_secs(60);
/// How long the disk may take for it.
const SYNC_DEADLINE: Duration = Duration::from_secs(10);
/// The lifetime of an access token, unless the caller asks for another one.
const TOKEN_LIFETIME: Duration = Duration::from_mins(15);
const MAX_TOKEN_LIFETIME: Duration = Duration::from_hours(24);

/// Why a request is refused.
struct Refusal(StatusCode, String);

pub fn endpoints() -> [Endpoint; 6] {
    [
        endpoint("POST", "/ingest", take).with_own_budget(),
        endpoint("POST", "/v1/ingest", take).with_own_budget(),
        endpoint("POST", "/v1/token/exchange", exchange),
        endpoint("GET", "/v1/status", status),
        endpoint("POST", "/v1/views", set_view),
        endpoint("DELETE", "/v1/views/{*name}", remove_view),
    ]
}

fn endpoint<F>(method: &'static str, path: &str, answer: fn(Routed, Body) -> F) -> Endpoint
where
    F: Future<Output = Result<Response, Refusal>> + Send + 'static,
{
    let respond = move |request: Routed, body| async move {
        request.wait_for_turn(|| lane(&request)).await;
        let answer = match request.parts.method == method {
            true => answer(request, body).await,
            false => Err(Refusal(StatusCode::METHOD_NOT_ALLOWED, format!("the method must be {method}"))),
        };
        answer.unwrap_or_else(|why| refuse(why, method))
    };
    Endpoint::new(path, respond).refusing(|error| refuse(error.into(), "POST"))
}

fn refuse(Refusal(status, error): Refusal, method: &'static str) -> Response {
    let mut response = (status, axum::Json(json!({ "error": error }))).into_response();
    let header = match status {
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => Some((RETRY_AFTER, "1")),
        StatusCode::UNAUTHORIZED => Some((WWW_AUTHENTICATE, "Bearer")),
        StatusCode::METHOD_NOT_ALLOWED => Some((ALLOW, method)),
        _ => None,
    };
    response.headers_mut().extend(header.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

fn answer(value: Value) -> Response {
    ([(CACHE_CONTROL, "no-store")], axum::Json(value)).into_response()
}

fn key(request: &Routed) -> Result<&str, Refusal> {
    let shown = request.header("x-api-key").map(str::trim).or_else(|| request.bearer());
    shown.ok_or_else(|| Refusal(StatusCode::UNAUTHORIZED, "no key: send it as `X-API-Key: KEY`".to_owned()))
}

fn lane(request: &Routed) -> Lane {
    let key = key(request).ok().and_then(|shown| request.service.ingest_key(&request.service.view(), shown).ok());
    key.map_or(Lane::Unauthenticated, |key| Lane::Requests(key.ingest.broker))
}

/// This node's log for what is sent with the request's key or access token, and that key.
fn log_for(request: &Routed) -> Result<(Arc<Log>, IngestKey), Refusal> {
    let (shown, service) = (key(request)?, &request.service);
    let unavailable = || ApiError::new(ApiErrorKind::Unavailable, "this node accepts nothing at the moment");
    let port = service.tools().cluster.ingests().filter(|port| port.serves()).ok_or_else(unavailable)?;
    let key = service.ingest_key(&service.view(), shown)?;
    if !key.scopes.has(KeyScope::Ingest) {
        return Err(lacks_scope(&key).into());
    }
    Ok((port.log(key.ingest.id).ok_or_else(unavailable)?, key))
}

/// Writes the body to the log.
async fn take(request: Routed, body: Body) -> Result<Response, Refusal> {
    let mut chunks = body.into_data_stream();
    let late = |_| Refusal(StatusCode::REQUEST_TIMEOUT, format!("the body took over {} s", DATA_DEADLINE.as_secs()));
    let received = tokio::time::timeout(DATA_DEADLINE, receive(&request, &mut chunks)).await.map_err(late)?;
    if received.is_err() {
        let _ = tokio::time::timeout(BODY_DEADLINE, drain(chunks)).await;
    }
    let frame = received?;
    // The key may have been deleted while the body arrived (P2).
    let (_, key) = log_for(&request)?;
    check_ceilings(&request, &key, frame.body().len())?;
    let bytes = frame.body().len() as u64;
    let hangs = "the disk has not taken the request in time; it may still be stored";
    let committed = tokio::time::timeout(SYNC_DEADLINE, frame.commit()).await;
    committed.map_err(|_| Refusal(StatusCode::SERVICE_UNAVAILABLE, hangs.to_owned()))??;
    request.service.tools().cluster.count_received(key.ingest.broker, bytes);
    Ok(StatusCode::ACCEPTED.into_response())
}

/// A request counts as one message, and its key as one client.
fn check_ceilings(request: &Routed, key: &IngestKey, bytes: usize) -> Result<(), Refusal> {
    let state = request.service.view();
    let broker = key.ingest.broker;
    if let Some(most) = state.broker_ceiling(broker, "packet_bytes").filter(|most| bytes as u64 > *most) {
        let why = format!("the body is larger than the ceiling packet_bytes={most}: send it in parts");
        return Err(Refusal(StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    let counted =
        request.service.tools().messages.count_against_ceilings(broker, &key.id, ceilings_of(&state, broker), bytes);
    counted.map_err(|why| Refusal(StatusCode::TOO_MANY_REQUESTS, format!("{}: send the request again later", why.what)))
}

async fn receive(routed: &Routed, chunks: &mut BodyDataStream) -> Result<Request, Refusal> {
    let (log, _) = log_for(routed)?;
    let is_gzip = is_gzip(routed)?;
    let mut request = log.request()?;
    while let Some(chunk) = chunks.next().await {
        extend(&mut request, &chunk.map_err(|_| bad_body("the body ended too early"))?)?;
    }
    if is_gzip && !request.body().is_empty() {
        let plain = log.request()?;
        request = spawn_blocking(move || decompress(&request, plain)).await.map_err(|_| Refused::Failed)??;
    }
    if request.body().is_empty() { Err(bad_body("the request has no body")) } else { Ok(request) }
}

fn is_gzip(routed: &Routed) -> Result<bool, Refusal> {
    let all = routed.parts.headers.get_all("content-encoding").iter().map(|it| it.as_bytes().to_ascii_lowercase());
    match &all.filter(|encoding| encoding != b"identity").collect::<Vec<_>>()[..] {
        [] => Ok(false),
        [only] if only == b"gzip" || only == b"x-gzip" => Ok(true),
        _ => Err(Refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, "the only possible Content-Encoding is gzip".to_owned())),
    }
}

/// Adds the content of `compressed` to `plain` in small parts, so that the limits hold all the time.
fn decompress(compressed: &Request, mut plain: Request) -> Result<Request, Refusal> {
    let (mut content, mut part) = (gunzip(compressed.body()), vec![0; 32 << 10]);
    loop {
        match content.read(&mut part).map_err(|error| bad_body(&format!("the body is not valid gzip: {error}")))? {
            0 => return Ok(plain),
            length => extend(&mut plain, &part[..length])?,
        }
    }
}

fn extend(request: &mut Request, part: &[u8]) -> Result<(), Refusal> {
    if request.body().len() + part.len() > MAX_BODY_BYTES {
        let why =
            format!("a body has at most {} MiB, also after decompression: send it in parts", MAX_BODY_BYTES >> 20);
        return Err(Refusal(StatusCode::PAYLOAD_TOO_LARGE, why));
    }
    Ok(request.extend(part)?)
}

fn bad_body(why: &str) -> Refusal {
    Refusal(StatusCode::BAD_REQUEST, why.to_owned())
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

async fn exchange(request: Routed, body: Body) -> Result<Response, Refusal> {
    #[derive(Deserialize)]
    struct Wanted {
        api_key: String,
        scope: String,
        ttl: Option<String>,
    }
    let invalid = |why: String| Refusal(StatusCode::UNPROCESSABLE_ENTITY, why);
    let body = body::read(body, body::MAX_BODY_BYTES, BODY_DEADLINE).await?;
    let wanted: Wanted = serde_json::from_slice(&body).map_err(|error| invalid(error.to_string()))?;
    let scope = KeyScope::named(&wanted.scope).ok_or_else(|| invalid("scope: ingest, admin or metrics".to_owned()))?;
    let lifetime = match wanted.ttl.map(|ttl| ttl.parse()) {
        None => TOKEN_LIFETIME,
        Some(Ok(Lifetime::Seconds(seconds))) if seconds <= MAX_TOKEN_LIFETIME.as_secs() => Duration::from_secs(seconds),
        Some(_) => return Err(invalid("ttl: a time from 1s to 24h, such as 15m".to_owned())),
    };
    let (state, tools) = (request.service.view(), request.service.tools());
    let key = IngestKey::check(&state, wanted.api_key.trim()).map_err(invalid_key)?;
    if !key.scopes.has(scope) {
        return Err(lacks_scope(&key).into());
    }
    let expires = UnixMillis(tools.clock.wall().0 + lifetime.as_millis() as u64);
    let token = key.exchange(scope, expires, &tools.sealer_for(&state), tools.rng.as_ref());
    Ok(answer(json!({"access_token": token, "token_type": "Bearer", "expires_in": lifetime.as_secs()})))
}

async fn status(request: Routed, _: Body) -> Result<Response, Refusal> {
    Ok(summary(request.call(key(&request)?).run(actions::describe, own_ingest(&request)?).await?))
}

async fn set_view(request: Routed, body: Body) -> Result<Response, Refusal> {
    let body = body::read(body, body::MAX_BODY_BYTES, BODY_DEADLINE).await?;
    // Nothing is parsed for a stranger.
    let own = own_ingest(&request)?;
    let subject = String::from_utf8(body.into()).map_err(|_| ApiError::invalid("the definition is not UTF-8"))?;
    Ok(summary(request.call(key(&request)?).run(actions::set_view, IngestRequest { subject, ..own }).await?))
}

async fn remove_view(request: Routed, _: Body) -> Result<Response, Refusal> {
    let asked = IngestRequest { subject: request.part("name").unwrap_or_default().to_owned(), ..own_ingest(&request)? };
    Ok(summary(request.call(key(&request)?).run(actions::remove_view, asked).await?))
}

/// Names the ingest of the request's key.
fn own_ingest(request: &Routed) -> Result<IngestRequest, Refusal> {
    let state = request.service.view();
    let ingest = request.service.ingest_key(&state, key(request)?)?.ingest;
    let (namespace, broker) = broker_by_id(&state, ingest.broker)?;
    let (namespace, broker, name) = (namespace.id.to_string(), broker.id.to_string(), ingest.name.to_string());
    Ok(IngestRequest { namespace, broker, name, ..<_>::default() })
}

/// The views of an ingest, and its status if the nodes were asked.
fn summary(ingest: Ingest) -> Response {
    let views = ingest.views.iter().map(|view| json!({"name": view.name, "version": view.version})).collect();
    let warnings: Vec<&String> = ingest.views.iter().flat_map(|view| &view.warnings).collect();
    let mut summary = if ingest.nodes.is_empty() { json!({"warnings": warnings}) } else { Status(ingest).value() };
    summary["views"] = views;
    answer(summary)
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
