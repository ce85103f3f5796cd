//! Finds out which node does not reach which. A closed port or a wrong `cluster.advertise` shows only on the other
//! nodes, so a node asks them to call it back, and the status asks each node for a report.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rookery_base::ids::{GroupId, IngestId, NodeId};
use rookery_metadata::Undelivered;
use rookery_net::pki::NodeTls;
use rookery_net::{Datagrams, Listener, Net, PeerIdentity, SharedNet, plain};
use rookery_proto::join as proto;
use rookery_proto::join::reach_client::ReachClient;
use rookery_proto::join::reach_server::{Reach, ReachServer};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tonic::{Request, Response, Status};

use super::client::member_at;

/// Time limit for the connection back to the caller.
const CALL_BACK: Duration = Duration::from_secs(3);
/// Time limit for a request to call back, with both connections.
const ANSWER: Duration = CALL_BACK.saturating_mul(2);
/// Nodes that are asked to call back at a time.
const ASKED: usize = 16;
/// Longest datagram that a node sends on request, bytes.
const MAX_DATAGRAM_BYTES: usize = 32;
/// How often it sends that datagram, because one may be lost.
const DATAGRAM_COPIES: usize = 3;
/// A datagram that has not come this long after the answer to the request is lost.
const DATAGRAM_LATE: Duration = Duration::from_secs(1);

/// What one node does not reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Other nodes.
    pub links: Vec<BrokenLink>,
    /// The leaders of these session shards.
    pub unserved: Vec<GroupId>,
    /// Whether its disk hangs.
    pub disk_hangs: bool,
    /// Whether its ports for clients are closed, because it is starting or stopping.
    pub ports_closed: bool,
    /// Set while it is drained.
    pub remaining: Option<Remaining>,
    /// What loads it.
    pub load: super::load::Load,
}

/// What a drained node still has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remaining {
    /// Connected clients.
    pub clients: u64,
    /// Raft groups that it leads.
    pub leads: u32,
    /// What its ingests have not delivered.
    pub backlog: Vec<Undelivered>,
}

impl From<proto::Remaining> for Remaining {
    fn from(proto::Remaining { clients, leads, backlog }: proto::Remaining) -> Self {
        let one = |proto::Undelivered { ingest, bytes, copies_of, error }| Undelivered {
            ingest: IngestId(ingest),
            bytes,
            copies_of: copies_of.map(NodeId),
            error,
        };
        Self { clients, leads, backlog: backlog.into_iter().map(one).collect() }
    }
}

impl From<Remaining> for proto::Remaining {
    fn from(Remaining { clients, leads, backlog }: Remaining) -> Self {
        let one = |Undelivered { ingest, bytes, copies_of, error }| proto::Undelivered {
            ingest: ingest.0,
            bytes,
            copies_of: copies_of.map(|node| node.0),
            error,
        };
        Self { clients, leads, backlog: backlog.into_iter().map(one).collect() }
    }
}

/// A node that is not reached as it should be.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BrokenLink {
    /// The node.
    pub to: NodeId,
    /// The address that was tried, `host:port`.
    pub address: String,
    /// What fails.
    pub fault: Fault,
}

/// What fails on a link.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// TCP, also through other nodes, for this reason.
    Tcp(String),
    /// Direct TCP. Connections go through this node.
    Relayed(NodeId),
    /// UDP only.
    Udp,
}

/// What became of a request to call back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallBack {
    /// The node has tried.
    Tried {
        /// Its name.
        name: String,
        /// Why it did not reach the caller by TCP.
        failure: Option<String>,
    },
    /// The request did not reach the node, for this reason.
    Unreached(String),
}

impl CallBack {
    /// The error text, if the peer tried to connect to `own_address` and failed.
    pub fn complaint(&self, own_address: &str) -> Option<String> {
        let Self::Tried { name, failure: Some(why) } = self else { return None };
        Some(format!("node {name} cannot reach this node at {own_address} by TCP: {why}"))
    }
}

