//! Sends a query to one node or to many, and finds out which are silent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use rookery_base::ids::{BrokerId, CellId, NodeId};
use rookery_metadata::State;
use rookery_net::SharedPeers;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Status;

use crate::{Handlers, Peer, Query};

/// [`Queries::ask_any`] also asks the next node if the last one has not replied after this time.
const NEXT_AFTER: Duration = Duration::from_secs(1);

/// Asks any node, including this one. Cheap to clone.
#[derive(Clone)]
pub struct Queries {
    own: NodeId,
    cell: CellId,
    views: watch::Receiver<Arc<State>>,
    peers: SharedPeers,
    /// Weak, because handlers own parts of the node that send queries.
    handlers: Arc<OnceLock<Weak<Handlers>>>,
}

/// The result of a query to several nodes.
#[derive(Debug)]
pub struct Replies<R> {
    /// The replies that came in time.
    pub by_node: BTreeMap<NodeId, R>,
    /// The nodes whose part of the result is missing.
    pub silent: BTreeSet<NodeId>,
}

impl Queries {
    /// The queries of the node `own`. It is silent itself until [`Queries::answer_with`].
    pub fn new(own: NodeId, views: watch::Receiver<Arc<State>>, peers: SharedPeers) -> Self {
        Self { own, cell: CellId::CLUSTER, views, peers, handlers: Arc::default() }
    }

    /// Lets this node answer for as long as the caller keeps `handlers`. Only the first call has an effect.
    pub fn answer_with(&self, handlers: &Arc<Handlers>) {
        self.handlers.get_or_init(|| Arc::downgrade(handlers));
    }

    pub(crate) fn handlers(&self) -> Result<Arc<Handlers>, Status> {
        let handlers = self.handlers.get().and_then(Weak::upgrade);
        handlers.ok_or_else(|| Status::unavailable("this node is starting or stopping"))
    }

    pub(crate) fn view(&self) -> Arc<State> {
        self.views.borrow().clone()
    }

    /// Addresses numbered queries to the cell of a home instead of the cluster.
    #[must_use]
    pub fn in_home(&self, cell: CellId) -> Self {
        Self { cell, ..self.clone() }
    }

    /// The reply of `node`. `None` if it is silent; the query may have taken effect all the same.
    pub async fn ask<Q: Query>(&self, node: NodeId, query: Q) -> Option<Q::Reply> {
        let deadline = query.deadline();
        let call = async {
            if node == self.own {
                return self.handlers()?.answer(self.cell, query).await;
            }
            query.send(Peer { channels: &*self.peers, node, cell: self.cell }).await
        };
        let reply = timeout(deadline, Box::pin(call)).await;
        let reply = reply.unwrap_or_else(|_| Err(Status::deadline_exceeded("no reply in time")));
        reply.inspect_err(|why| log_silence(node, std::any::type_name::<Q>(), why)).ok()
    }

    /// Asks all `nodes` at the same time.
    pub async fn ask_all<Q: Query>(&self, nodes: Vec<NodeId>, query: Q) -> Replies<Q::Reply> {
        self.ask_until(nodes, query, |_| false).await
    }

    /// As [`Queries::ask_all`], but returns at the first reply that `is_enough`. Then no node counts as silent.
    pub(crate) async fn ask_until<Q: Query>(
        &self,
        nodes: Vec<NodeId>,
        query: Q,
        is_enough: fn(&Q::Reply) -> bool,
    ) -> Replies<Q::Reply> {
        let mut silent = query.broker().map(|broker| self.cut_off_nodes(broker)).unwrap_or_default();
        let mut pending = FuturesUnordered::new();
        for node in nodes {
            silent.insert(node);
            let reply = self.ask(node, query.clone());
            pending.push(async move { (node, reply.await) });
        }
        let mut by_node = BTreeMap::new();
        while let Some((node, reply)) = pending.next().await {
            let Some(reply) = reply else { continue };
            silent.remove(&node);
            if is_enough(by_node.entry(node).or_insert(reply)) {
                silent.clear();
                break;
            }
        }
        Replies { by_node, silent }
    }

    /// The first reply of any node of a home. This node is asked first, then the live ones.
    pub async fn ask_any<Q: Query>(&self, home: CellId, query: Q) -> Option<Q::Reply> {
        let view = self.views.borrow().clone();
        let mut nodes: Vec<_> = view.nodes_of(home).map(|node| node.id).collect();
        nodes.sort_by_key(|node| (*node == self.own, view.live_set().contains_key(node)));
        let queries = self.in_home(home);
        let mut pending = FuturesUnordered::new();
        loop {
            if let Some(node) = nodes.pop() {
                pending.push(queries.ask(node, query.clone()));
            }
            match timeout(NEXT_AFTER, pending.next()).await {
                Ok(Some(Some(reply))) => return Some(reply),
                Ok(None) => return None,
                Ok(Some(None)) | Err(_) => {}
            }
        }
    }

    /// Nodes that may serve `broker` although they are not live: the majority of a home behind a network partition.
    fn cut_off_nodes(&self, broker: BrokerId) -> BTreeSet<NodeId> {
        let view = self.views.borrow().clone();
        let Some(home) = view.home_serving_cut_off(broker) else { return BTreeSet::new() };
        let (live, missing): (BTreeSet<_>, BTreeSet<_>) =
            view.nodes_of(home).map(|node| node.id).partition(|node| view.live_set().contains_key(node));
        if missing.len() >= live.len() { missing } else { BTreeSet::new() }
    }
}

fn log_silence(peer: NodeId, query: &str, why: &Status) {
    tracing::debug!(%peer, query, why = why.message(), "a node did not reply to a query");
}
