//! How a connection to a peer is made: TCP, directly or through a third node, and mutual TLS over it.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::conditions::ENDED;
use rookery_base::ids::NodeId;
use rookery_base::names::named;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::book::Book;
use super::counted::{Counted, Traffic};
use super::relay::{self, Asked};
use super::tuning::SILENCE;
use super::ways::Ways;
use super::{BoxStream, Purpose, SharedDistances, SharedNet};
use crate::pki::NodeTls;

/// Encrypted bytes that may wait for the socket of a connection for bulk data: a batch in few writes.
const DATA_BUFFER: usize = 512 << 10;
/// What a peer needs at most to take a connection, but for [`TRIPS`] times the round trip: then the link is in doubt.
const PATIENCE: Duration = Duration::from_millis(500);
/// Three tries, of which the last one has two round trips left.
const TRIPS: u32 = 6;

/// What became of links between nodes, as counts since the start.
#[derive(Debug, Default)]
pub struct LinkStats {
    /// Times that connections to a peer began to go through a third node.
    pub broken: AtomicU64,
    /// Times that they went directly again.
    pub healed: AtomicU64,
    /// Connections of other nodes that this node relays now.
    pub relaying: AtomicU64,
    /// Bytes of such connections.
    pub relayed_bytes: AtomicU64,
    /// Connections that were not relayed as there were too many.
    pub relay_full: AtomicU64,
    /// For each member.
    pub traffic: Mutex<BTreeMap<NodeId, Arc<Traffic>>>,
}

/// Makes connections to peers.
pub(super) struct Dialer {
    pub(super) net: SharedNet,
    pub(super) tls: Arc<NodeTls>,
    pub(super) clock: SharedClock,
    pub(super) stats: LinkStats,
    /// Told when a link is in doubt or a connection was made.
    pub(super) news: Notify,
    pub(super) book: Mutex<Book>,
    ways: Mutex<Ways>,
    /// Raised when a way changes.
    turns: watch::Sender<u64>,
    pub(super) distances: SharedDistances,
    ears: Mutex<Vec<Ear>>,
    /// For the peers whose last connection failed: the address that was tried, and why.
    failures: Mutex<BTreeMap<NodeId, (String, String)>>,
}

/// What is heard on one connection.
struct Ear {
    peer: NodeId,
    /// Grows with each piece that comes; gone with the connection.
    heard: Weak<AtomicU64>,
    known: u64,
    since: Moment,
}

impl Dialer {
    pub(super) fn new(net: SharedNet, tls: Arc<NodeTls>, clock: SharedClock) -> Arc<Self> {
        Arc::new(Self {
            net,
            tls,
            clock,
            stats: LinkStats::default(),
            news: Notify::new(),
            book: Mutex::default(),
            ways: Mutex::default(),
            turns: watch::Sender::new(0),
            distances: SharedDistances::default(),
            ears: Mutex::default(),
            failures: Mutex::default(),
        })
    }

    pub(super) fn retain(&self, there: &impl Fn(NodeId) -> bool) {
        self.book.lock().retain(there);
        self.distances.lock().retain(there);
        self.ways.lock().retain(there);
        self.stats.traffic.lock().retain(|peer, _| there(*peer));
        self.failures.lock().retain(|peer, _| there(*peer));
    }

    pub(super) fn address(&self, peer: NodeId) -> Option<String> {
        self.book.lock().get(peer).map(str::to_owned)
    }

    /// Does something with the ways to all peers; dials under way take the new ones.
    pub(super) fn ways<T>(&self, with: impl FnOnce(&mut Ways) -> T) -> T {
        with(&mut self.ways.lock())
    }

    pub(super) fn turned(&self) {
        self.turns.send_modify(|turn| *turn += 1);
    }

    /// An answer of `peer` is late.
    pub(super) fn suspect(&self, peer: NodeId) {
        if self.ways.lock().suspect(peer, self.clock.now()) {
            self.news.notify_one();
        }
    }

    /// How long a peer may take to accept a connection.
    pub(super) fn patience(&self, peer: NodeId) -> Duration {
        let distance = self.distances.lock().of(peer).unwrap_or_default();
        PATIENCE.max(distance.round_trip * TRIPS)
    }

    /// Suspects the peers whose connections are silent. `false` if there are no connections.
    pub(super) fn listen(&self) -> bool {
        let now = self.clock.now();
        let mut silent = Vec::new();
        let mut ears = self.ears.lock();
        ears.retain_mut(|ear| {
            let Some(heard) = ear.heard.upgrade() else { return false };
            let heard = heard.load(Ordering::Relaxed);
            if heard != ear.known {
                (ear.known, ear.since) = (heard, now);
            } else if now.since(ear.since) > SILENCE + self.patience(ear.peer) {
                silent.push(ear.peer);
            }
            true
        });
        let any = !ears.is_empty();
        drop(ears);
        silent.into_iter().for_each(|peer| self.suspect(peer));
        any
    }

    /// Listens to a connection from now on.
    pub(super) fn attend(&self, peer: NodeId, heard: &Arc<AtomicU64>) {
        let ear = Ear { peer, heard: Arc::downgrade(heard), known: 0, since: self.clock.now() };
        self.ears.lock().push(ear);
        self.news.notify_one();
    }