/// Asks the nodes at `addresses` to connect to this one at `own_address`.
pub async fn ask_to_call_back(
    net: &dyn Net,
    tls: &NodeTls,
    own_address: &str,
    addresses: BTreeSet<String>,
) -> Vec<CallBack> {
    let ask = |at: String| async move { ask(net, tls, &at, own_address, Bytes::new()).await };
    stream::iter(addresses).map(ask).buffered(ASKED).collect().await
}

async fn ask(net: &dyn Net, tls: &NodeTls, at: &str, own_address: &str, datagram: Bytes) -> CallBack {
    let asked = async {
        let (_, channel) = member_at(net, tls, at).await?;
        let request = proto::CallBackRequest { address: own_address.to_owned(), datagram };
        match ReachClient::new(channel).call_back(request).await.map(Response::into_inner) {
            Ok(proto::CallBackReply { name, failure }) => {
                Ok(CallBack::Tried { name, failure: Some(failure).filter(|why| !why.is_empty()) })
            }
            Err(status) => Err(status.message().to_owned()),
        }
    };
    timeout(ANSWER, asked).await.unwrap_or_else(|_| Err(no_answer())).unwrap_or_else(CallBack::Unreached)
}

fn no_answer() -> String {
    plain(&io::ErrorKind::TimedOut.into())
}

/// For a node that has joined and does not run yet: opens its ports at `listen` for a moment, and tries the links to and
/// from `members`. Returns a sentence for each link that fails.
///
/// # Errors
/// The ports cannot be opened.
pub async fn try_links(
    net: &dyn Net,
    tls: &NodeTls,
    (listen, own_address): (SocketAddr, &str),
    members: &BTreeMap<NodeId, String>,
) -> io::Result<Vec<String>> {
    let (listener, socket) = (net.listen(listen).await?, net.datagrams(listen).await?);
    let datagram = |node: NodeId| Bytes::from(format!("rookery {node} {}", tls.name().node));
    let ask =
        |(node, at): (NodeId, String)| async move { (ask(net, tls, &at, own_address, datagram(node)).await, node, at) };
    let answers: Vec<_> = tokio::select! {
        answers = stream::iter(members.clone()).map(ask).buffered(ASKED).collect() => answers,
        error = take_calls(&*listener, tls) => return Err(error),
    };
    let tried = answers.iter().filter(|(answer, ..)| matches!(answer, CallBack::Tried { .. }));
    let mut missing: BTreeSet<Bytes> = tried.map(|(_, node, _)| datagram(*node)).collect();
    let _all_or_not = timeout(DATAGRAM_LATE, receive(&*socket, &mut missing)).await;
    let mut complaints = Vec::new();
    for (answer, node, at) in answers {
        complaints.extend(answer.complaint(own_address));
        match answer {
            CallBack::Tried { name, .. } if missing.contains(&datagram(node)) => {
                complaints.push(format!("node {name} cannot reach this node at {own_address} by UDP"));
            }
            CallBack::Unreached(why) => {
                complaints.push(format!("this node cannot reach node {node} at {at} by TCP: {why}"))
            }
            CallBack::Tried { .. } => {}
        }
    }
    Ok(complaints)
}

/// Shows this node's certificate to whoever connects, until the port fails.
async fn take_calls(listener: &dyn Listener, tls: &NodeTls) -> io::Error {
    let mut calls = tokio::task::JoinSet::new();
    loop {
        match listener.accept().await {
            // The connections stay open, so that each caller can end its handshake.
            Ok((stream, _)) => drop(calls.spawn(TlsAcceptor::from(tls.server_config()).accept(stream))),
            Err(error) => return error,
        }
    }
}

/// Removes from `missing` what comes, until nothing is missing.
async fn receive(socket: &dyn Datagrams, missing: &mut BTreeSet<Bytes>) -> io::Result<()> {
    let mut buffer = [0; MAX_DATAGRAM_BYTES];
    while !missing.is_empty() {
        let (length, _) = socket.receive(&mut buffer).await?;
        missing.remove(&buffer[..length]);
    }
    Ok(())
}

