//! The servers of tenants: a hook, the target of a push subscription, a hub's event handler, and an S3 store for an ingest.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::extract::{DefaultBodyLimit, Path, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_check::history::{Event, Message, Node};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::mqtt::{HOOK_MARK, parse_payload};
use crate::postgres::Postgres;
use crate::recorder::Recorder;

/// The store's only bucket.
pub const BUCKET: &str = "store";
/// The name and the prefix of the ingest without copies. Only a running node that is being removed gets its records.
pub const UNCOPIED: &str = "uncopied";
/// The hook drops each message whose number is a multiple of this.
const DROP_EVERY: Message = 7;
/// Longer than a node waits for a server.
const TOO_SLOW: Duration = Duration::from_secs(11);
/// The bytes of a frame of an ingest before its payload.
const FRAME_HEAD: usize = 17;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Well,
    /// They take no connections, and answer 503 on those that are open. PostgreSQL crashes.
    Down,
    /// They answer after a second, and every third request too late.
    Slow,
    /// They do the work, and then answer with an error or with nonsense.
    Wrong,
}

struct Shared {
    history: Recorder,
    mode: Mutex<Mode>,
    leaving: Mutex<Option<Node>>,
    objects: Mutex<BTreeMap<String, Bytes>>,
}

pub struct Servers {
    /// Only for the workload `postgres`.
    pub postgres: Option<Postgres>,
    address: SocketAddr,
    shared: Arc<Shared>,
    accepting: RefCell<JoinSet<()>>,
}

