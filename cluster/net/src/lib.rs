//! The network, as an argument: how a node listens and dials ([`Net`]), and its connections to its peers
//! ([`PeerChannels`]).
//!
//! [`pki`] has the certificates and cipher suites. [`membership`] is the pure state of SWIM, and [`swim`] its UDP driver.

mod accepted;
mod book;
mod cells;
mod counted;
mod cut;
pub mod dial;
mod links;
pub mod membership;
mod peers;
pub mod pki;
mod relay;
mod server;
pub mod swim;
mod tokio_net;
mod tuning;
mod ways;

use std::any::Any;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

pub use accepted::Accepted;
pub use cells::{CellRoutes, HomeChannels};
pub use counted::Traffic;
pub use cut::{Cut, CutSignal, Cuttable};
pub use dial::{LinkStats, plain};
use parking_lot::Mutex;
pub use peers::TlsPeerChannels;
pub use relay::Relay;
use rookery_base::consensus::BoxFuture;
use rookery_base::distance::{Distance, Distances};
use rookery_base::ids::NodeId;
pub use server::{Gate, JoinSource, PeerGate, PeerServer, serve_peers};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
pub use tokio_net::TokioNet;
use tonic::transport::Channel;
pub use tuning::{tune_endpoint, tune_server};

/// A byte stream between two addresses.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + Any {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin + Any> Stream for T {}

/// A byte stream of any kind.
pub type BoxStream = Pin<Box<dyn Stream>>;

/// A listening socket.
pub trait Listener: Send + Sync + 'static {
    /// The next connection and who made it.
    fn accept(&self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>>;
    /// Where it listens (the real port, where 0 was asked for).
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A datagram socket.
pub trait Datagrams: Send + Sync + 'static {
    /// Sends one datagram; may be lost.
    fn send<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>>;
    /// Receives one datagram into `into`.
    fn receive<'a>(&'a self, into: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
    /// Where it is bound.
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// Where sockets between nodes come from. (Client listeners are the broker's own.)
pub trait Net: Send + Sync + 'static {
    /// Listens on `at`.
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Listener>>>;
    /// Connects to `host:port`.
    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<BoxStream>>;
    /// Binds a datagram socket.
    fn datagrams(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>>;
}

/// A network, shared.
pub type SharedNet = Arc<dyn Net>;

/// What a connection to a peer is for. Separate connections keep the traffic of one purpose from delaying the others
/// (R10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Purpose {
    /// Heartbeats and votes of all Raft groups, and the entries of the metadata group.
    Raft,
    /// Leases, claims, interest, proposals to the metadata group, and queries for status and usage.
    Control,
    /// Publishes.
    Data,
    /// The entries of shards, and proposals to them.
    Shards,
    /// Queued messages for a replica that lacks them, and queries whose replies may be large.
    Copies,
    /// As [`Purpose::Control`], between the nodes of a home.
    HomeControl,
    /// As [`Purpose::Data`], between the nodes of a home.
    HomeData,
    /// The connections of clients, on their way to the home of their broker.
    Clients,
}

impl Purpose {
    /// Whether its connections may carry megabytes a second.
    fn is_bulk(self) -> bool {
        !matches!(self, Self::Raft | Self::Control | Self::HomeControl)
    }
}

/// Where the connections run that can keep a thread busy. All others run on the control plane (R18).
#[derive(Clone)]
pub struct PeerThreads {
    /// For publishes, copies and clients.
    pub data: Handle,
    /// For [`Purpose::Shards`].
    pub shards: Handle,
}

impl PeerThreads {
    /// Everything runs on the caller's runtime.
    pub fn of_caller() -> Self {
        Self { data: Handle::current(), shards: Handle::current() }
    }
}

/// Who made a connection, as its certificate proves. The peer server puts it into every request's extensions; a service
/// refuses requests without this identity, and requests in the name of a different node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity(pub NodeId);

/// gRPC channels to peers: connected lazily, mutual TLS, one per (peer, purpose), reconnecting by themselves.
pub trait PeerChannels: Send + Sync + 'static {
    /// The channel to `peer` for `purpose`; `None` while the peer's address is not known.
    fn channel(&self, peer: NodeId, purpose: Purpose) -> Option<Channel>;
    /// Forgets the connection, so that the next call dials again (after an error that says the far side is a
    /// zombie).
    fn reset(&self, peer: NodeId, purpose: Purpose);
    /// How far `peer` is, once that is known: time-outs may depend on it.
    fn distance(&self, _peer: NodeId) -> Option<Distance> {
        None
    }
    /// An answer of `peer` that takes longer is late.
    fn patience(&self, _peer: NodeId) -> Duration {
        Duration::from_secs(1)
    }
    /// An answer of `peer` is late: checks the link to this peer, and uses a third node if the link is broken.
    fn suspect(&self, _peer: NodeId) {}
    /// Whether a new connection to `peer` is refused or closed, as it is when the peer's process has ended. That proves
    /// nothing, because a firewall can do the same.
    fn refuses(&self, _peer: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

/// The distances to peers, shared by the failure detector, which measures them, and by their users. The lock is held
/// for a look-up.
pub type SharedDistances = Arc<Mutex<Distances>>;

/// Peer channels, shared.
pub type SharedPeers = Arc<dyn PeerChannels>;

/// The answer of `peer`. If it is late, the link is checked meanwhile.
pub async fn answer_of<T>(peers: &SharedPeers, peer: NodeId, answer: impl Future<Output = T>) -> T {
    let mut answer = pin!(answer);
    match tokio::time::timeout(peers.patience(peer), &mut answer).await {
        Ok(answer) => answer,
        Err(_) => {
            peers.suspect(peer);
            answer.await
        }
    }
}

#[cfg(test)]
mod tests;
