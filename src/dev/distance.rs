//! The network of a node in a `rookery dev` cluster with regions. It needs no root, because the node itself delays its
//! datagrams, and both directions of the connections that it makes.
//!
//! A cut is silent, as a real one is: datagrams are lost, and connections stall until it is healed.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_base::clock::{Clock as _, SystemClock};
use rookery_base::consensus::BoxFuture;
use rookery_net::{BoxStream, Datagrams, Listener, Net, SharedNet, TokioNet};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::regions::{Link, Regions};
use super::{DevError, Layout};

/// The most bytes of one read.
const PIECE: usize = 32 << 10;
/// Reads that may be under way in one direction of a connection.
const PIECES: usize = 512;
/// How often a stalled connection looks whether the cut is healed.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The network for a node in `region` of the cluster in `folder`.
///
/// # Errors
/// The folder's regions cannot be read.
pub fn distant_net(folder: &Path, region: &str) -> Result<SharedNet, DevError> {
    let layout = Layout::open(folder)?;
    let (regions, region) = (Regions::read(&layout)?, region.to_owned());
    Ok(Arc::new(DistantNet(Arc::new(Peers {
        layout,
        regions,
        region,
        links: Mutex::default(),
        tasks: Mutex::default(),
    }))))
}

struct DistantNet(Arc<Peers>);

struct Peers {
    layout: Layout,
    regions: Regions,
    region: String,
    /// By the address of each node; `None` for a near one.
    links: Mutex<BTreeMap<SocketAddr, Option<Link>>>,
    tasks: Mutex<JoinSet<()>>,
}

impl Peers {
    fn link(&self, to: SocketAddr) -> Option<Link> {
        let mut links = self.links.lock();
        // The node may have been added since.
        if !links.contains_key(&to) {
            let all = (1..=self.layout.nodes()).filter_map(|id| self.layout.config(id).ok());
            links.extend(all.map(|it| (it.cluster.listen, self.regions.link(&self.region, &it.node.region))));
        }
        links.get(&to)?.clone()
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(task);
    }
}

impl Net for DistantNet {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Listener>>> {
        TokioNet.listen(at)
    }

    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        let Some(link) = to.parse().ok().and_then(|to| self.0.link(to)) else { return TokioNet.connect(to) };
        Box::pin(async move {
            sleep(2 * link.delay).await;
            healed(&link).await;
            let (own, relayed) = tokio::io::duplex(PIECE);
            let ((from_own, to_own), (from_peer, to_peer)) =
                (tokio::io::split(relayed), tokio::io::split(TokioNet.connect(to).await?));
            self.0.spawn(carry(from_own, to_peer, link.clone()));
            self.0.spawn(carry(from_peer, to_own, link));
            Ok(Box::pin(own) as BoxStream)
        })
    }

    fn datagrams(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        Box::pin(async move {
            let socket = TokioNet.datagrams(at).await?;
            Ok(Arc::new(DistantDatagrams { socket, peers: self.0.clone() }) as Arc<dyn Datagrams>)
        })
    }
}

async fn healed(link: &Link) {
    while link.is_cut() {
        sleep(LOOK_EVERY).await;
    }
}

/// Carries one direction of a connection until either side closes it.
async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, link: Link) {
    let (sent, mut under_way) = mpsc::channel(PIECES);
    let read = async {
        let mut buffer = vec![0; PIECE];
        loop {
            let length = from.read(&mut buffer).await.unwrap_or(0);
            let piece = (SystemClock.now() + link.delay, Bytes::copy_from_slice(&buffer[..length]));
            if sent.send(piece).await.is_err() || length == 0 {
                return Ok(());
            }
        }
    };
    let write = async {
        while let Some((due, bytes)) = under_way.recv().await {
            if let Some(rest) = Some(due.since(SystemClock.now())).filter(|rest| !rest.is_zero()) {
                sleep(rest).await;
            }
            healed(&link).await;
            if bytes.is_empty() {
                break;
            }
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    let _closed_either_way = tokio::try_join!(read, write);
}

struct DistantDatagrams {
    socket: Arc<dyn Datagrams>,
    peers: Arc<Peers>,
}

impl Datagrams for DistantDatagrams {
    fn send<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        let Some(link) = self.peers.link(to) else { return self.socket.send(datagram, to) };
        // A datagram that is under way must not keep the port from the node's next incarnation.
        let (socket, datagram) = (Arc::downgrade(&self.socket), datagram.to_vec());
        self.peers.spawn(async move {
            sleep(link.delay).await;
            if let Some(socket) = socket.upgrade().filter(|_| !link.is_cut()) {
                let _may_be_lost = socket.send(&datagram, to).await;
            }
        });
        Box::pin(async { Ok(()) })
    }

    fn receive<'a>(&'a self, into: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        self.socket.receive(into)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}
