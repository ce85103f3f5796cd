//! Chooses a node of a broker's home, and keeps a tunnel to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use rookery_base::ids::{CellId, NodeId};
use rookery_base::limits::PROPOSE_TIMEOUT;
use rookery_base::topics::{name_hash, rendezvous};
use rookery_broker::budgets::Payer;
use rookery_net::{Purpose, answer_of};
use rookery_proto::homes::proxy_client::ProxyClient;
use tokio::time::timeout;

use crate::homes::Parts;
use crate::homes::tunnel::{End, Stream, Tunnel};
use crate::homes::wire::Opening;

/// How long a node may take to accept a tunnel.
const DIAL_WITHIN: Duration = Duration::from_secs(3);
/// How long it may take to accept a stream. It may have to wait for the metadata.
const OPEN_WITHIN: Duration = PROPOSE_TIMEOUT.saturating_add(Duration::from_secs(1));
/// Nodes that are tried for one stream.
const TRIES: usize = 3;

type Dialled = Shared<BoxFuture<'static, Option<Arc<Tunnel>>>>;

pub(super) struct Tunnels {
    pub parts: Arc<Parts>,
    by_node: Mutex<BTreeMap<NodeId, Dialled>>,
    next_stream: AtomicU64,
}

/// Why there is no stream.
pub(super) enum Unopened {
    /// No node has done anything.
    Refused,
    /// A node may have taken it, so no other is tried.
    NoAnswer,
}

impl Tunnels {
    pub fn new(parts: Arc<Parts>) -> Self {
        Self { parts, by_node: Mutex::default(), next_stream: AtomicU64::new(0) }
    }

    pub async fn open(&self, opening: Opening) -> Result<Stream, Unopened> {
        for node in self.nodes_for(&opening).into_iter().take(TRIES) {
            let Some(tunnel) = self.to(node).await else { continue };
            let hold = self.parts.budgets.of(Payer::Broker(opening.broker)).hold();
            let stream = tunnel.stream(self.next_stream.fetch_add(1, Ordering::Relaxed), hold);
            match timeout(OPEN_WITHIN, answer_of(&self.parts.peers, node, stream.open(opening.clone()))).await {
                Ok(Ok(())) => return Ok(stream),
                Ok(Err(End::Closed)) => {}
                Ok(Err(End::Broken | End::NoMemory)) | Err(_) => {
                    stream.close().await;
                    return Err(Unopened::NoAnswer);
                }
            }
        }
        Err(Unopened::Refused)
    }

    /// A client gets the same node each time, which keeps the publishes of a program in order.
    fn nodes_for(&self, Opening { broker, client, .. }: &Opening) -> Vec<NodeId> {
        let view = self.parts.metadata.view();
        let cell = view.cell_of(*broker);
        if cell == CellId::CLUSTER || !self.parts.lease.may_serve() {
            return Vec::new();
        }
        let mut nodes = Vec::from_iter(view.taking_clients(cell).filter(|node| *node != self.parts.node));
        nodes.sort_by_key(|node| rendezvous(node.0, name_hash(client)));
        nodes
    }

    fn to(&self, node: NodeId) -> Dialled {
        let mut by_node = self.by_node.lock();
        by_node.retain(|_, it| it.peek().is_none_or(|dialled| dialled.as_ref().is_some_and(|it| !it.is_broken())));
        by_node.entry(node).or_insert_with(|| dial(self.parts.clone(), node).boxed().shared()).clone()
    }
}

async fn dial(parts: Arc<Parts>, node: NodeId) -> Option<Arc<Tunnel>> {
    let (mut client, (tunnel, outgoing)) =
        (ProxyClient::new(parts.peers.channel(node, Purpose::Clients)?), Tunnel::new());
    let replies = timeout(DIAL_WITHIN, client.tunnel(outgoing)).await.ok()?.ok()?.into_inner();
    let (threads, receiver) = (parts.threads.clone(), tunnel.clone());
    // The task ends with the call.
    threads.spawn(async move {
        receiver.receive(replies, parts.tunnel_ends(node), |_, _| {}).await;
        // The other end learns of it at once, and ends the clients' connections.
        parts.peers.reset(node, Purpose::Clients);
    });
    Some(tunnel)
}
