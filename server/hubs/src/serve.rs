//! Answers the HTTP requests of one network connection: those of the REST API, and the one that begins a WebSocket.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rookery_base::text::prefix;
use rookery_broker::budgets::{Charge, Hold, Payer};
use rookery_broker::core::Transport;
use rookery_edge::listeners::{Rerouted, Rerouter};
use rookery_edge::read_buffer::ReadBuffer;
use rookery_net::BoxStream;
use rookery_webpubsub::events::{Event, Handshake, MqttConnect, MqttVerdict, Source, Verdict};
use rookery_webpubsub::ids::{ALIAS_RULE, is_alias};
use rookery_webpubsub::names::{GROUP_RULE, HUB_RULE, is_group, is_hub};
use rookery_webpubsub::profile::Profile;
use rookery_webpubsub::rest::Problem;
use rookery_webpubsub::token::{MAX_TOKEN_BYTES, client_path};
use rookery_webpubsub::url::{Query, decoded, is_authority};
use tokio_tungstenite::tungstenite::handshake::server::create_response_with_body;

use super::admit::Pass;
use super::handlers::Failure;
use super::presence::Presence;
use super::records::{HANDLER_ANSWERED, Who};
use super::session::NO_MEMORY;
use super::{Hubs, json, mqtt};

/// About the memory of a request that waits for its upgrade, besides its headers: the HTTP server's buffers and the futures.
const REQUEST_BYTES: usize = 24 << 10;
/// How long the head of the next request may take to come.
const IDLE: Duration = Duration::from_secs(30);
/// Largest head of a request, bytes. A token of the REST API repeats the URL.
const HEAD_BYTES: usize = 4 * MAX_TOKEN_BYTES;
/// Most groups that a connection is in from the start.
const FIRST_GROUPS: usize = 1000;
/// Longest user ID, bytes. Each of the user's messages carries it.
const USER_BYTES: usize = 1024;

pub(super) type Response = hyper::Response<Body>;

/// Where a request comes from, and where it went.
pub(super) struct Caller {
    pub from: SocketAddr,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// The header `host`.
    pub host: String,
    pub query: Query,
    /// Those that the client has shown.
    pub certificates: Vec<Bytes>,
    /// The connection's memory.
    pub charge: Charge,
}

impl Caller {
    /// How its WebSocket is listed.
    pub fn transport(&self) -> Transport {
        if self.scheme == "https" { Transport::Wss } else { Transport::Ws }
    }

    /// The request may use the hub of `pass`, so the hub's broker pays for the connection's memory from now on.
    pub fn admitted(&self, pass: &Pass) {
        self.charge.authenticate(Payer::Broker(pass.hub.broker));
    }
}

/// A client whose token is good, before anything is allocated for it.
pub(super) struct Arrival {
    pub from: SocketAddr,
    pub transport: Transport,
    pub pass: Pass,
    pub handshake: Handshake,
    pub presence: Presence,
    pub charge: Charge,
}

/// A client that the connect handler has admitted, or that no handler was asked about.
pub(super) struct Welcome {
    pub profile: Profile,
    /// The groups that it is in from the start.
    pub groups: Vec<String>,
    pub verdict: Verdict,
}

/// A client that the connect handler has not admitted.
pub(super) struct Unwelcome {
    pub problem: Problem,
    /// What the handler wants an MQTT client to be told.
    pub mqtt: Option<MqttVerdict>,
}

pub(super) fn text<B>(request: &Request<B>, name: HeaderName) -> Option<&str> {
    request.headers().get(name)?.to_str().ok()
}

