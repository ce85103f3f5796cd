//! The server of each port of the API: accepts connections with or without TLS, and stops in order. The module
//! `connection` handles a connection's requests, and `memory` counts the memory that they use.

mod connection;
mod memory;
mod visits;

use std::future::Future;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures_util::stream::{FuturesUnordered, unfold};
use futures_util::{Stream, StreamExt as _};
use rookery_base::clock::SharedClock;
use rookery_broker::Source;
use rookery_broker::budgets::{Budgets, HTTP_BYTES, SOCKET_BYTES, TLS_BYTES};
use rookery_edge::listeners::budget::Budget;
use rookery_net::BoxStream;
use rookery_net::pki::{PkiError, ServerConfigs, server_config_for_clients};
use rustix::net::sockopt;
use rustls::server::ResolvesServerCert;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinSet, yield_now};

use self::connection::Site;
use self::memory::{Metered, Usage};
pub use self::visits::serve_visits;
use super::connections::{Connections, Crowding};
use super::{Service, grpc, rest};

/// Pause after an accept error of this node, such as no free file descriptor, and while the port is full.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// After accepting this many connections, a port lets the requests on its open connections run.
const ACCEPTS_PER_ROUND: usize = 16;
/// Connections that may wait in the kernel: as many as a port holds. One more has to try again after a second.
const BACKLOG: i32 = BOUNDS.connections as i32;
/// The kernel closes a connection of the REST API if the other side does not take what was sent for this long,
/// milliseconds. Without it, a stream to a device that has vanished would take up its place for a quarter of an hour.
const UNTAKEN_MS: u32 = 60_000;
/// The memory for the connections of the monitoring port, bytes. They never show a credential, so in the node's budget
/// they would be the first to be closed.
const MONITORING_BYTES: usize = 32 << 20;

/// Limits of connections.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Most connections at one time, including handshakes. [`Connections`] says which of them makes room for a new one.
    pub connections: usize,
    /// How long a new connection has to show a credential before it may be closed for another one.
    pub protected: Duration,
    /// Longest duration of a TLS handshake.
    pub handshake: Duration,
    /// How long a connection may wait before its first call.
    pub first_call: Duration,
    /// How long a connection may stay open without calls. Longer than any call takes.
    pub idle: Duration,
    /// How long calls in progress may take when the server stops.
    pub grace: Duration,
}

/// The node needs its file descriptors for clients.
pub const BOUNDS: Bounds = Bounds {
    connections: 2048,
    protected: Duration::from_secs(1),
    handshake: Duration::from_secs(5),
    first_call: Duration::from_secs(10),
    idle: Duration::from_mins(5),
    grace: Duration::from_secs(2),
};

/// Enough for a few monitoring systems and probes. They pause for less than `idle` between two requests.
const MONITORING: Bounds = Bounds {
    connections: 64,
    protected: Duration::from_millis(100),
    first_call: Duration::from_secs(90),
    idle: Duration::from_secs(90),
    ..BOUNDS
};

/// What a port speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// gRPC over HTTP/2.
    Grpc,
    /// The REST API over HTTP/1.1 or HTTP/2.
    Rest,
}

impl Protocol {
    /// The TLS settings of a port. Its callers have no certificates.
    ///
    /// # Errors
    /// The TLS library refuses them.
    pub fn tls(self, certificates: Arc<dyn ResolvesServerCert>, clock: SharedClock) -> Result<ServerConfigs, PkiError> {
        let versions: &[&[u8]] = if self == Self::Grpc { &[b"h2"] } else { &[b"h2", b"http/1.1"] };
        server_config_for_clients(certificates, versions, clock)
    }
}

/// An open port.
pub struct Port {
    /// Its socket.
    pub listener: TcpListener,
    /// With this, connections use TLS. See [`Protocol::tls`].
    pub tls: Option<ServerConfigs>,
    /// The clock.
    pub clock: SharedClock,
    /// Counts what the port does when it is full.
    pub crowding: Arc<Crowding>,
}

/// Serves the API on `port` until `shutdown` resolves. Connections take their memory from `budgets`. All of them are
/// closed when this function returns or is dropped.
pub async fn serve(
    protocol: Protocol,
    service: Service,
    port: Port,
    budgets: Arc<Budgets>,
    shutdown: impl Future<Output = ()> + Send,
) {
    serve_within(BOUNDS, protocol, service, port, budgets, shutdown).await;
}

/// As [`serve`], for routes that need no credential.
pub async fn serve_monitoring(routes: Router, port: Port, shutdown: impl Future<Output = ()> + Send) {
    let site = Site { protocol: Protocol::Rest, routes, service: None, bounds: MONITORING };
    run(site, port, Budgets::new(MONITORING_BYTES, 0), shutdown).await;
}

pub async fn serve_within(
    bounds: Bounds,
    protocol: Protocol,
    service: Service,
    port: Port,
    budgets: Arc<Budgets>,
    shutdown: impl Future<Output = ()> + Send,
) {
    let routes = match protocol {
        Protocol::Grpc => grpc::routes(&service).prepare().into_axum_router(),
        Protocol::Rest => rest::router(&service),
    };
    let messages = service.tools().messages.clone();
    let shutdown = async move {
        shutdown.await;
        // Otherwise subscriptions would use up all the time for calls in progress.
        messages.stop();
    };
    run(Site { protocol, routes, service: Some(service), bounds }, port, budgets, shutdown).await;
}

