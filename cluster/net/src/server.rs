//! Accepting peers and joining nodes: one port, several protocols told apart in the TLS handshake.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_base::consensus::BoxFuture;
use rookery_base::ids::NodeId;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::{InterceptorLayer, Routes};
use tonic::transport::Server;
use tonic::{Request, Status};

use super::accepted::Accepted;
use super::cut::Cut;
use super::relay::{Asked, Relay};
use super::{BoxStream, Listener, PeerIdentity, PeerThreads, tokio_net, tune_server};
use crate::pki::{ALPN_DATA, ALPN_JOIN, ALPN_PEER, ALPN_RELAY, ALPN_SHARDS, NodeTls, node_of};

/// TLS handshakes at one time (R18); further connections wait in the kernel's backlog.
const HANDSHAKES: usize = 64;
/// A handshake that takes longer is given up.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(5);
/// Accepted connections on their way to gRPC, which takes them at once.
const ACCEPTED: usize = 16;
/// A joining node needs one call; whoever holds the connection longer is not one.
const JOIN_CONNECTION_AGE: Duration = Duration::from_secs(20);
/// HTTP/2 frames on connections for bulk data: a batch is hundreds of kilobytes.
const DATA_FRAME: u32 = 1 << 20;
/// After an accept error that is the node's (no file descriptors), give the others time to close some.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Connections that were cut end at their next poll; gRPC is waited for this long.
const CLOSE_DEADLINE: Duration = Duration::from_secs(2);

/// Where a joining node calls from: in the extensions of every request on the join protocol.
#[derive(Clone, Copy, Debug)]
pub struct JoinSource(pub SocketAddr);

/// Whether a node is a member that may talk to this one.
pub trait Gate: Send + Sync + 'static {
    /// Asked at each connection and request, so it must be cheap; a removed node's certificate stays good for weeks.
    fn admits(&self, node: NodeId) -> bool;
    /// Resolves when a node that was admitted is a member no longer: its connections end then.
    fn removed(&self, node: NodeId) -> BoxFuture<'static, ()>;
}

/// Who decides, shared.
pub type PeerGate = Arc<dyn Gate>;

/// What [`serve_peers`] serves.
pub struct PeerServer {
    /// Where it listens.
    pub listener: Arc<dyn Listener>,
    /// This node's certificate and the authority.
    pub tls: Arc<NodeTls>,
    /// Who may call.
    pub gate: PeerGate,
    /// The services for peers.
    pub peers: Routes,
    /// Where connections for bulk data are served.
    pub threads: PeerThreads,
    /// The services for joining nodes; without them such connections are refused.
    pub joins: Option<Routes>,
    /// Connects peers to each other whose direct link is broken; without it they are refused.
    pub relay: Option<Relay>,
}