pub(super) fn bearer<B>(request: &Request<B>) -> Option<&str> {
    let (scheme, token) = text(request, header::AUTHORIZATION)?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// An answer with a JSON body, or with none.
pub(super) fn response(status: u16, body: Option<String>) -> Response {
    let has_body = body.is_some();
    let mut response = Response::new(body.map_or_else(Body::empty, Body::from));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if has_body {
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    }
    response
}

pub(super) fn refusal(problem: &Problem) -> Response {
    let mut response = response(problem.status, Some(problem.body()));
    response.headers_mut().insert("x-ms-error-code", HeaderValue::from_static(problem.code()));
    if problem.status == 401 {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Makes an answer the last one of its connection. Only a valid token lets a connection stay.
pub(super) fn last(mut response: Response) -> Response {
    response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}

/// The name of a hub in a URL.
pub(super) fn hub_name(text: &str) -> Result<String, Problem> {
    Some(decoded(text).into_owned()).filter(|name| is_hub(name)).ok_or_else(|| Problem::new(400, HUB_RULE))
}

impl Hubs {
    /// Serves a network connection until it ends, or has become a WebSocket. With TLS, `tls` has the client's
    /// certificates.
    pub async fn serve(
        self: Arc<Self>,
        stream: BoxStream,
        rerouter: Rerouter,
        from: SocketAddr,
        tls: Option<Vec<Bytes>>,
        charge: Charge,
    ) {
        let buffer = &ReadBuffer::new(&charge, HEAD_BYTES);
        let answer = service_fn(|request| {
            let (hubs, tls, charge, size) = (self.clone(), tls.clone(), charge.clone(), buffer.size_for(&request));
            let routed = rerouter.check(&request);
            async move {
                routed?;
                let answer = Box::pin(hubs.answer_request(request, from, tls, charge)).await;
                Ok::<_, Rerouted>(match answer {
                    Ok(answer) if answer.status().is_informational() || buffer.may_stay(size) => answer,
                    answer => last(answer.unwrap_or_else(|problem| refusal(&problem))),
                })
            }
        });
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(IDLE).max_buf_size(HEAD_BYTES);
        if let Err(error) = server.serve_connection(TokioIo::new(stream), answer).with_upgrades().await {
            tracing::debug!(%from, %error, "an HTTP connection to a hub has ended");
        }
    }

    async fn answer_request(
        self: &Arc<Self>,
        request: Request<Incoming>,
        from: SocketAddr,
        tls: Option<Vec<Bytes>>,
        charge: Charge,
    ) -> Result<Response, Problem> {
        let (host, uri) = (text(&request, header::HOST).unwrap_or_default().to_owned(), request.uri().clone());
        // It becomes a part of tokens and links.
        if !is_authority(&host) {
            return Err(Problem::new(400, "the header Host has a host and perhaps a port, and nothing else"));
        }
        let (scheme, query) =
            (if tls.is_some() { "https" } else { "http" }, Query::parse(uri.query().unwrap_or_default()));
        let (caller, path) = (
            Caller { from, scheme, host, query, certificates: tls.unwrap_or_default(), charge },
            uri.path().trim_end_matches('/'),
        );
        if let Some(rest) = path.strip_prefix("/api/") {
            return self.answer_call(request, &caller, rest).await;
        }
        let (name, is_mqtt) = match path.split('/').collect::<Vec<_>>()[..] {
            ["", "clients", "mqtt", "hubs", name] => (hub_name(name)?, true),
            ["", "client", "hubs", name] => (hub_name(name)?, false),
            ["", "client"] => (hub_name(caller.query.get("hub").unwrap_or_default())?, false),
            ["", "clients", "socketio", ..] | ["", "socket.io", ..] => {
                return Err(Problem::new(404, "Socket.IO is not supported: use a client of Web PubSub or MQTT"));
            }
            _ => return Err(Problem::new(404, "clients connect at /client/hubs/HUB and /clients/mqtt/hubs/HUB")),
        };
        self.upgrade(request, caller, &name, is_mqtt).await
    }

    async fn upgrade(
        self: &Arc<Self>,
        mut request: Request<Incoming>,
        caller: Caller,
        name: &str,
        is_mqtt: bool,
    ) -> Result<Response, Problem> {
        let accepted = create_response_with_body(&request, Body::empty);
        let mut accepted = accepted.map_err(|why| Problem::new(400, format!("this is no WebSocket request: {why}")))?;
        let upgrade: OnUpgrade = hyper::upgrade::on(&mut request);
        let lines = request.headers().get_all(header::SEC_WEBSOCKET_PROTOCOL).into_iter();
        let offered = lines.filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(','));
        let subprotocols: Vec<String> = offered.map(|name| name.trim().to_owned()).collect();
        let subprotocol = if !is_mqtt && caller.query.get("awps_connection_id").is_some() {
            json::recover(self, name, caller, &subprotocols, upgrade)
        } else {
            let pass = self.pass(&request, &caller, name, is_mqtt)?;
            caller.admitted(&pass);
            let transport = caller.transport();
            let Caller { from, query, certificates, charge, .. } = caller;
            let headers = request.headers().iter();
            let headers =
                headers.map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_ref()).into()));
            let handshake = Handshake {
                claims: pass.claims.clone(),
                query,
                headers: headers.collect(),
                subprotocols,
                certificates,
            };
            // If a JSON client hangs up, the HTTP server drops this future, and `present` with it.
            let (present, presence) = Presence::new();
            let arrival = Arrival { from, transport, pass, handshake, presence, charge };
            if is_mqtt {
                mqtt::begin(self, arrival, present, upgrade)?
            } else {
                let _request = arrival.hold_request(self)?;
                json::begin(self, arrival, upgrade).await?
            }
        };
        if let Some(chosen) = subprotocol.and_then(|name| HeaderValue::try_from(name).ok()) {
            accepted.headers_mut().insert(header::SEC_WEBSOCKET_PROTOCOL, chosen);
        }
        Ok(accepted)
    }

    fn pass(&self, request: &Request<Incoming>, caller: &Caller, name: &str, is_mqtt: bool) -> Result<Pass, Problem> {
        let token = caller.query.get("access_token").or_else(|| bearer(request));
        let anonymous = if token.is_none() { self.anonymous(name, &caller.host) } else { None };
        anonymous.map_or_else(|| self.verify(name, &caller.host, &client_path(name, is_mqtt), token), Ok).map_err(
            |barred| {
                let who = Who { broker: barred.broker, from: caller.from, connection: "", user: None };
                self.note_refusal(who, "token", &barred.why);
                Problem::new(401, barred.why)
            },
        )
    }
}

