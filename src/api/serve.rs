//! The server of each protocol of the API: HTTP with or without TLS, limits of connections, and an orderly shutdown.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::net::{Accepted, BoxStream, Cut, CutSignal};
use rustix::net::sockopt;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::service::InterceptorLayer;
use tonic::transport::Server;
use tonic::{Request, Status};

use super::Service;
use super::awake::Awake;
use super::bearer::ADDRESS;
use super::{grpc, rest};

/// Most TLS handshakes at one time (R18). Further connections wait in the kernel's backlog.
const HANDSHAKES: usize = 32;
/// Longest duration of a handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);
/// Most accepted connections that wait for the HTTP server.
const ACCEPTED: usize = 16;
/// Pause after an accept error of this node, such as no free file descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Most calls at one time on one connection.
const STREAMS: u32 = 256;
/// A silent connection gets a ping after this time.
const PING_EVERY: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel closes a connection of the REST API if the other side does not take what was sent for this long,
/// milliseconds. Without it, a stream to a device that has vanished would take up its place for a quarter of an hour.
const UNTAKEN_MS: u32 = 60_000;
/// The port is crowded when less than one in so many of its connections is free.
const CROWDED: usize = 8;

/// Limits of connections.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Most connections at one time, including handshakes. Further ones wait in the kernel's backlog.
    pub(super) connections: usize,
    /// How long a connection may wait before its first call. Until then the client has not shown a token.
    pub(super) first_call: Duration,
    /// How long a connection may stay open without calls. Longer than any call takes.
    pub(super) idle: Duration,
    /// How long calls in progress may take when the server stops.
    pub(super) grace: Duration,
}

/// There are few administrators. The node needs its file descriptors for clients.
const MAX_CONNECTIONS: usize = 2048;
pub(super) const BOUNDS: Bounds = Bounds {
    connections: MAX_CONNECTIONS,
    first_call: Duration::from_secs(10),
    idle: Duration::from_secs(300),
    grace: Duration::from_secs(2),
};

/// What a port speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC over HTTP/2.
    Grpc,
    /// The REST API over HTTP/1.1 or HTTP/2.
    Rest,
}

/// Serves on `listener` until `shutdown` resolves; with TLS if there is a configuration for it, whose ALPN must fit the
/// protocol. All connections are closed when this function returns or is dropped.
///
/// # Errors
/// The HTTP server failed as a whole. No caller can cause that.
pub async fn serve(
    protocol: Protocol,
    service: Service,
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
    shutdown: impl Future<Output = ()> + Send,
) -> io::Result<()> {
    serve_within(BOUNDS, protocol, service, listener, tls, shutdown).await
}

