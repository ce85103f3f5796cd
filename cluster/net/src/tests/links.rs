//! Two nodes whose direct link is broken.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::atomic::Ordering;

use rookery_base::consensus::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

use super::*;

/// The machine's sockets, and which addresses this node does not reach: bytes to and from them are lost, as are SYNs.
#[derive(Clone)]
struct Broken(watch::Sender<BTreeSet<String>>);

impl Broken {
    fn new() -> Self {
        Self(watch::Sender::default())
    }

    fn set(&self, lost: impl IntoIterator<Item = SocketAddr>) {
        self.0.send_replace(lost.into_iter().map(|at| at.to_string()).collect());
    }
}

impl Net for Broken {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Listener>>> {
        TokioNet.listen(at)
    }

    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            let mut lost = self.0.subscribe();
            let _ = lost.wait_for(|lost| !lost.contains(to)).await;
            let io = TokioNet.connect(to).await?;
            Ok(Box::pin(Link { io, to: to.to_owned(), lost: self.0.subscribe(), woken: None }) as BoxStream)
        })
    }

    fn datagrams(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        TokioNet.datagrams(at)
    }
}

struct Link {
    io: BoxStream,
    to: String,
    lost: watch::Receiver<BTreeSet<String>>,
    woken: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Link {
    /// Pending while the link is broken.
    fn poll_whole(&mut self, cx: &mut Context<'_>) -> std::task::Poll<()> {
        let (mut lost, to) = (self.lost.clone(), self.to.clone());
        if !lost.borrow().contains(&to) {
            return Poll::Ready(());
        }
        let woken = self.woken.insert(Box::pin(async move { drop(lost.wait_for(|lost| !lost.contains(&to)).await) }));
        woken.as_mut().poll(cx)
    }
}

impl AsyncRead for Link {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_whole(cx));
        self.io.as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Link {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        std::task::ready!(self.poll_whole(cx));
        self.io.as_mut().poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(cx)
    }
}

struct Node {
    at: SocketAddr,
    channels: Arc<TlsPeerChannels>,
    net: Broken,
    serving: JoinHandle<io::Result<()>>,
}

/// Nodes 1 to `count`, which know each other. Each relays for those that it admits.
async fn nodes(ca: &ClusterCa, count: u64) -> Vec<Node> {
    let mut nodes = Vec::new();
    for id in 1..=count {
        let (net, tls) = (Broken::new(), tls(ca, CLUSTER, id));
        let threads = PeerThreads::of_caller();
        let channels = TlsPeerChannels::new(Arc::new(net.clone()), tls.clone(), clock(), threads.clone());
        let listener = TokioNet.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let at = listener.local_addr().unwrap();
        let gate = below(100);
        let relay = Some(Relay::new(channels.clone(), gate.clone()));
        let server = PeerServer { threads, listener, tls, gate, peers: Routes::new(WhoAmI), joins: None, relay };
        let serving = tokio::spawn(serve_peers(server, Box::pin(std::future::pending())));
        nodes.push(Node { at, channels, net, serving });
    }
    for node in &nodes {
        for (id, peer) in (1..).zip(&nodes).filter(|(_, peer)| peer.at != node.at) {
            node.channels.set_address(NodeId(id), peer.at.to_string());
        }
    }
    nodes
}

/// Asks node 1 until it answers.
async fn answered(node: &Node) -> Option<u64> {
    loop {
        if let Ok(Ok(caller)) = tokio::time::timeout(std::time::Duration::from_secs(2), ask(&node.channels)).await {
            return caller;
        }
    }
}