impl From<proto::ReportReply> for Report {
    fn from(reply: proto::ReportReply) -> Self {
        let link = |proto::BrokenLink { to, address, failure, relay }| {
            let fault = match relay {
                0 if failure.is_empty() => Fault::Udp,
                0 => Fault::Tcp(failure),
                relay => Fault::Relayed(NodeId(relay)),
            };
            BrokenLink { to: NodeId(to), address, fault }
        };
        let unserved = reply.unserved.into_iter().map(GroupId).collect();
        Self {
            links: reply.links.into_iter().map(link).collect(),
            unserved,
            disk_hangs: reply.disk_hangs,
            ports_closed: reply.ports_closed,
            remaining: reply.remaining.map(Into::into),
            load: reply.load.map(Into::into).unwrap_or_default(),
        }
    }
}

/// Answers other nodes.
pub struct ReachService {
    /// This node's name.
    pub name: String,
    /// Connects to others.
    pub net: SharedNet,
    /// This node's certificate.
    pub tls: Arc<NodeTls>,
    /// Makes this node's report.
    pub report: Box<dyn Fn() -> Report + Send + Sync>,
}

impl ReachService {
    /// The service for members (`net::PeerServer::peers`).
    pub fn server(self) -> ReachServer<Self> {
        ReachServer::new(self)
    }

    async fn send(&self, datagram: &[u8], address: &str) -> io::Result<()> {
        for to in tokio::net::lookup_host(address).await? {
            let any = if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            let Ok(socket) = self.net.datagrams(SocketAddr::new(any, 0)).await else { continue };
            for _ in 0..DATAGRAM_COPIES {
                // The caller notices what does not come.
                let _ = socket.send(datagram, to).await;
            }
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Reach for ReachService {
    async fn call_back(
        &self,
        request: Request<proto::CallBackRequest>,
    ) -> Result<Response<proto::CallBackReply>, Status> {
        let Some(PeerIdentity(caller)) = request.extensions().get().copied() else {
            return Err(Status::permission_denied("only nodes of the cluster may call this"));
        };
        let proto::CallBackRequest { address, datagram } = request.into_inner();
        if datagram.len() > MAX_DATAGRAM_BYTES {
            return Err(Status::invalid_argument(format!("the datagram has more than {MAX_DATAGRAM_BYTES} bytes")));
        }
        let called = async {
            if !datagram.is_empty() {
                self.send(&datagram, &address).await.map_err(|error| plain(&error))?;
            }
            let (found, _) = member_at(&*self.net, &self.tls, &address).await?;
            if found == caller { Ok(()) } else { Err(format!("node {found} responds there")) }
        };
        let failure = timeout(CALL_BACK, called).await.unwrap_or_else(|_| Err(no_answer())).err().unwrap_or_default();
        Ok(Response::new(proto::CallBackReply { name: self.name.clone(), failure }))
    }

    async fn report(&self, _: Request<proto::ReportRequest>) -> Result<Response<proto::ReportReply>, Status> {
        let Report { links, unserved, disk_hangs, ports_closed, remaining, load } = (self.report)();
        let link = |BrokenLink { to, address, fault }| {
            let (failure, relay) = match fault {
                Fault::Tcp(why) => (why, 0),
                Fault::Relayed(relay) => (String::new(), relay.0),
                Fault::Udp => (String::new(), 0),
            };
            proto::BrokenLink { to: to.0, address, failure, relay }
        };
        let unserved = unserved.into_iter().map(|group| group.0).collect();
        Ok(Response::new(proto::ReportReply {
            links: links.into_iter().map(link).collect(),
            unserved,
            disk_hangs,
            ports_closed,
            remaining: remaining.map(Into::into),
            load: Some(load.into()),
        }))
    }
}
