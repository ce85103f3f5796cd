//! openraft's network over a [`Link`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{BoxStream, Stream};
use openraft::errors::{ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::SnapshotResponse;
use rookery_base::clock::{Moment, SharedClock};
use rookery_base::ids::{GroupId, NodeId};
use rookery_net::Purpose;
use rookery_proto::raft::CallKind;
use rookery_storage::log::GroupLog;

use crate::codec::BadBytes;
use crate::machine::Signals;
use crate::net::appends::{self, Follower, Pace, Sent};
use crate::net::link::{CallError, Link};
use crate::net::{snapshot, window, wire};
use crate::peers::Peers;
use crate::store::Progress;
use crate::types::{
    AppendRequest, AppendResponse, AppendResult, Snapshot, TransferRequest, TransferResponse, Types, Vote, VoteRequest,
    VoteResponse,
};

/// A heartbeat, or an append of the metadata group, waits this long for the follower and its disk.
const APPEND: Duration = Duration::from_secs(3);
/// An append of a shard waits this long, because megabytes of other shards may be ahead of it. A broken connection
/// ends the wait sooner.
const SHARD_APPEND: Duration = Duration::from_secs(60);

/// Up to this round trip, a request waits for the answer to the previous one. Entries gather meanwhile, which saves
/// messages and costs little time.
const NEAR: Duration = Duration::from_millis(2);
/// Beyond this round trip, requests that are not pipelined are small: the heartbeats of all groups may wait behind them.
const FAR: Duration = Duration::from_millis(20);

type Answers<'s> = BoxStream<'s, Sent<AppendResult>>;

/// Makes the clients of one group.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) me: NodeId,
    pub(crate) group: GroupId,
    pub(crate) peers: Peers,
    pub(crate) clock: SharedClock,
    pub(crate) log: Arc<dyn GroupLog>,
    pub(crate) progress: Progress,
    pub(crate) signals: Arc<Signals>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &()) -> Client {
        Client { network: self.clone(), target: NodeId(target), lingers: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &()) -> Client {
        // The metadata group's heartbeats never wait: lease renewals depend on their quorum rounds.
        Client { lingers: !self.group.keeps_leases(), ..self.new_client(target, node).await }
    }
}

/// One group's way to one peer.
pub(crate) struct Client {
    network: Network,
    target: NodeId,
    /// Whether it sends the heartbeats of a shard.
    lingers: bool,
}

impl Client {
    /// Whether it sends the entries of a shard.
    fn is_bulk(&self) -> bool {
        !self.network.group.keeps_leases() && !self.lingers
    }

    fn link(&self, kind: CallKind) -> Link {
        let purpose = if kind == CallKind::Append && self.is_bulk() { Purpose::Shards } else { Purpose::Raft };
        self.network.peers.link(self.target, purpose)
    }

    /// Sends a call behind the earlier ones, and returns its answer to come.
    fn call<T>(
        &self,
        kind: CallKind,
        body: Bytes,
        limit: Duration,
        decode: fn(&Bytes) -> Result<T, BadBytes>,
    ) -> impl Future<Output = Sent<T>> + use<T> {
        let answering = self.link(kind).call(self.network.group, kind, body, self.lingers);
        let (id, target) = (self.network.me.0, self.target.0);
        async move {
            match answering.within(limit).await {
                Ok(reply) => decode(&reply).map_err(|e| Unreachable::new(&e).into()),
                Err(error @ (CallError::NotSent(_) | CallError::Refused(..))) => Err(Unreachable::new(&error).into()),
                Err(CallError::Lost(_)) => {
                    let action = match kind {
                        CallKind::Vote | CallKind::PreVote => RPCTypes::Vote,
                        _ => RPCTypes::AppendEntries,
                    };
                    Err(Timeout { action, id, target, timeout: limit }.into())
                }
            }
        }
    }
}

impl Follower for &Client {
    fn now(&self) -> Moment {
        self.network.clock.now()
    }

    fn pace(&self) -> Pace {
        let distance = self.network.peers.channels().distance(self.target);
        // A busy follower is still near, and more requests would only make it busier.
        let (round_trip, is_near) = (distance.map(|it| it.round_trip), distance.is_some_and(|it| it.least <= NEAR));
        if self.is_bulk() && !is_near && self.link(CallKind::Append).keeps_order() {
            return Pace::Pipelined;
        }
        Pace::OneAtATime(if round_trip > Some(FAR) { window::LEAST } else { usize::MAX })
    }

    fn send(&self, request: &AppendRequest) -> BoxFuture<'static, Sent<AppendResponse>> {
        // openraft purges nothing that it is still sending. After an error it does, and sends the snapshot instead.
        let (purge, purged) =
            (*self.network.signals.purge.lock(), || self.network.log.state().purged.map(|(upto, _)| upto.0));
        if request.entries.first().is_some_and(|first| purge.cuts_off(first.log_id.index(), purged)) {
            return Box::pin(ready(Err(Unreachable::from_string("the follower is too far behind").into())));
        }
        let limit = if self.is_bulk() { SHARD_APPEND } else { APPEND };
        Box::pin(self.call(CallKind::Append, wire::append_to_bytes(request), limit, wire::append_reply_from_bytes))
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Bytes;

    async fn append_entries(&mut self, rpc: AppendRequest, _: RPCOption) -> Sent<AppendResult> {
        (&*self).send(&rpc).await?.result(rpc.prev_log_id, rpc.last_log_id())
    }

    fn stream_append<'s, S>(&'s mut self, requests: S, _: RPCOption) -> BoxFuture<'s, Sent<Answers<'s>>>
    where
        S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
    {
        // Nodes act on the metadata as soon as they know it. Heartbeats have no entries to wait for.
        let may_pause = self.is_bulk();
        Box::pin(ready(Ok(appends::send(&*self, requests, self.network.progress.clone(), may_pause))))
    }

    async fn vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Sent<VoteResponse> {
        let body = wire::vote_to_bytes(&rpc);
        self.call(CallKind::Vote, body, option.soft_ttl(), wire::vote_reply_from_bytes).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest, option: RPCOption) -> Sent<VoteResponse> {
        let body = wire::vote_to_bytes(&rpc);
        self.call(CallKind::PreVote, body, option.soft_ttl(), wire::vote_reply_from_bytes).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = snapshot::send(&self.network.peers, self.target, self.network.group, &vote, snapshot, option.soft_ttl()) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(why) => Err(Unreachable::from_string(why).into()),
            },
        }
    }

    async fn transfer_leader(&mut self, rpc: TransferRequest, option: RPCOption) -> Sent<TransferResponse> {
        let body = wire::transfer_to_bytes(&rpc);
        self.call(CallKind::TransferLeader, body, option.soft_ttl(), wire::transfer_reply_from_bytes).await
    }

    /// Dialling again is cheap here: the link refuses at once while the peer is away.
    fn backoff(&self) -> Option<Backoff> {
        let first = [20, 50, 100].map(Duration::from_millis);
        Some(Backoff::new(first.into_iter().chain(std::iter::repeat(Duration::from_millis(200)))))
    }
}
