use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_base::ids::LogIndex;
use tokio::sync::watch;
use tonic::Code;

use super::*;
use crate::backlogs::{RecentDrops, SlowSubscribers};
use crate::certificates::CertificateWarnings;
use crate::numbered::encode_request;
use crate::requests::*;
use crate::usage::CurrentUsage;

/// Reaches no peer, and records the connections that it was asked for.
#[derive(Default)]
struct NoPeers(Mutex<Vec<Purpose>>);

impl PeerChannels for NoPeers {
    fn channel(&self, _: NodeId, purpose: Purpose) -> Option<Channel> {
        self.0.lock().push(purpose);
        None
    }

    fn reset(&self, _: NodeId, _: Purpose) {}
}

/// Node 1 asks and answers itself, node 2 replies, node 3 refuses, and node 4 hangs.
#[derive(Clone)]
struct Roll;

impl Query for Roll {
    type Reply = &'static str;

    async fn send(self, to: Peer<'_>) -> Result<Self::Reply, Status> {
        match to.node.0 {
            2 => Ok("peer"),
            3 => Err(Status::unimplemented("an earlier release")),
            _ => std::future::pending().await,
        }
    }
}

fn node() -> (Queries, Arc<Handlers>) {
    let mut handlers = Handlers::default();
    handlers.add(&(), async |(), _, Roll| Some("own"));
    handlers.add_numbered(&(), async |(), cell, CopyMetadata(index)| {
        (cell == CellId(7)).then_some((Duration::from_secs(index.0), None))
    });
    let handlers = Arc::new(handlers);
    let queries = Queries::new(NodeId(1), watch::channel(Arc::default()).1, Arc::new(NoPeers::default()));
    queries.answer_with(&handlers);
    (queries, handlers)
}

#[tokio::test(start_paused = true)]
async fn nodes_that_refuse_or_hang_are_silent() {
    let (queries, _handlers) = node();
    let replies = queries.ask_all((1..=4).map(NodeId).collect(), Roll).await;
    assert_eq!(replies.by_node, BTreeMap::from([(NodeId(1), "own"), (NodeId(2), "peer")]));
    assert_eq!(replies.silent, BTreeSet::from([NodeId(3), NodeId(4)]));
}

#[tokio::test(start_paused = true)]
async fn after_a_reply_that_is_enough_no_node_is_silent() {
    let (queries, _handlers) = node();
    let replies = queries.ask_until([4, 3, 2].map(NodeId).into(), Roll, |reply| *reply == "peer").await;
    assert_eq!(replies.by_node.len(), 1);
    assert!(replies.silent.is_empty());
}

#[tokio::test]
async fn a_node_answers_for_the_cell_that_is_asked_until_it_stops() {
    let (queries, handlers) = node();
    let query = CopyMetadata(LogIndex(9));
    assert!(queries.ask(NodeId(1), query.clone()).await.is_none());
    assert!(queries.in_home(CellId(7)).ask(NodeId(1), query.clone()).await.is_some());
    drop(handlers);
    assert!(queries.in_home(CellId(7)).ask(NodeId(1), query).await.is_none());
}

#[tokio::test]
async fn the_status_and_the_usage_do_not_share_a_connection_with_copies() {
    let (peers, peer) = (Arc::new(NoPeers::default()), NodeId(2));
    let queries = Queries::new(NodeId(1), watch::channel(Arc::default()).1, peers.clone());
    queries.ask(peer, CertificateWarnings).await;
    queries.ask(peer, RecentDrops(1)).await;
    queries.ask(peer, SlowSubscribers(1)).await;
    queries.ask(peer, CurrentUsage(BTreeSet::new())).await;
    assert_eq!(std::mem::take(&mut *peers.0.lock()), [Purpose::Control; 4]);

    queries.ask(peer, CopyMetadata(LogIndex(1))).await;
    assert_eq!(*peers.0.lock(), [Purpose::Copies]);
}

#[tokio::test]
async fn numbered_queries_have_the_bytes_of_0_2_0() {
    let numbers = [
        AwaitServing::NUMBER,
        AwaitApplied::NUMBER,
        CopyMetadata::NUMBER,
        SetQueue::NUMBER,
        CopyRetained::NUMBER,
        LogEnds::NUMBER,
        Refusals::NUMBER,
        History::NUMBER,
        HookStatus::NUMBER,
        IngestBacklog::NUMBER,
    ];
    assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(encode_request(CellId::CLUSTER, &History).unwrap()[..], [0, 7]);
    assert_eq!(encode_request(CellId(7), &CopyMetadata(LogIndex(9))).unwrap()[..], [7, 2, 9]);
    assert_eq!(node().1.answer_encoded(&[7, 2, 9]).await.unwrap()[..], [9, 0, 0]);
}

#[tokio::test]
async fn unknown_and_malformed_queries_are_refused() {
    let (_, handlers) = node();
    for (request, code) in
        [(&[][..], Code::Unimplemented), (&[7, 99], Code::Unimplemented), (&[7, 2], Code::InvalidArgument)]
    {
        assert_eq!(handlers.answer_encoded(request).await.unwrap_err().code(), code);
    }
}
