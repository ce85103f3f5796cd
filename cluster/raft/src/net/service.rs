//! The receiving end: answers the calls of peers.

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, Stream, stream};
use rookery_base::consensus::ProposeError;
use rookery_base::ids::{GroupId, NodeId};
use rookery_base::limits::{MAX_ENTRY_BYTES, MAX_ENTRY_COMMANDS, MAX_GRPC_MESSAGE_BYTES};
use rookery_net::PeerIdentity;
use rookery_proto::raft::raft_server::{Raft as RaftRpc, RaftServer};
use rookery_proto::raft::{Call, CallKind, Calls, Replies, Reply, ReplyStatus, SnapshotPiece, SnapshotReply};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::coop::unconstrained;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use crate::batcher::largest_command;
use crate::codec::{self, BadBytes, COMMAND_OVERHEAD};
use crate::groups::Inner;
use crate::net::link::KEEPS_ORDER;
use crate::net::snapshot;
use crate::net::wire::{self, Answer};
use crate::replica::{Replica, Standing, Written};

/// Calls of one stream that are being answered; the next ones are refused.
const IN_HAND: usize = 4096;
/// Answers of one stream on their way.
const ANSWERS: usize = 256;
/// Answers in one message, at most.
const TOGETHER: usize = 128;

/// The gRPC service, to be added to the server that peers connect to. Refuses requests that carry no
/// [`PeerIdentity`].
#[derive(Clone)]
pub(crate) struct RaftService(Arc<Inner>);

impl RaftService {
    pub(crate) fn server(inner: Arc<Inner>) -> RaftServer<Self> {
        RaftServer::new(Self(inner))
            .max_decoding_message_size(MAX_GRPC_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_GRPC_MESSAGE_BYTES)
    }
}

fn peer_of<T>(request: &Request<T>) -> Result<NodeId, Status> {
    let peer = request.extensions().get::<PeerIdentity>();
    peer.map(|peer| peer.0).ok_or_else(|| Status::permission_denied("only nodes of the cluster may call this"))
}

#[tonic::async_trait]
impl RaftRpc for RaftService {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<Replies, Status>> + Send>>;

    async fn exchange(&self, request: Request<Streaming<Calls>>) -> Result<Response<Self::ExchangeStream>, Status> {
        let peer = peer_of(&request)?;
        let (answers, ready) = mpsc::channel(ANSWERS);
        #[expect(clippy::disallowed_methods, reason = "ends with the peer's stream")]
        tokio::spawn(take_calls(self.0.clone(), peer, request.into_inner(), answers));
        let replies = stream::unfold(ready, |mut ready| async move {
            let mut replies = Vec::new();
            ready.recv_many(&mut replies, TOGETHER).await;
            if replies.is_empty() { None } else { Some((Ok(Replies { replies }), ready)) }
        });
        let mut response = Response::<Self::ExchangeStream>::new(Box::pin(replies));
        response.metadata_mut().insert(KEEPS_ORDER, MetadataValue::from_static("1"));
        Ok(response)
    }

    async fn snapshot(&self, request: Request<Streaming<SnapshotPiece>>) -> Result<Response<SnapshotReply>, Status> {
        let peer = peer_of(&request)?;
        let (group, vote, snapshot) = snapshot::receive(request.into_inner()).await?;
        let replica = self.0.replica(group).ok_or_else(|| Status::not_found(format!("no replica of group {group}")))?;
        tracing::info!(%peer, %group, bytes = snapshot.snapshot.len(), "installing a snapshot");
        let fetched = replica.fetch_files(Some(snapshot.snapshot.clone()), peer).await;
        fetched.map_err(|error| Status::aborted(format!("the snapshot's files were not copied: {error}")))?;
        match replica.install(vote, snapshot).await {
            Ok(response) => Ok(Response::new(SnapshotReply { vote: codec::vote_to_bytes(&response.vote) })),
            Err(fatal) => Err(Status::failed_precondition(fatal.to_string())),
        }
    }
}

