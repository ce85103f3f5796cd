//! Connections to peers: gRPC over mutual TLS, one for each peer and purpose.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::consensus::BoxFuture;
use rookery_base::distance::Distance;
use rookery_base::ids::NodeId;
use tokio::runtime::Handle;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint, Uri};

use super::cut::{Cut, Cuttable};
use super::dial::{Dialer, LinkStats};
use super::{BoxStream, PeerChannels, PeerThreads, Purpose, SharedDistances, SharedNet, links, tune_endpoint};
use crate::pki::NodeTls;

/// A peer that does not answer the TCP and TLS handshakes in this time is not there.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// After connections through a third node were replaced by direct ones, calls that failed on the old ones still ask for
/// a reset. For this long, such requests are ignored: they would end the new connections.
const ENDED_LATELY: Duration = Duration::from_secs(1);

/// Channels to peers over a [`super::Net`], with an address book.
pub struct TlsPeerChannels {
    dialer: Arc<Dialer>,
    runtime: Handle,
    threads: PeerThreads,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    channels: BTreeMap<(NodeId, Purpose), Open>,
    /// Channels that nobody gets any more, whose calls have yet to end.
    left: Vec<((NodeId, Purpose), Open)>,
    ended: BTreeMap<(NodeId, Purpose), Moment>,
}

struct Open {
    channel: Channel,
    /// Ends the connection that the channel has now.
    connection: Connection,
}

type Connection = Arc<Mutex<Option<Cut>>>;

impl TlsPeerChannels {
    /// No peer is known at first. Must be called on the control plane's runtime.
    pub fn new(net: SharedNet, tls: Arc<NodeTls>, clock: SharedClock, threads: PeerThreads) -> Arc<Self> {
        let dialer = Dialer::new(net, tls, clock);
        let runtime = Handle::current();
        let channels = Arc::new(Self { dialer: dialer.clone(), runtime, threads, peers: Mutex::default() });
        // Ends with the channels.
        channels.runtime.spawn(links::watch(Arc::downgrade(&channels), dialer));
        channels
    }

    /// `peer` is at `host:port`, as was written down at some time: an address that was confirmed counts more. Connections to
    /// another address of it are ended.
    pub fn set_address(&self, peer: NodeId, address: impl Into<String>) {
        if self.dialer.book.lock().remember(peer, address.into()) {
            self.peers.lock().close(|of| of != peer);
        }
    }

    /// `peer` was at `host:port` this long ago, as it says itself, or as the metadata said then. Ignored if newer is known.
    pub fn confirm_address(&self, peer: NodeId, address: impl Into<String>, age: Duration) {
        if self.dialer.book.lock().confirm(self.dialer.clock.now(), peer, address.into(), age) {
            self.peers.lock().close(|of| of != peer);
        }
    }

    /// The confirmed addresses of peers, and how long ago each was right.
    pub fn confirmed_addresses(&self) -> Vec<(NodeId, String, Duration)> {
        self.dialer.book.lock().confirmed(self.dialer.clock.now())
    }

    /// Where peers are or were.
    pub fn addresses(&self) -> Vec<String> {
        self.dialer.book.lock().all().map(|(_, address)| address.to_owned()).collect()
    }

    /// Forgets the addresses of those that are not `there` and ends the connections to them: they are gone for good.
    pub fn retain(&self, there: impl Fn(NodeId) -> bool) {
        self.dialer.retain(&there);
        self.peers.lock().close(there);
    }

    /// How far the peers are: for whoever measures it.
    pub fn distances(&self) -> SharedDistances {
        self.dialer.distances.clone()
    }

    /// Where `peer` is, as far as is known.
    pub fn address(&self, peer: NodeId) -> Option<String> {
        self.dialer.address(peer)
    }

    /// The peers whose direct link is broken, each with the node that connections to it go through.
    pub fn relayed(&self) -> Vec<(NodeId, NodeId)> {
        self.dialer.ways(|ways| ways.relayed().collect())
    }

    /// Why this node reaches `peer` neither directly nor through another node, in the words of an operator.
    pub fn failure(&self, peer: NodeId) -> Option<String> {
        self.dialer.failure(peer)
    }

    /// Counts since the start.
    pub fn link_stats(&self) -> &LinkStats {
        &self.dialer.stats
    }

    /// Bytes to and from `peer` itself, for another node that does not reach it.
    pub(super) async fn connect(&self, peer: NodeId) -> io::Result<BoxStream> {
        self.dialer.connect(peer).await
    }

    /// Ends the connections to `peer`. Its channels make new ones.
    pub(super) fn disconnect(&self, peer: NodeId) {
        let peers = self.peers.lock();
        let of_peer = peers.channels.iter().filter(|((of, _), _)| *of == peer);
        of_peer.for_each(|(_, open)| drop(open.connection.lock().take()));
    }

    /// Whoever asks for a channel to `peer` gets a new one from now on. The calls on the old ones go on until
    /// [`Self::leave`].
    pub(super) fn renew(&self, peer: NodeId) {
        let mut peers = self.peers.lock();
        let all = std::mem::take(&mut peers.channels).into_iter();
        let (old, others): (BTreeMap<_, _>, _) = all.partition(|((of, _), _)| *of == peer);
        peers.channels = others;
        peers.left.extend(old);
    }