#[tokio::test]
async fn a_node_that_is_not_reached_directly_is_reached_through_another() {
    let ca = ca(CLUSTER);
    let nodes = nodes(&ca, 3).await;
    let two = &nodes[1];
    assert_eq!(answered(two).await, Some(2));
    two.net.set([nodes[0].at]);
    two.channels.suspect(NodeId(1));
    assert_eq!(answered(two).await, Some(2), "node 1 still sees who calls");
    assert_eq!(two.channels.relayed(), [(NodeId(1), NodeId(3))]);
    assert!(nodes[2].channels.link_stats().relaying.load(Ordering::Relaxed) > 0);
    // Calls under way when the link works again go on.
    let old = two.channels.channel(NodeId(1), Purpose::Control).unwrap();
    two.net.set([]);
    two.channels.suspect(NodeId(1));
    while !two.channels.relayed().is_empty() {
        assert_eq!(answered(two).await, Some(2));
    }
    assert_eq!(ask_on(old).await, Ok(Some(2)));
    assert_eq!(ask(&two.channels).await, Ok(Some(2)));
}

#[tokio::test]
async fn a_relay_that_dies_is_replaced() {
    let ca = ca(CLUSTER);
    let nodes = nodes(&ca, 4).await;
    let two = &nodes[1];
    two.net.set([nodes[0].at]);
    assert_eq!(answered(two).await, Some(2));
    let [(_, NodeId(relay))] = two.channels.relayed()[..] else { panic!("nothing is relayed") };
    nodes[relay as usize - 1].serving.abort();
    two.channels.reset(NodeId(1), Purpose::Control);
    assert_eq!(answered(two).await, Some(2));
    assert_eq!(two.channels.relayed(), [(NodeId(1), NodeId(7 - relay))]);
}

#[tokio::test]
async fn the_ends_of_a_line_of_four_nodes_reach_each_other_through_two_relays() {
    let ca = ca(CLUSTER);
    let nodes = nodes(&ca, 4).await;
    let four = &nodes[3];
    four.net.set([nodes[0].at, nodes[1].at]);
    nodes[2].net.set([nodes[0].at]);
    four.channels.suspect(NodeId(2));
    assert_eq!(tokio::time::timeout(std::time::Duration::from_secs(60), answered(four)).await, Ok(Some(4)));
    assert_eq!(four.channels.relayed(), [(NodeId(1), NodeId(2)), (NodeId(2), NodeId(3))]);
}

#[tokio::test]
async fn a_relay_lets_nobody_in_who_is_no_member() {
    let ca = ca(CLUSTER);
    let nodes = nodes(&ca, 3).await;
    let stranger = |id| {
        let net = Broken::new();
        net.set([nodes[0].at]);
        let threads = PeerThreads::of_caller();
        let channels = TlsPeerChannels::new(Arc::new(net), tls(&ca, CLUSTER, id), clock(), threads);
        channels.set_address(NodeId(1), nodes[0].at.to_string());
        channels.set_address(NodeId(3), nodes[2].at.to_string());
        channels
    };
    let (member, removed) = (stranger(99), stranger(100));
    assert_eq!(member.through(NodeId(3), NodeId(1)).await, Ok(()));
    removed.through(NodeId(3), NodeId(1)).await.unwrap_err();
    assert_eq!(member.through(NodeId(3), NodeId(100)).await, Err("the relay knows no such member".to_owned()));
    assert_eq!(member.through(NodeId(3), NodeId(50)).await, Err("the relay does not reach the node either".to_owned()));
}

/// A machine that is switched off: a connection to it fails after some seconds, when the system gives up.
struct SwitchedOff;

impl Net for SwitchedOff {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Listener>>> {
        TokioNet.listen(at)
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async {
            tokio::time::sleep(std::time::Duration::from_secs(3)).await;
            Err(io::ErrorKind::HostUnreachable.into())
        })
    }

    fn datagrams(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        TokioNet.datagrams(at)
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_outlasts_connections_that_fail_late() {
    let dialer = super::super::dial::Dialer::new(Arc::new(SwitchedOff), tls(&ca(CLUSTER), CLUSTER, 1), clock());
    dialer.book.lock().remember(NodeId(2), "switched.off:7946".to_owned());
    let knocks = super::super::links::knock(dialer, NodeId(2), std::time::Duration::from_millis(100));
    assert!(tokio::time::timeout(std::time::Duration::from_secs(60), knocks).await.is_err());
}