/// Takes up the calls of one stream in order; they are answered as they are done.
async fn take_calls(inner: Arc<Inner>, peer: NodeId, mut calls: Streaming<Calls>, answers: mpsc::Sender<Reply>) {
    let room = Arc::new(Semaphore::new(IN_HAND));
    let (mut closing, mut is_from_leader) = (inner.closing(), false);
    loop {
        let message = tokio::select! {
            message = calls.message() => message,
            _ = closing.wait_for(|closing| *closing) => return,
        };
        let Ok(Some(message)) = message else { break };
        for call in message.calls {
            let id = call.id;
            is_from_leader |= call.kind == i32::from(CallKind::NodeHeartbeat);
            let Ok(permit) = room.clone().try_acquire_owned() else {
                let reply = refused(id, ReplyStatus::Refused, "too many calls are in progress");
                if answers.send(reply).await.is_err() {
                    return;
                }
                continue;
            };
            let answering = match start(&inner, peer, call).await {
                Started::Done(body) => {
                    if answers.send(reply(id, body)).await.is_err() {
                        return;
                    }
                    continue;
                }
                Started::Answering(answering) => answering,
            };
            let answers = answers.clone();
            #[expect(clippy::disallowed_methods, reason = "ends with the call's answer")]
            tokio::spawn(async move {
                let _ = answers.send(reply(id, answering.await)).await;
                drop(permit);
            });
        }
    }
    drop(answers);
    if is_from_leader && inner.peers().channels().refuses(peer).await {
        inner.node_heartbeats().lost(peer);
    }
}

fn reply(id: u64, answer: Result<Bytes, Refusal>) -> Reply {
    match answer {
        Ok(body) => Reply { id, status: ReplyStatus::Ok.into(), body },
        Err((status, why)) => refused(id, status, &why),
    }
}

fn refused(id: u64, status: ReplyStatus, why: &str) -> Reply {
    Reply { id, status: status.into(), body: Bytes::copy_from_slice(why.as_bytes()) }
}

type Refusal = (ReplyStatus, String);

fn bad(error: BadBytes) -> Refusal {
    (ReplyStatus::Refused, error.to_string())
}

fn stopped(error: impl ToString) -> Refusal {
    (ReplyStatus::Stopped, error.to_string())
}