impl Servers {
    pub async fn start(ip: IpAddr, history: &Recorder) -> Result<Self> {
        let listener = TcpListener::bind((ip, 0)).await.with_context(|| format!("cannot listen on {ip}"))?;
        let shared = Arc::new(Shared {
            history: history.clone(),
            mode: Mutex::new(Mode::Well),
            leaving: Mutex::default(),
            objects: Mutex::default(),
        });
        let servers = Self { postgres: None, address: listener.local_addr()?, shared, accepting: RefCell::default() };
        servers.accept(listener);
        Ok(servers)
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The running node that is being removed. While there is one, the store refuses the objects of [`UNCOPIED`].
    pub fn leaving(&self) -> Option<Node> {
        *self.shared.leaving.lock()
    }

    pub fn set_leaving(&self, node: Option<Node>) {
        *self.shared.leaving.lock() = node;
    }

    pub async fn set(&self, mode: Mode) -> Result<()> {
        let before = std::mem::replace(&mut *self.shared.mode.lock(), mode);
        if mode == Mode::Down {
            self.accepting.take().shutdown().await;
        } else if before == Mode::Down {
            self.accept(TcpListener::bind(self.address).await.context("cannot listen again")?);
        }
        match &self.postgres {
            Some(postgres) if mode == Mode::Down => postgres.crash(),
            Some(postgres) if before == Mode::Down => postgres.start().await,
            _ => Ok(()),
        }
    }

    fn accept(&self, listener: TcpListener) {
        let router = Router::new()
            .route("/hook", post(hook))
            .route("/push", post(push))
            .route("/hub", post(hub_event).options(async || [("webhook-allowed-origin", "*")]))
            .route(&format!("/{BUCKET}/{{*key}}"), get(get_object).put(put_object))
            .layer(middleware::from_fn_with_state(self.shared.clone(), misbehave))
            .layer(DefaultBodyLimit::max(64 << 20))
            .with_state(self.shared.clone());
        self.accepting.borrow_mut().spawn(async { _ = axum::serve(listener, router).await });
    }
}

async fn misbehave(State(shared): State<Arc<Shared>>, request: Request, next: Next) -> Response {
    let (mode, number) = (*shared.mode.lock(), shared.history.number());
    let path = request.uri().path();
    match mode {
        Mode::Well => {}
        Mode::Down => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
        Mode::Slow => tokio::time::sleep(if number % 3 == 0 { TOO_SLOW } else { Duration::from_secs(1) }).await,
        Mode::Wrong if path == "/hook" && number % 2 == 0 => return "<html>no array</html>".into_response(),
        // A server that answers with an error has not taken the messages.
        Mode::Wrong if path == "/push" => return StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        Mode::Wrong => return (StatusCode::INTERNAL_SERVER_ERROR, next.run(request).await).into_response(),
    }
    next.run(request).await
}

fn number_of(message: &Value) -> Message {
    parse_payload(message["payload"].as_str().unwrap_or_default().as_bytes()).0
}

async fn hook(State(shared): State<Arc<Shared>>, Json(mut messages): Json<Vec<Value>>) -> Json<Vec<Value>> {
    messages.retain(|message| !number_of(message).is_multiple_of(DROP_EVERY));
    for message in &mut messages {
        if *shared.mode.lock() != Mode::Wrong {
            shared.history.record(Event::HookPassed { message: number_of(message) });
        }
        message["payload"] = format!("{}{HOOK_MARK}", message["payload"].as_str().unwrap_or_default()).into();
    }
    Json(messages)
}

async fn push(State(shared): State<Arc<Shared>>, Json(messages): Json<Vec<Value>>) {
    messages.iter().for_each(|message| shared.history.record(Event::Pushed { message: number_of(message) }));
}

async fn hub_event(State(shared): State<Arc<Shared>>, headers: HeaderMap, body: String) {
    let [id, session, name, event_id] = ["ce-connectionid", "ce-sessionid", "ce-eventname", "ce-id"]
        .map(|name| headers.get(name).and_then(|it| it.to_str().ok()).unwrap_or_default().to_owned());
    shared.history.record(Event::HubEvent { id, session, connected: name == "connected", event_id, body });
}

const OBJECT_HEADERS: [(header::HeaderName, &str); 2] =
    [(header::ETAG, "\"1\""), (header::LAST_MODIFIED, "Thu, 01 Jan 2026 00:00:00 GMT")];

async fn get_object(State(shared): State<Arc<Shared>>, Path(key): Path<String>) -> Response {
    let object = shared.objects.lock().get(&key).cloned();
    object.map_or(StatusCode::NOT_FOUND.into_response(), |object| (OBJECT_HEADERS, object).into_response())
}

/// Stores an object. If it is a marker, or the segment of one, records what a reader of that marker now gets.
async fn put_object(
    State(shared): State<Arc<Shared>>,
    Path(key): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if key.starts_with(UNCOPIED) && shared.leaving.lock().is_some() {
        return StatusCode::SERVICE_UNAVAILABLE.into_response();
    }
    let mut objects = shared.objects.lock();
    if headers.contains_key(header::IF_NONE_MATCH) && objects.contains_key(&key) {
        return StatusCode::PRECONDITION_FAILED.into_response();
    }
    let marker = key.replace("/segments/", "/commits/").replace(".wal.zst", ".json");
    objects.insert(key, body);
    if let Some(listed) = objects.get(&marker).and_then(|marker| serde_json::from_slice::<Value>(marker).ok()) {
        let segments = listed["artifacts"].as_array().into_iter().flatten().filter(|it| it["kind"] == "segment");
        let segments = segments.filter_map(|artifact| objects.get(artifact["key"].as_str()?));
        let messages = segments.flat_map(|segment| records(&zstd::decode_all(&segment[..]).unwrap_or_default()));
        shared.history.record(Event::Stored { marker, messages: messages.collect() });
    }
    OBJECT_HEADERS.into_response()
}

/// The records in the frames of a segment, up to the first frame that is cut short.
fn records(mut frames: &[u8]) -> Vec<Message> {
    let mut records = Vec::new();
    while let Some(length) = frames.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
        && let Some(payload) = frames.get(FRAME_HEAD..length)
    {
        records.push(parse_payload(payload).0);
        frames = &frames[length..];
    }
    records
}
