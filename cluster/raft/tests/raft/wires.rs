//! A relay between each pair of nodes, which can fall silent as a network does: nothing is closed, nothing
//! comes through.

#![expect(clippy::disallowed_methods, reason = "tasks of a test end with its runtime")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_base::ids::NodeId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::harness::Addresses;

/// All relays of a cluster.
pub struct Wires {
    runtime: Runtime,
    nodes: Addresses,
    relays: Mutex<BTreeMap<(NodeId, NodeId), SocketAddr>>,
    /// The links that are cut; without a second node, all links of the first.
    cuts: watch::Sender<Vec<Cut>>,
    /// How long bytes are on their way.
    distance: Arc<Mutex<Duration>>,
    callers: Callers,
}

/// The node behind each address from which a relay has connected.
type Callers = Arc<Mutex<BTreeMap<SocketAddr, NodeId>>>;

type Cut = (NodeId, Option<NodeId>);

impl Wires {
    pub fn new(nodes: Addresses) -> Arc<Wires> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        Arc::new(Wires {
            runtime,
            nodes,
            relays: Mutex::default(),
            cuts: watch::Sender::new(Vec::new()),
            distance: Arc::default(),
            callers: Arc::default(),
        })
    }

    /// From now on nothing passes between these nodes and any other.
    pub fn isolate(&self, nodes: &[NodeId]) {
        self.cuts.send_replace(nodes.iter().map(|node| (*node, None)).collect());
    }

    /// From now on nothing passes between the nodes of each pair.
    pub fn cut(&self, links: &[(NodeId, NodeId)]) {
        self.cuts.send_replace(links.iter().map(|(one, other)| (*one, Some(*other))).collect());
    }

    /// From now on bytes need this long, one way.
    pub fn set_distance(&self, distance: Duration) {
        *self.distance.lock() = distance;
    }

    /// The node that a connection comes from.
    pub fn caller(&self, address: SocketAddr) -> NodeId {
        self.callers.lock()[&address]
    }

    /// Where `from` dials to reach `to`.
    pub fn way(&self, from: NodeId, to: NodeId) -> Option<SocketAddr> {
        self.nodes.lock().get(&to)?;
        let start = || {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            let address = listener.local_addr().unwrap();
            let way = Way { from, to, cuts: self.cuts.subscribe(), distance: self.distance.clone() };
            self.runtime.spawn(relay(way, listener, self.nodes.clone(), self.callers.clone()));
            address
        };
        Some(*self.relays.lock().entry((from, to)).or_insert_with(start))
    }
}

/// One direction's dials.
#[derive(Clone)]
struct Way {
    from: NodeId,
    to: NodeId,
    cuts: watch::Receiver<Vec<Cut>>,
    distance: Arc<Mutex<Duration>>,
}

impl Way {
    /// Waits until the link is not cut.
    async fn open(&mut self) -> bool {
        let (from, to) = (self.from, self.to);
        let cuts = |(one, other): &Cut| match other {
            None => *one == from || *one == to,
            Some(other) => (*one, *other) == (from, to) || (*other, *one) == (from, to),
        };
        self.cuts.wait_for(|all| !all.iter().any(cuts)).await.is_ok()
    }
}

async fn relay(way: Way, listener: std::net::TcpListener, nodes: Addresses, callers: Callers) {
    let listener = TcpListener::from_std(listener).unwrap();
    while let Ok((near, _)) = listener.accept().await {
        let (nodes, callers, mut way) = (nodes.clone(), callers.clone(), way.clone());
        tokio::spawn(async move {
            if !way.open().await {
                return;
            }
            let Some(address) = nodes.lock().get(&way.to).copied() else { return };
            let Ok(far) = TcpStream::connect(address).await else { return };
            callers.lock().insert(far.local_addr().unwrap(), way.from);
            near.set_nodelay(true).unwrap();
            far.set_nodelay(true).unwrap();
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            tokio::select! {
                () = pump(near_in, far_out, way.clone()) => {}
                () = pump(far_in, near_out, way) => {}
            }
        });
    }
}

async fn pump(mut input: OwnedReadHalf, mut output: OwnedWriteHalf, mut way: Way) {
    let (queue, mut arrives) = mpsc::channel::<(Instant, Vec<u8>)>(1024);
    let distance = way.distance.clone();
    let read = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(n @ 1..) = input.read(&mut buffer).await {
            let at = Instant::now() + *distance.lock();
            if queue.send((at, buffer[..n].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((at, bytes)) = arrives.recv().await {
            tokio::time::sleep_until(at).await;
            if !way.open().await || output.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    // Once the reader has ended, the writer sends what is on its way, and ends.
    tokio::join!(read, write);
}