/// A call taken up.
enum Started {
    Answering(BoxFuture<'static, Result<Bytes, Refusal>>),
    Done(Result<Bytes, Refusal>),
}

/// Gives proposals and appends to the Raft core before it returns, which keeps them in order.
async fn start(inner: &Inner, peer: NodeId, call: Call) -> Started {
    let group = GroupId(call.group);
    if call.kind == i32::from(CallKind::NodeHeartbeat) {
        return Started::Done(inner.node_heartbeats().on_node_heartbeat(&call.body).map_err(bad));
    }
    let Some(replica) = inner.replica(group) else {
        return Started::Done(Err((ReplyStatus::NoGroup, format!("no replica of group {group} here"))));
    };
    let Ok(kind) = CallKind::try_from(call.kind) else {
        tracing::warn!(%peer, kind = call.kind, "a peer sent a call of a later version");
        return Started::Done(Err((ReplyStatus::Refused, format!("unknown kind of call {}", call.kind))));
    };
    if matches!(kind, CallKind::Vote | CallKind::PreVote | CallKind::TransferLeader) && !inner.votes(group) {
        return Started::Done(Err((ReplyStatus::Refused, "this node does not vote yet".to_owned())));
    }
    if kind != CallKind::Propose {
        let mut answering = async move { call_raft(&replica, peer, kind, &call.body).await }.boxed();
        // The first poll queues the call at the core. If that queue is full, an append may be overtaken and refused.
        return unconstrained(&mut answering).now_or_never().map_or(Started::Answering(answering), Started::Done);
    }
    // openraft would append it for some seconds more, and the caller could not know whether it will be committed.
    if !inner.node_heartbeats().holds(group) {
        return Started::Done(Ok(proposal_reply(&replica, Answer::NotLeader(None))));
    }
    let proposed = propose(&replica, group, &call.body).await;
    match proposed {
        Ok(written) => Started::Answering(async move { Ok(proposal_reply(&replica, written.answer().await)) }.boxed()),
        Err(refusal) => Started::Done(Err(refusal)),
    }
}

fn proposal_reply(replica: &Replica, answer: Answer) -> Bytes {
    wire::answer_to_bytes(&match answer {
        Answer::NotLeader(None) => Answer::NotLeader(replica.successor().map(|to| to.0)),
        other => other,
    })
}

async fn propose(replica: &Replica, group: GroupId, body: &Bytes) -> Result<Written, Refusal> {
    let commands = wire::propose_from_bytes(body).map_err(bad)?.0;
    let size: usize = commands.iter().map(|c| c.len() + COMMAND_OVERHEAD).sum();
    if size > MAX_ENTRY_BYTES.max(largest_command(group) + COMMAND_OVERHEAD) || commands.len() > MAX_ENTRY_COMMANDS {
        return Err((ReplyStatus::Refused, format!("{} commands of {size} bytes are no entry", commands.len())));
    }
    replica.write(commands).await.map_err(stopped)
}

async fn call_raft(replica: &Replica, peer: NodeId, kind: CallKind, body: &Bytes) -> Result<Bytes, Refusal> {
    let raft = &replica.raft;
    match kind {
        CallKind::Append => {
            let rpc = wire::append_from_bytes(body).map_err(bad)?;
            replica.append(rpc).await.map(|reply| wire::append_reply_to_bytes(&reply)).map_err(stopped)
        }
        CallKind::Vote => {
            let rpc = wire::vote_from_bytes(body).map_err(bad)?;
            replica.vote(rpc).await.map(|reply| wire::vote_reply_to_bytes(&reply)).map_err(stopped)
        }
        CallKind::PreVote => {
            let rpc = wire::vote_from_bytes(body).map_err(bad)?;
            replica.pre_vote(rpc).await.map(|reply| wire::vote_reply_to_bytes(&reply)).map_err(stopped)
        }
        CallKind::TransferLeader => {
            let rpc = wire::transfer_from_bytes(body).map_err(bad)?;
            replica.prepare_for(&rpc);
            let reply = raft.handle_transfer_leader(rpc).await;
            reply.map(|reply| wire::transfer_reply_to_bytes(&reply)).map_err(stopped)
        }
        CallKind::ReadIndex if *body == wire::ASK_FOR_MEMBERS => Ok(wire::answer_to_bytes(&match replica.standing() {
            Standing::Leads => Answer::Done(0, vec![wire::members_to_bytes(&replica.status())]),
            Standing::Follows(leader) => Answer::NotLeader(leader.map(|(leader, _)| leader.0)),
            Standing::Stopped(why) => return Err(stopped(why)),
        })),
        CallKind::ReadIndex if *body == wire::PREPARE_TO_LEAD => {
            replica.connect_to_voters().boxed().await;
            Ok(Bytes::new())
        }
        CallKind::ReadIndex => {
            replica.let_followers_catch_up();
            let answer: Result<_, ProposeError> = replica.read_index().boxed().await;
            answer.map(|answer| wire::answer_to_bytes(&answer)).map_err(stopped)
        }
        CallKind::FetchFiles => match replica.fetch_files(None, peer).await {
            Ok(()) => Ok(Bytes::new()),
            Err(error) => Err((ReplyStatus::Refused, error.to_string())),
        },
        CallKind::Propose | CallKind::NodeHeartbeat | CallKind::Unspecified => {
            Err((ReplyStatus::Refused, "unknown kind of call".to_owned()))
        }
    }
}