    /// Ends the connections of the channels to `peer` that were renewed.
    pub(super) fn leave(&self, peer: NodeId) {
        let now = self.dialer.clock.now();
        let mut peers = self.peers.lock();
        let ended: Vec<_> = peers.left.extract_if(.., |((of, _), _)| *of == peer).collect();
        peers.ended.extend(ended.iter().map(|(of, _)| (*of, now + ENDED_LATELY)));
    }
}

#[cfg(test)]
impl TlsPeerChannels {
    /// Asks `relay` for a connection to `peer`.
    pub(super) async fn through(&self, relay: NodeId, peer: NodeId) -> Result<(), String> {
        self.dialer.through(relay, peer, Purpose::Control).await.map(drop).map_err(|e| e.to_string())
    }
}

impl Drop for TlsPeerChannels {
    fn drop(&mut self) {
        // The watch ends with them.
        self.dialer.news.notify_one();
    }
}

impl PeerChannels for TlsPeerChannels {
    fn channel(&self, peer: NodeId, purpose: Purpose) -> Option<Channel> {
        let mut peers = self.peers.lock();
        if let Some(open) = peers.channels.get(&(peer, purpose)) {
            return Some(open.channel.clone());
        }
        self.dialer.address(peer)?;
        let _runtime = match purpose {
            Purpose::Raft | Purpose::Control | Purpose::HomeControl => self.runtime.enter(),
            Purpose::Data | Purpose::HomeData | Purpose::Copies | Purpose::Clients => self.threads.data.enter(),
            Purpose::Shards => self.threads.shards.enter(),
        };
        let connection = Connection::default();
        let channel = lazy_channel(self.dialer.clone(), peer, purpose, Arc::downgrade(&connection))?;
        peers.channels.insert((peer, purpose), Open { channel: channel.clone(), connection });
        Some(channel)
    }

    fn reset(&self, peer: NodeId, purpose: Purpose) {
        let mut peers = self.peers.lock();
        let now = self.dialer.clock.now();
        peers.ended.retain(|_, until| now < *until);
        if !peers.ended.contains_key(&(peer, purpose)) {
            peers.channels.remove(&(peer, purpose));
        }
    }

    fn patience(&self, peer: NodeId) -> Duration {
        self.dialer.patience(peer)
    }

    fn suspect(&self, peer: NodeId) {
        self.dialer.suspect(peer);
    }

    fn refuses(&self, peer: NodeId) -> BoxFuture<'_, bool> {
        use io::ErrorKind::{BrokenPipe, ConnectionRefused, ConnectionReset, UnexpectedEof};
        Box::pin(async move {
            // With the TLS handshake, because a process that is ending may close its port after its connections.
            let dialled = tokio::time::timeout(CONNECT_TIMEOUT, self.dialer.dial(peer, Purpose::Raft)).await;
            let Ok(Err(error)) = dialled else { return false };
            matches!(error.kind(), ConnectionRefused | ConnectionReset | BrokenPipe | UnexpectedEof)
        })
    }

    fn distance(&self, peer: NodeId) -> Option<Distance> {
        self.dialer.distances.lock().of(peer)
    }
}

impl Peers {
    /// Ends the connections to all but those that `stay`.
    fn close(&mut self, stay: impl Fn(NodeId) -> bool) {
        self.channels.retain(|(of, _), _| stay(*of));
        self.left.retain(|((of, _), _)| stay(*of));
    }
}

fn lazy_channel(
    dialer: Arc<Dialer>,
    peer: NodeId,
    purpose: Purpose,
    connection: Weak<Mutex<Option<Cut>>>,
) -> Option<Channel> {
    // The name is for the `:authority` header only: the connector below decides where to dial.
    let cell = super::cells::host_prefix(purpose);
    let endpoint = Endpoint::from_shared(format!("http://{cell}{}", dialer.tls.server_name(peer).ok()?.to_str()))
        .ok()?
        .connect_timeout(CONNECT_TIMEOUT);
    let endpoint = tune_endpoint(endpoint);
    let connector = tower::service_fn(move |_: Uri| {
        let (dialer, connection) = (dialer.clone(), connection.clone());
        async move { dial(dialer, peer, purpose, connection).await.map(TokioIo::new) }
    });
    Some(endpoint.connect_with_connector_lazy(connector))
}

type Dialled = Cuttable<TlsStream<BoxStream>>;

async fn dial(
    dialer: Arc<Dialer>,
    peer: NodeId,
    purpose: Purpose,
    connection: Weak<Mutex<Option<Cut>>>,
) -> io::Result<Dialled> {
    let stream = dialer.dial(peer, purpose).await?;
    let connection = connection.upgrade().ok_or_else(|| io::Error::other("the channel was reset"))?;
    let cut = Cut::new();
    let signal = cut.signal();
    *connection.lock() = Some(cut);
    let log = {
        let dialer = dialer.clone();
        move |error: &io::Error| dialer.log(peer, error)
    };
    let stream = Cuttable::new(stream, signal).on_error(log);
    dialer.attend(peer, stream.heard());
    Ok(stream)
}