    /// A connection for `purpose`, whichever way reaches the peer.
    pub(super) async fn dial(&self, peer: NodeId, purpose: Purpose) -> io::Result<TlsStream<BoxStream>> {
        let dialled = self.handshake(peer, purpose).await;
        match &dialled {
            Ok(_) => {
                self.ways(|ways| ways.reached(peer));
                self.failures.lock().remove(&peer);
                tracing::info!(target: ENDED, %peer, "node {} is reachable again", named(peer));
            }
            Err(error) => {
                self.failures.lock().extend(self.address(peer).map(|at| (peer, (at, plain(error)))));
                self.log(peer, error);
                self.suspect(peer);
            }
        }
        dialled
    }

    async fn handshake(&self, peer: NodeId, purpose: Purpose) -> io::Result<TlsStream<BoxStream>> {
        let config = match purpose {
            Purpose::Raft | Purpose::Control | Purpose::HomeControl => self.tls.client_config(),
            Purpose::Data | Purpose::HomeData | Purpose::Copies | Purpose::Clients => self.tls.data_client_config(),
            Purpose::Shards => self.tls.shards_client_config(),
        };
        let name = self.tls.server_name(peer).map_err(io::Error::other)?;
        let bytes = self.open(peer, purpose).await?;
        let mut stream = TlsConnector::from(config).connect(name, bytes).await?;
        if purpose.is_bulk() {
            stream.get_mut().1.set_buffer_limit(Some(DATA_BUFFER));
        }
        // TLS itself refuses a protocol that was not offered.
        if stream.get_ref().1.alpn_protocol().is_none() {
            return Err(io::Error::other("the peer speaks another version of the protocol"));
        }
        Ok(stream)
    }

    /// Bytes to and from `peer`. If the way to it changes meanwhile, this takes the new one.
    async fn open(&self, peer: NodeId, purpose: Purpose) -> io::Result<BoxStream> {
        let mut turns = self.turns.subscribe();
        loop {
            let path = self.ways(|ways| ways.path(peer));
            let mut opened = pin!(self.along(path.as_deref(), purpose));
            let mut late = pin!(sleep(self.patience(peer)));
            let mut told = false;
            loop {
                tokio::select! {
                    biased;
                    opened = &mut opened => return opened,
                    Ok(()) = turns.changed() => if self.ways(|ways| ways.path(peer)) != path { break },
                    () = &mut late, if !told => {
                        told = true;
                        self.suspect(peer);
                    }
                }
            }
        }
    }

    /// A TCP connection to `peer` itself.
    pub(super) async fn connect(&self, peer: NodeId) -> io::Result<BoxStream> {
        let address = self.address(peer).ok_or_else(|| io::Error::other("its address is not known"))?;
        let begun = self.clock.now();
        let stream = self.net.connect(&address).await?;
        self.distances.lock().connected(peer, self.clock.now().since(begun));
        Ok(Box::pin(Counted(stream, self.stats.traffic.lock().entry(peer).or_default().clone())))
    }

    /// A connection to `peer` by way of `relay`.
    pub(super) async fn through(&self, relay: NodeId, peer: NodeId, purpose: Purpose) -> io::Result<BoxStream> {
        let path = self.ways(|ways| ways.path_through(relay, peer));
        self.along(path.as_deref(), purpose).await
    }

    /// A connection to the last node of `path`. Each relay is asked over the connection that those before it carry.
    async fn along(&self, path: Option<&[NodeId]>, purpose: Purpose) -> io::Result<BoxStream> {
        let Some(path @ [first, later @ ..]) = path else { return Err(io::ErrorKind::HostUnreachable.into()) };
        let mut bytes = self.connect(*first).await?;
        for (relay, next) in path.iter().zip(later) {
            let name = self.tls.server_name(*relay).map_err(io::Error::other)?;
            let mut stream = TlsConnector::from(self.tls.relay_client_config()).connect(name, bytes).await?;
            relay::ask(&mut stream, Asked::new(*next, purpose)).await?;
            bytes = Box::pin(stream);
        }
        Ok(bytes)
    }

    /// See [`Ways::relays`]. Of those with equally long paths, the nearest comes first.
    pub(super) fn relays(&self, peer: NodeId) -> Vec<NodeId> {
        let mut known: Vec<NodeId> = self.book.lock().all().map(|(peer, _)| peer).collect();
        known.sort_by_cached_key(|node| self.distances.lock().of(*node).map_or(Duration::MAX, |it| it.round_trip));
        self.ways(|ways| ways.relays(peer, known))
    }

    /// Why no connection reaches `peer` at its current address, neither directly nor through another node.
    pub(super) fn failure(&self, peer: NodeId) -> Option<String> {
        let address = self.address(peer)?;
        let failed = self.failures.lock().get(&peer).filter(|(at, _)| *at == address).map(|(_, why)| why.clone());
        // Callers give a dial up before the system does.
        failed.or_else(|| self.ways(|ways| ways.is_lost(peer)).then(|| plain(&io::ErrorKind::TimedOut.into())))
    }

    /// The far side's refusal arrives here as an alert, after what TLS 1.3 took for a good handshake.
    pub(super) fn log(&self, peer: NodeId, error: &io::Error) {
        let at = self.address(peer).map(|at| format!(" at {at}")).unwrap_or_default();
        tracing::warn!(%peer, "node {} is not reachable{at}: {}", named(peer), plain(error));
    }
}

/// The words of an operator for why a connection failed.
pub fn plain(error: &io::Error) -> String {
    if let Some(rustls::Error::InvalidCertificate(_)) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
        return "another node or program responds there".to_owned();
    }
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset => "connection reset".to_owned(),
        io::ErrorKind::TimedOut => "no response".to_owned(),
        io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => "no route to it".to_owned(),
        // rustls adds a link to its documentation.
        io::ErrorKind::UnexpectedEof => "it closed the connection".to_owned(),
        _ => error.to_string(),
    }
}