pub(super) async fn serve_within(
    bounds: Bounds,
    protocol: Protocol,
    service: Service,
    listener: TcpListener,
    tls: Option<Arc<ServerConfig>>,
    shutdown: impl Future<Output = ()> + Send,
) -> io::Result<()> {
    // Closes the connections when it is dropped, so also if this function ends early.
    let cut = Arc::new(Cut::new());
    let (to_server, connections) = mpsc::channel(ACCEPTED);
    let acceptor = Arc::new(Acceptor { protocol, tls: tls.map(TlsAcceptor::from), bounds, to_server });
    let messages = service.messages().clone();
    let crowd = messages.clone();
    let note_crowded = move |crowded| {
        if protocol == Protocol::Rest {
            crowd.note_crowded(crowded);
        }
    };
    let mut accepting = JoinSet::new();
    accepting.spawn(accept_all(listener, acceptor, cut.clone(), note_crowded));
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    let routes = match protocol {
        Protocol::Grpc => grpc::routes(service),
        Protocol::Rest => rest::router(service).into(),
    };
    let server = Server::builder()
        .accept_http1(protocol == Protocol::Rest)
        .max_concurrent_streams(STREAMS)
        .http2_keepalive_interval(Some(PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .layer(InterceptorLayer::new(note_call))
        .add_routes(routes)
        .serve_with_incoming_shutdown(ReceiverStream::new(connections), async {
            // An error means that the sender is gone, which also means stop.
            let _ = ended.await;
        });
    tokio::pin!(server);
    tokio::select! {
        result = &mut server => return result.map_err(io::Error::other),
        () = shutdown => {}
    }
    // Otherwise subscriptions would use up all the time for calls in progress.
    messages.stop();
    accepting.shutdown().await;
    drop(end);
    let in_time = tokio::time::timeout(bounds.grace, &mut server).await;
    if let Ok(result) = in_time {
        return result.map_err(io::Error::other);
    }
    cut.now();
    // A closed connection ends when it is polled next, and `cut.now` causes that.
    tokio::time::timeout(bounds.grace, server).await.unwrap_or(Ok(())).map_err(io::Error::other)
}

/// Notices the calls of a connection, and counts it for [`Bounds::connections`].
#[derive(Clone)]
struct Calls {
    made: Arc<Notify>,
    address: Option<IpAddr>,
    _permit: Arc<OwnedSemaphorePermit>,
}

/// Also writes the caller's address to the request, instead of what the caller wrote there.
fn note_call(mut request: Request<()>) -> Result<Request<()>, Status> {
    request.metadata_mut().remove(ADDRESS);
    if let Some(calls) = request.extensions().get::<Calls>().cloned() {
        calls.made.notify_one();
        request.extensions_mut().insert(Awake(calls.made.clone()));
        if let Some(address) = calls.address.and_then(|address| MetadataValue::try_from(address.to_string()).ok()) {
            request.metadata_mut().insert(ADDRESS, address);
        }
    }
    Ok(request)
}

/// Resolves when a connection has had no call for too long.
async fn silent(calls: Arc<Notify>, bounds: Bounds) {
    let mut patience = bounds.first_call;
    while tokio::time::timeout(patience, calls.notified()).await.is_ok() {
        patience = bounds.idle;
    }
}

type ToServer = mpsc::Sender<io::Result<Accepted<BoxStream, Calls>>>;

/// Accepts connections and passes them to the HTTP server.
struct Acceptor {
    protocol: Protocol,
    tls: Option<TlsAcceptor>,
    bounds: Bounds,
    to_server: ToServer,
}

impl Acceptor {
    async fn admit(&self, stream: TcpStream, permit: OwnedSemaphorePermit, cut: CutSignal) {
        // A client that has left already has none.
        let address = stream.peer_addr().ok().map(|from| from.ip().to_canonical());
        let stream: BoxStream = match &self.tls {
            None => Box::pin(stream),
            Some(acceptor) => match tokio::time::timeout(HANDSHAKE_DEADLINE, acceptor.accept(stream)).await {
                Ok(Ok(stream)) => Box::pin(stream),
                Ok(Err(error)) => return tracing::debug!(%error, "a TLS handshake on the API port failed"),
                Err(_) => return tracing::debug!("a TLS handshake on the API port took too long"),
            },
        };
        let (made, bounds) = (Arc::new(Notify::new()), self.bounds);
        let calls = Calls { made: made.clone(), address, _permit: Arc::new(permit) };
        let over = Box::pin(async move {
            tokio::select! {
                () = cut => {}
                () = silent(made, bounds) => tracing::debug!("closing a connection on the API port that made no calls"),
            }
        });
        // An error means that the server is stopping.
        let _ = self.to_server.send(Ok(Accepted::new(stream, over, calls))).await;
    }
}

/// `note_crowded` is told after each connection whether hardly any more fit.
async fn accept_all(listener: TcpListener, acceptor: Arc<Acceptor>, cut: Arc<Cut>, note_crowded: impl Fn(bool) + Send) {
    let connection_permits = Arc::new(Semaphore::new(acceptor.bounds.connections));
    let handshake_permits = Arc::new(Semaphore::new(HANDSHAKES));
    let mut handshakes = JoinSet::new();
    // The semaphores are never closed.
    while let (Ok(permit), Ok(handshake)) =
        (connection_permits.clone().acquire_owned().await, handshake_permits.clone().acquire_owned().await)
    {
        while handshakes.try_join_next().is_some() {}
        let Some(stream) = accept(&listener).await else { continue };
        note_crowded(connection_permits.available_permits() < acceptor.bounds.connections.div_ceil(CROWDED));
        if acceptor.protocol == Protocol::Rest {
            // Some containers have no such option, which is no reason to refuse the connection.
            let _ = sockopt::set_tcp_user_timeout(&stream, UNTAKEN_MS);
        }
        let (acceptor, cut) = (acceptor.clone(), cut.signal());
        handshakes.spawn(async move {
            acceptor.admit(stream, permit, cut).await;
            drop(handshake);
        });
    }
}

async fn accept(listener: &TcpListener) -> Option<TcpStream> {
    match listener.accept().await.and_then(|(stream, _)| stream.set_nodelay(true).map(|()| stream)) {
        Ok(stream) => Some(stream),
        Err(error) => {
            tracing::warn!(%error, "a connection to the API port could not be accepted");
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}