async fn run(site: Site, port: Port, budgets: Arc<Budgets>, shutdown: impl Future<Output = ()> + Send) {
    let (site, stop, mut tasks) = (Arc::new(site), watch::Sender::new(false), JoinSet::new());
    let connections = Connections::new(site.bounds.connections, site.bounds.protected, port.crowding.clone());
    // If this fails, the port keeps the backlog that it has.
    let _ = rustix::net::listen(&port.listener, BACKLOG);
    let acceptor = Acceptor { protocol: site.protocol, handshake: site.bounds.handshake, port, connections, budgets };
    let start = |Accepted { stream, usage, from }| {
        while tasks.try_join_next().is_some() {}
        tasks.spawn(site.clone().serve(stream, None, usage, from, stop.subscribe()));
    };
    let steps = Budget::default();
    tokio::select! {
        () = steps.per_turn(acceptor.accept_all(&steps, start)) => {}
        () = shutdown => {}
    }
    drop(acceptor);
    close_all(&stop, tasks, site.bounds.grace).await;
}

/// Gives the requests in progress `grace` to finish, and then closes their connections.
async fn close_all(stop: &watch::Sender<bool>, mut tasks: JoinSet<()>, grace: Duration) {
    stop.send_replace(true);
    let _ = tokio::time::timeout(grace, async { while tasks.join_next().await.is_some() {} }).await;
    tasks.shutdown().await;
}

/// Yields to other tasks after every few connections, so that a burst of them does not hold up requests on open
/// connections (R21).
fn in_rounds<T>(connections: impl Stream<Item = T>) -> impl Stream<Item = T> {
    connections.enumerate().then(|(number, connection)| async move {
        if number % ACCEPTS_PER_ROUND == ACCEPTS_PER_ROUND - 1 {
            yield_now().await;
        }
        connection
    })
}

struct Accepted {
    stream: BoxStream,
    usage: Arc<Usage>,
    from: IpAddr,
}

struct Acceptor {
    protocol: Protocol,
    handshake: Duration,
    port: Port,
    connections: Arc<Connections>,
    budgets: Arc<Budgets>,
}

impl Acceptor {
    /// Accepts connections, and gives each to `start` after its handshake. This one task performs all handshakes, a few
    /// steps in each turn (R18). One that waits for its client delays nobody.
    async fn accept_all(&self, steps: &Budget, mut start: impl FnMut(Accepted)) {
        let mut accepted = pin!(in_rounds(unfold((), async |()| Some((self.accept().await, ())))));
        let mut handshakes = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(accepted) = accepted.next() => match &self.port.tls {
                    Some(tls) => handshakes.push(steps.meter(secure(tls.clone(), self.handshake, accepted))),
                    None => start(accepted),
                },
                Some(secured) = handshakes.next(), if !handshakes.is_empty() => secured.into_iter().for_each(&mut start),
            }
        }
    }

    /// The next connection, once the port has room for it. Further ones wait in the kernel's backlog.
    async fn accept(&self) -> Accepted {
        let (socket, from) = self.next_socket().await;
        let bytes = SOCKET_BYTES + HTTP_BYTES + if self.port.tls.is_some() { TLS_BYTES } else { 0 };
        let charge = || self.budgets.unauthenticated(bytes);
        loop {
            if let Some(connection) = self.connections.enter(self.port.clock.now(), Source::of(from), charge) {
                let usage = Usage::new(connection);
                return Accepted { stream: Box::pin(Metered::new(socket, usage.clone())), usage, from };
            }
            tokio::time::sleep(ACCEPT_PAUSE).await;
        }
    }

    async fn next_socket(&self) -> (TcpStream, IpAddr) {
        loop {
            match self.port.listener.accept().await {
                Ok((socket, from)) => {
                    // Some containers have no such options, which is no reason to refuse the connection.
                    let _ = socket.set_nodelay(true);
                    if self.protocol == Protocol::Rest {
                        let _ = sockopt::set_tcp_user_timeout(&socket, UNTAKEN_MS);
                    }
                    return (socket, from.ip().to_canonical());
                }
                Err(error) => {
                    tracing::warn!(%error, "a connection to a port of the API could not be accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

async fn secure(
    tls: ServerConfigs,
    deadline: Duration,
    Accepted { stream, usage, from }: Accepted,
) -> Option<Accepted> {
    let shaken = tokio::select! {
        shaken = tokio::time::timeout(deadline, tls.accept(stream)) => shaken,
        () = usage.connection().evicted() => return None,
    };
    match shaken {
        Ok(Ok(stream)) => return Some(Accepted { stream: Box::pin(stream), usage, from }),
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake on the API port failed"),
        Err(_) => tracing::debug!("a TLS handshake on the API port took too long"),
    }
    None
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt as _;
    use rookery_base::clock::SystemClock;

    use super::*;

    #[tokio::test]
    async fn p16_other_tasks_run_between_a_few_connections_of_a_burst() {
        const BURST: usize = 100;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let _clients = Vec::from_iter((0..BURST).map(|_| std::net::TcpStream::connect(at).unwrap()));
        let acceptor = Acceptor {
            protocol: Protocol::Rest,
            handshake: BOUNDS.handshake,
            port: Port { listener, tls: None, clock: Arc::new(SystemClock), crowding: Arc::default() },
            connections: Connections::new(BOUNDS.connections, BOUNDS.protected, Arc::default()),
            budgets: Budgets::new(MONITORING_BYTES, 0),
        };
        let (steps, accepted) = (Budget::default(), Cell::new(0));
        let mut accepting = pin!(acceptor.accept_all(&steps, |_| accepted.update(|count| count + 1)));
        while accepted.get() < BURST {
            let before = accepted.get();
            assert!(accepting.as_mut().now_or_never().is_none());
            assert!(accepted.get() - before <= ACCEPTS_PER_ROUND, "{}", accepted.get() - before);
            yield_now().await;
        }
    }
}
