//! Serves the requests of one connection, over HTTP/1.1 or HTTP/2.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::header::{AUTHORIZATION, CONNECTION};
use axum::http::{HeaderValue, Request, Response, Version};
use futures_util::FutureExt as _;
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use rookery_base::panics::catch_in;
use rookery_broker::budgets::{NoMemory, Payer};
use rookery_edge::listeners::{Rerouted, Rerouter};
use rookery_net::BoxStream;
use tokio::sync::{Notify, watch};
use tokio::time::{Duration, timeout};

use super::memory::{HEAD_BYTES, Open, Usage, WINDOW_BYTES, head_bytes};
use super::{Bounds, Protocol};
use crate::api::bearer::{ADDRESS, bearer};
use crate::api::error::{ApiError, ApiErrorKind};
use crate::api::idle::IdleTimer;
use crate::api::rest::{Admission, envelope};
use crate::api::{Service, grpc};

/// Most calls at one time on one connection.
const STREAMS: u32 = 256;
/// A silent connection of HTTP/2 gets a ping after this time.
const PING_EVERY: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// What a port serves.
pub(super) struct Site {
    pub protocol: Protocol,
    pub routes: Router,
    /// Knows credentials. `None`: the routes need none.
    pub service: Option<Service>,
    pub bounds: Bounds,
}

impl Site {
    /// Serves a connection until it ends, is evicted, or has been silent for too long. Once `stop` is `true`, it takes no
    /// new requests.
    pub async fn serve(
        self: Arc<Self>,
        stream: BoxStream,
        rerouter: Option<Rerouter>,
        usage: Arc<Usage>,
        from: IpAddr,
        mut stop: watch::Receiver<bool>,
    ) {
        let (calls, address) = (Arc::new(Notify::new()), HeaderValue::try_from(from.to_string()).ok());
        let answer = service_fn(|mut request: Request<Incoming>| {
            calls.notify_one();
            request.extensions_mut().insert(IdleTimer(calls.clone()));
            // Instead of what the caller wrote there.
            request.headers_mut().remove(ADDRESS);
            if let Some(address) = &address {
                request.headers_mut().insert(ADDRESS, address.clone());
            }
            let routed = rerouter.as_ref().map_or(Ok(()), |it| it.check(&request));
            let site = self.clone();
            let open = Arc::new(usage.begin(request.version()));
            async move {
                routed?;
                Ok::<_, Rerouted>(site.answer(open, request).await)
            }
        });
        let server = self.server();
        let mut served = pin!(server.serve_connection(TokioIo::new(stream), answer));
        let stops = tokio::select! {
            _ = &mut served => return usage.connection().leave(),
            () = usage.connection().evicted() => false,
            () = silent(&calls, self.bounds) => false,
            _ = stop.wait_for(|stop| *stop) => true,
        };
        served.as_mut().graceful_shutdown();
        // One poll sends the GOAWAY of HTTP/2, which tells the client what it may safely send again.
        let _ = if stops { Some(served.await) } else { served.now_or_never() };
        usage.connection().leave();
    }

    fn server(&self) -> Builder<TokioExecutor> {
        let mut server = Builder::new(TokioExecutor::new());
        server.http1().max_buf_size(HEAD_BYTES);
        server
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS)
            .initial_connection_window_size(WINDOW_BYTES as u32)
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT);
        if self.protocol == Protocol::Grpc { server.http2_only() } else { server }
    }

    async fn answer(self: Arc<Self>, open: Arc<Open>, mut request: Request<Incoming>) -> Response<Body> {
        let is_old = request.version() <= Version::HTTP_11;
        let size = if is_old { open.read_buffer().size_for(&request) } else { 0 };
        let answered = catch_in(async {
            let admission = self.admission(open.clone(), &request);
            match (self.protocol, &self.service) {
                // The library reserves a message as soon as it has read its length.
                (Protocol::Grpc, _) => {
                    let is_compressed = request.headers().get("grpc-encoding").is_some_and(|it| it == "gzip");
                    admission.0(grpc::MAX_REQUEST_BYTES * if is_compressed { 2 } else { 1 })?;
                    // Most libraries accept gzip without being told to, which would only cost processor time.
                    if !is_compressed {
                        request.headers_mut().remove("grpc-accept-encoding");
                    }
                }
                // Only the endpoint knows how much of the body it keeps, and how it words a refusal.
                (Protocol::Rest, Some(_)) => drop(request.extensions_mut().insert(admission)),
                (Protocol::Rest, None) => admission.0(0)?,
            }
            request.extensions_mut().insert(open.connection().clone());
            let Ok(response) = TowerToHyperService::new(self.routes.clone()).call(request).await;
            Ok(response)
        });
        let mut response = match answered.await.unwrap_or_else(|| Err(ApiError::broke_off())) {
            Ok(response) => response,
            Err(error) if self.protocol == Protocol::Grpc => grpc::status(error).into_http(),
            Err(error) => envelope::refusal(error),
        };
        // Many devices send one request and then leave their connection open. HTTP/2 has no such header.
        if is_old && (open.connection().should_leave() || !open.read_buffer().may_stay(size)) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response.map(|body| open.until_sent(body))
    }

    /// Finds who pays for a request. The result takes the memory that the request may need before its body is read.
    fn admission(&self, open: Arc<Open>, request: &Request<Incoming>) -> Admission {
        let (payer, head) = (self.payer(request), head_bytes(request));
        Admission(Arc::new(move |body| {
            open.connection().admit(payer)?;
            open.hold(head + body).map_err(|NoMemory| {
                let why = "the node has no memory for this request now; nothing was changed: try again";
                ApiError::new(ApiErrorKind::Unavailable, why)
            })
        }))
    }

    /// The credentials of clients are not looked at here, because to check one may take long.
    fn payer(&self, request: &Request<Incoming>) -> Option<Payer> {
        let text = |name: &str| request.headers().get(name)?.to_str().ok();
        let shown = text("x-api-key").map(str::trim).or_else(|| text(AUTHORIZATION.as_str()).and_then(bearer))?;
        self.service.as_ref()?.payer(shown)
    }
}

/// Resolves when a connection has had no call for too long.
async fn silent(calls: &Notify, bounds: Bounds) {
    let mut patience = bounds.first_call;
    while timeout(patience, calls.notified()).await.is_ok() {
        patience = bounds.idle;
    }
    tracing::debug!("closing a connection on the API port that made no calls");
}