/// Serves until `shutdown`; then closes the port and every accepted connection.
///
/// # Errors
/// Where gRPC fails as a whole, which no caller can bring about.
pub fn serve_peers(server: PeerServer, shutdown: BoxFuture<'static, ()>) -> BoxFuture<'static, io::Result<()>> {
    // Boxed, so that the HTTP/2 server is compiled and optimized in this crate, not in the caller's.
    Box::pin(serve(server, shutdown))
}

async fn serve(server: PeerServer, shutdown: BoxFuture<'static, ()>) -> io::Result<()> {
    let cut = Arc::new(Cut::new());
    let (peers, peer_connections) = mpsc::channel(ACCEPTED);
    let (data, data_connections) = mpsc::channel(ACCEPTED);
    let (shards, shard_connections) = mpsc::channel(ACCEPTED);
    let (joins, join_connections) = mpsc::channel(ACCEPTED);
    let (relays, relay_callers) = mpsc::channel(ACCEPTED);
    let (data_relays, data_relay_callers) = mpsc::channel(ACCEPTED);
    let gate = server.gate.clone();
    let check = InterceptorLayer::new(move |request: Request<()>| check_gate(&gate, request));
    let mut serving = JoinSet::new();
    let peer_grpc = grpc().layer(check.clone()).add_routes(server.peers.clone());
    serving.spawn(peer_grpc.serve_with_incoming(ReceiverStream::new(peer_connections)));
    for (connections, threads) in
        [(data_connections, &server.threads.data), (shard_connections, &server.threads.shards)]
    {
        let bulk = grpc().max_frame_size(DATA_FRAME).layer(check.clone()).add_routes(server.peers.clone());
        serving.spawn_on(bulk.serve_with_incoming(ReceiverStream::new(connections)), threads);
    }
    match server.joins {
        Some(routes) => {
            let incoming = ReceiverStream::new(join_connections);
            let mut grpc = grpc().max_connection_age(JOIN_CONNECTION_AGE).max_connection_age_grace(HANDSHAKE_DEADLINE);
            serving.spawn(grpc.add_routes(routes).serve_with_incoming(incoming));
        }
        None => drop(join_connections),
    }
    let mut relaying = JoinSet::new();
    match server.relay {
        Some(relay) => {
            relaying.spawn(relay.clone().run(relay_callers));
            relaying.spawn_on(relay.run(data_relay_callers), &server.threads.data);
        }
        None => drop((relay_callers, data_relay_callers)),
    }
    let (tls, gate, threads, cut_all) = (server.tls, server.gate, server.threads, cut.clone());
    let dispatcher =
        Arc::new(Dispatcher { tls, gate, threads, cut: cut_all, peers, data, shards, joins, relays, data_relays });
    tokio::select! {
        () = shutdown => {}
        () = accept(server.listener.as_ref(), dispatcher) => {}
    }
    // The accept loop and its handshakes are gone here, and with them the senders: gRPC ends when its
    // connections do.
    cut.now();
    let ended = tokio::time::timeout(CLOSE_DEADLINE, serving.join_all()).await.unwrap_or_default();
    relaying.shutdown().await;
    ended.into_iter().try_for_each(|result| result.map_err(io::Error::other))
}

fn grpc() -> Server {
    tune_server(Server::builder())
}

fn check_gate(gate: &PeerGate, request: Request<()>) -> Result<Request<()>, Status> {
    match request.extensions().get::<PeerIdentity>() {
        Some(PeerIdentity(node)) if gate.admits(*node) => Ok(request),
        Some(PeerIdentity(node)) => Err(Status::permission_denied(format!("node {node} is not a member"))),
        None => Err(Status::unauthenticated("no node certificate")),
    }
}

type MemberConnections = mpsc::Sender<io::Result<Accepted<TlsStream<BoxStream>, PeerIdentity>>>;

/// Accepts connections, and gives each to the server of its protocol.
struct Dispatcher {
    tls: Arc<NodeTls>,
    gate: PeerGate,
    threads: PeerThreads,
    cut: Arc<Cut>,
    peers: MemberConnections,
    data: MemberConnections,
    shards: MemberConnections,
    joins: mpsc::Sender<io::Result<Accepted<TlsStream<BoxStream>, JoinSource>>>,
    relays: mpsc::Sender<(Accepted<TlsStream<BoxStream>, PeerIdentity>, Asked)>,
    data_relays: mpsc::Sender<(Accepted<TlsStream<BoxStream>, PeerIdentity>, Asked)>,
}

async fn accept(listener: &dyn Listener, dispatcher: Arc<Dispatcher>) {
    let budget = Arc::new(Semaphore::new(HANDSHAKES));
    let mut handshakes = JoinSet::new();
    // The semaphore is never closed, so the loop ends only by being dropped.
    while let Ok(turn) = budget.clone().acquire_owned().await {
        while handshakes.try_join_next().is_some() {}
        match listener.accept().await {
            Ok((stream, from)) => {
                let dispatcher = dispatcher.clone();
                handshakes.spawn(async move {
                    dispatcher.admit(stream, from).await;
                    drop(turn);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of another node");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

impl Dispatcher {
    async fn admit(&self, stream: BoxStream, from: SocketAddr) {
        let handshake = TlsAcceptor::from(self.tls.server_config()).accept(stream);
        let refused = match tokio::time::timeout(HANDSHAKE_DEADLINE, handshake).await {
            Ok(Ok(stream)) => self.sort(stream, from).await,
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err("the handshake took too long".to_owned()),
        };
        if let Err(why) = refused {
            tracing::warn!(%from, why, "refused a connection on the peer port");
        }
    }

    async fn sort(&self, mut stream: TlsStream<BoxStream>, from: SocketAddr) -> Result<(), String> {
        match stream.get_ref().1.alpn_protocol() {
            Some(ALPN_PEER) => self.serve_member(&self.peers, stream).await,
            Some(ALPN_DATA) => self.serve_member(&self.data, moved(stream, &self.threads.data)?).await,
            Some(ALPN_SHARDS) => self.serve_member(&self.shards, moved(stream, &self.threads.shards)?).await,
            Some(ALPN_RELAY) => {
                let identity = self.identify(&stream)?;
                let asked = tokio::time::timeout(HANDSHAKE_DEADLINE, Asked::read(&mut stream)).await;
                let asked = asked.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
                let (to, stream) = match asked.data {
                    true => (&self.data_relays, moved(stream, &self.threads.data)?),
                    false => (&self.relays, stream),
                };
                to.send((self.member(stream, identity), asked)).await.map_err(|_| NOT_SERVED.to_owned())
            }
            Some(ALPN_JOIN) => hand_over(&self.joins, Accepted::new(stream, self.cut.signal(), JoinSource(from))).await,
            _ => Err("the caller asked for none of our protocols".to_owned()),
        }
    }

    async fn serve_member(&self, server: &MemberConnections, stream: TlsStream<BoxStream>) -> Result<(), String> {
        let identity = self.identify(&stream)?;
        hand_over(server, self.member(stream, identity)).await
    }

    fn identify(&self, stream: &TlsStream<BoxStream>) -> Result<PeerIdentity, String> {
        let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let leaf = certificates.first().ok_or("the caller has no certificate")?;
        let name = node_of(leaf).map_err(|e| e.to_string())?.ok_or("the caller's certificate names no node")?;
        if name.cluster != self.tls.name().cluster {
            return Err(format!("the caller belongs to cluster {}", name.cluster));
        }
        if !self.gate.admits(name.node) {
            return Err(format!("node {} is not a member", name.node));
        }
        Ok(PeerIdentity(name.node))
    }

    /// A member's connection, which ends with this port or with the membership.
    fn member(&self, stream: TlsStream<BoxStream>, peer: PeerIdentity) -> Accepted<TlsStream<BoxStream>, PeerIdentity> {
        let (cut, removed) = (self.cut.signal(), self.gate.removed(peer.0));
        let end = async move {
            tokio::select! {
                () = cut => {}
                () = removed => tracing::info!(node = %peer.0, "closing a connection of a removed node"),
            }
        };
        Accepted::new(stream, Box::pin(end), peer)
    }
}

/// The connection, with its socket at the threads that will serve it (R18).
fn moved(mut stream: TlsStream<BoxStream>, threads: &Handle) -> Result<TlsStream<BoxStream>, String> {
    tokio_net::move_to(threads, stream.get_mut().0).map_err(|e| e.to_string())?;
    Ok(stream)
}

const NOT_SERVED: &str = "this node does not serve that protocol";

async fn hand_over<C>(to: &mpsc::Sender<io::Result<C>>, connection: C) -> Result<(), String> {
    to.send(Ok(connection)).await.map_err(|_| NOT_SERVED.to_owned())
}
