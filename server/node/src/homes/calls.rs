//! Questions to the nodes of a cell, mostly of a home.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, FuturesUnordered, StreamExt as _};
use rookery_base::ids::{BrokerId, CellId, LogIndex, NodeId};
use rookery_base::topics::NamedQueue;
use rookery_metadata::Metadata;
use rookery_net::{Purpose, SharedPeers};
use rookery_proto::homes::Part;
use rookery_proto::homes::home_calls_client::HomeCallsClient;
use rookery_proto::homes::home_calls_server::{self, HomeCallsServer};
use rookery_shard::worker_api::RefusalsWanted;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status};

pub use super::wire::encode;

/// How long a node may take to answer: it may have to wait until the lease of another one has ended.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The next node is asked too if the last one has not answered after this time.
const NEXT_AFTER: Duration = Duration::from_secs(1);
const PART_BYTES: usize = 1 << 20;

/// A question, and the type of its answer. New variants come last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Question {
    /// Answers `()` once the node serves, with the metadata of this index.
    Serving(LogIndex),
    /// Answers `()` once all nodes that serve in the home respect the metadata of this index (P2).
    Everywhere(LogIndex),
    /// From a node that is cut off, and has the commands up to this index. Answers for how long the node has been cut off,
    /// with its snapshot if that is newer: `(Duration, Option<Bytes>)`.
    Metadata(LogIndex),
    /// See `Feeds::set_queue`. Answers `()`.
    SetQueue(NamedQueue, LogIndex),
    /// A part of the retained messages, for a backup.
    Retained(BrokerId, Option<String>),
    /// For any node, also outside homes. Answers where the logs of its replicas end: `BTreeMap<GroupId, LogEnd>`.
    LogEnds,
    /// For any node. Answers `Vec<SeenRefusal>`.
    Refusals(RefusalsWanted),
    /// For any node. Answers `Vec<Totals>`.
    History,
    /// For any node. Answers `[HookActivity; 2]`.
    HookActivity(BrokerId),
    /// For any node. Answers `Vec<Undelivered>`.
    Backlog,
}

/// This node's answers.
pub trait Answers: Send + Sync + 'static {
    /// The encoded answer. `None` if this node cannot answer for this home.
    fn answer(&self, home: CellId, question: Question) -> BoxFuture<'_, Option<Bytes>>;
}

/// Asks and answers. Cheap to clone.
#[derive(Clone)]
pub struct HomeCalls {
    pub node: NodeId,
    pub metadata: Metadata,
    pub peers: SharedPeers,
    pub own: Arc<dyn Answers>,
}

impl HomeCalls {
    pub fn add_to(self, routes: &mut RoutesBuilder) {
        routes.add_service(HomeCallsServer::new(self));
    }

    /// The answer of `node`.
    pub async fn ask<T: DeserializeOwned>(&self, node: NodeId, home: CellId, question: &Question) -> Option<T> {
        let answer = tokio::time::timeout(ANSWER_WITHIN, self.answer_of(node, home, question)).await.ok()??;
        postcard::from_bytes(&answer).ok()
    }

    /// The first answer of any node of the home.
    pub async fn ask_any<T: DeserializeOwned>(&self, home: CellId, question: &Question) -> Option<T> {
        let view = self.metadata.view();
        let mut nodes = Vec::from_iter(view.nodes_of(home).map(|node| node.id));
        nodes.sort_by_key(|node| (*node == self.node, view.live_set().contains_key(node)));
        let mut asked = FuturesUnordered::new();
        loop {
            asked.extend(nodes.pop().map(|node| self.ask(node, home, question)));
            if let Ok(ended) = tokio::time::timeout(NEXT_AFTER, asked.next()).await
                && let Some(answer) = ended?
            {
                return Some(answer);
            }
        }
    }

    async fn answer_of(&self, node: NodeId, home: CellId, question: &Question) -> Option<Bytes> {
        if node == self.node {
            return self.own.answer(home, question.clone()).await;
        }
        let mut client = HomeCallsClient::new(self.peers.channel(node, Purpose::Copies)?);
        let mut parts = client.ask(Part { content: encode(&(home, question)) }).await.ok()?.into_inner();
        let mut answer = BytesMut::new();
        while let Some(part) = parts.message().await.ok()? {
            answer.extend_from_slice(&part.content);
        }
        Some(answer.freeze())
    }
}

#[tonic::async_trait]
impl home_calls_server::HomeCalls for HomeCalls {
    type AskStream = BoxStream<'static, Result<Part, Status>>;

    async fn ask(&self, call: Request<Part>) -> Result<Response<Self::AskStream>, Status> {
        let (home, question) = postcard::from_bytes(&call.into_inner().content)
            .map_err(|_| Status::unimplemented("this version does not know the question"))?;
        let answer = self.own.answer(home, question).await;
        let answer = answer.ok_or_else(|| Status::unavailable("this node does not serve that home now"))?;
        let parts = Vec::from_iter(answer.chunks(PART_BYTES).map(|part| Part { content: answer.slice_ref(part) }));
        Ok(Response::new(stream::iter(parts).map(Ok).boxed()))
    }
}