impl Arrival {
    /// Notes that the client is refused. `label` is that of the counter.
    pub fn refuse(&self, hubs: &Hubs, connection: &str, label: &'static str, reason: &str) {
        let user = self.pass.claims.identity().user;
        let who = Who { broker: Some(self.pass.hub.broker), from: self.from, connection, user: user.as_deref() };
        hubs.note_refusal(who, label, reason);
    }

    /// Takes the memory of a request that waits for the connect handler or for its claim. A refusal is noted.
    fn hold_request(&self, hubs: &Hubs) -> Result<Hold, Problem> {
        let headers = self.handshake.headers.iter().map(|(name, value)| name.len() + value.len());
        let (bytes, mut hold) = (REQUEST_BYTES + headers.sum::<usize>(), self.charge.hold());
        if !self.charge.can_spare(bytes) {
            self.refuse(hubs, "", "broker", NO_MEMORY);
            return Err(Problem::new(503, NO_MEMORY));
        }
        hold.force(bytes);
        Ok(hold)
    }

    /// Asks the connect handler, if the hub has one. A refusal is noted.
    pub async fn welcome(
        &self,
        hubs: &Arc<Hubs>,
        source: &Source,
        mqtt: Option<MqttConnect<'_>>,
    ) -> Result<Welcome, Unwelcome> {
        let token = self.pass.claims.identity();
        let profile =
            Mutex::new(Profile { user: token.user.clone().filter(|user| !user.is_empty()), ..Profile::default() });
        let event = hubs.reserve(self.pass.hub.broker, Event::connect(&self.handshake, mqtt));
        let answer = hubs.tell(self.pass.hub.broker, source, &profile, event, Some(&self.presence)).await;
        let refuse = |status, told: &str, noted: &str, mqtt| {
            self.refuse(hubs, &source.connection, "handler", noted);
            Unwelcome { problem: Problem::new(status, told), mqtt }
        };
        let verdict = match answer {
            Err(Failure::NoHandler) => Verdict::default(),
            Err(Failure::Left(left)) => {
                self.refuse(hubs, &source.connection, "request", &left.to_string());
                return Err(Unwelcome { problem: Problem::new(503, left.to_string()), mqtt: None });
            }
            Err(why) => return Err(refuse(500, &why.for_client(), &why.to_string(), None)),
            Ok(answer) if answer.is_success() => {
                Verdict::read(&answer.body).map_err(|why| refuse(500, "the event handler has failed", &why, None))?
            }
            Ok(answer) => {
                let (status, body) = (answer.status, String::from_utf8_lossy(&answer.body));
                let noted = format!("{HANDLER_ANSWERED} {status}: {}", prefix(&body, 200));
                let verdict = Verdict::read(&answer.body).unwrap_or_default();
                let status = if (400..600).contains(&status) { status } else { 500 };
                return Err(refuse(status, "the application has refused the connection", &noted, verdict.mqtt));
            }
        };
        let (identity, mut profile) = (verdict.over(token), profile.into_inner());
        let mistake = if identity.user.as_ref().is_some_and(|user| user.len() > USER_BYTES || user.contains('\0')) {
            format!("a user ID has at most {USER_BYTES} bytes, and no null character")
        } else if identity.user.as_deref().is_some_and(is_alias) {
            ALIAS_RULE.to_owned()
        } else if identity.groups.len() > FIRST_GROUPS || !identity.groups.iter().all(|group| is_group(group)) {
            format!("a connection begins with at most {FIRST_GROUPS} groups, and {GROUP_RULE}")
        } else {
            (profile.user, profile.has_token) = (identity.user, self.pass.key.is_some());
            profile.set_roles(identity.roles);
            return Ok(Welcome { profile, groups: identity.groups, verdict });
        };
        self.refuse(hubs, &source.connection, "request", &mistake);
        if mqtt.is_none_or(|mqtt| mqtt.clean_start) {
            hubs.retract(self.pass.hub.broker, source, &profile, &mistake);
        }
        Err(Unwelcome { problem: Problem::new(400, mistake), mqtt: None })
    }
}
