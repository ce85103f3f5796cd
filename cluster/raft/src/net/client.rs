//! openraft's network over a [`Link`].

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, Stream};
use openraft::EntryPayload;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{Backoff, RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{SnapshotResponse, StreamAppendResult};
use rookery_cluster::ids::{GroupId, NodeId};
use rookery_cluster::net::Purpose;
use rookery_proto::raft::CallKind;

use crate::codec::BadBytes;
use crate::net::link::CallError;
use crate::net::{commits, snapshot, wire};
use crate::peers::Peers;
use crate::types::{
    AppendRequest, AppendResponse, Entry, LogId, Snapshot, TransferRequest, TransferResponse, Types, Vote, VoteRequest,
    VoteResponse,
};

/// An append with entries waits this long for the follower's disk. (openraft's own limit for it is one
/// heartbeat interval, which a slow fsync exceeds; then the same entries would be sent again and again.)
const APPEND: Duration = Duration::from_secs(3);

/// To a peer with a longer round trip than this, entries go in small messages: over such a distance a connection that loses
/// packets carries some tens of KB a second, and the heartbeats of all groups wait behind the entries.
const FAR: Duration = Duration::from_millis(20);
/// Bytes of entries in one such message; a single entry may have more.
const FAR_BYTES: usize = 32 << 10;

/// Leaves the first entries, of so many bytes together or a single one. If others are left out: the last one's id.
fn shorten(entries: &mut Vec<Entry>, bytes: usize) -> Option<LogId> {
    let mut size = 0;
    let fits = entries.iter().take_while(|entry| {
        size += match &entry.payload {
            EntryPayload::Normal(batch) => batch.0.iter().map(Bytes::len).sum::<usize>(),
            _ => 0,
        };
        size <= bytes
    });
    let keep = fits.count().max(1);
    let cut = keep < entries.len();
    entries.truncate(keep);
    entries.last().filter(|_| cut).map(|entry| entry.log_id)
}

type Sent<T> = Result<T, RPCError<Types>>;
type Answers<'s> = BoxStream<'s, Sent<StreamAppendResult<Types>>>;

/// Makes the clients of one group.
pub(crate) struct Network {
    pub(crate) me: NodeId,
    pub(crate) group: GroupId,
    pub(crate) peers: Peers,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: u64, _node: &()) -> Client {
        Client { me: self.me, group: self.group, peers: self.peers.clone(), target: NodeId(target), lingers: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &()) -> Client {
        // The metadata group's heartbeats never wait: lease renewals depend on their quorum rounds.
        Client { lingers: self.group != GroupId::METADATA, ..self.new_client(target, node).await }
    }
}

/// One group's way to one peer.
pub(crate) struct Client {
    me: NodeId,
    group: GroupId,
    peers: Peers,
    target: NodeId,
    lingers: bool,
}

impl Client {
    async fn call<T>(
        &self,
        kind: CallKind,
        body: Bytes,
        limit: Duration,
        decode: impl FnOnce(&Bytes) -> Result<T, BadBytes>,
    ) -> Sent<T> {
        let link = self.peers.link(self.target, Purpose::Raft);
        match link.call(self.group, kind, body, self.lingers).within(limit).await {
            Ok(reply) => decode(&reply).map_err(|e| Unreachable::new(&e).into()),
            Err(error @ (CallError::NotSent(_) | CallError::Refused(..))) => Err(Unreachable::new(&error).into()),
            Err(CallError::Lost(_)) => {
                let (id, target) = (self.me.0, self.target.0);
                let action = match kind {
                    CallKind::Vote | CallKind::PreVote => RPCTypes::Vote,
                    _ => RPCTypes::AppendEntries,
                };
                Err(Timeout { action, id, target, timeout: limit }.into())
            }
        }
    }
}

impl RaftNetworkV2<Types> for Client {
    type SnapshotData = Bytes;

    async fn append_entries(&mut self, mut rpc: AppendRequest, option: RPCOption) -> Sent<AppendResponse> {
        let limit = if rpc.entries.is_empty() { option.soft_ttl() } else { APPEND.max(option.soft_ttl()) };
        let far = self.peers.channels().distance(self.target).is_some_and(|distance| distance.round_trip > FAR);
        let last = if far { shorten(&mut rpc.entries, FAR_BYTES) } else { None };
        let reply =
            self.call(CallKind::Append, wire::append_to_bytes(&rpc), limit, wire::append_reply_from_bytes).await?;
        Ok(match (reply, last) {
            // openraft sends the others next.
            (AppendResponse::Success, Some(last)) => AppendResponse::PartialSuccess(Some(last)),
            (reply, _) => reply,
        })
    }

    fn stream_append<'s, S>(&'s mut self, requests: S, option: RPCOption) -> BoxFuture<'s, Sent<Answers<'s>>>
    where
        S: Stream<Item = AppendRequest> + Send + Unpin + 'static,
    {
        // Nodes act on the metadata as soon as they know it. Heartbeats have no entries to wait for.
        let linger = if self.group == GroupId::METADATA || self.lingers { Duration::ZERO } else { commits::LINGER };
        stream_append_sequential(self, commits::merged(requests, |request| request.entries.is_empty(), linger), option)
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
            sent = snapshot::send(&self.peers, self.target, self.group, &vote, snapshot, option.soft_ttl()) => match sent {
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

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::types::{Batch, LeaderId};

    #[test]
    fn entries_for_a_distant_peer_go_in_small_messages() {
        let entry = |index: u64, bytes: usize| {
            let id = LogId::new(LeaderId::new(1, 1), index);
            Entry::new(id, EntryPayload::Normal(Batch(vec![vec![0; bytes].into()])))
        };
        let left = |sizes: &[usize]| {
            let mut entries: Vec<Entry> = (1..).zip(sizes).map(|(index, bytes)| entry(index, *bytes)).collect();
            let last = shorten(&mut entries, 100);
            (entries.len(), last.map(|id| id.index()))
        };
        assert_eq!(left(&[50, 50]), (2, None));
        assert_eq!(left(&[50, 50, 1]), (2, Some(2)));
        assert_eq!(left(&[500, 1]), (1, Some(1)), "one at least");
        assert_eq!(left(&[500]), (1, None));
        assert_eq!(left(&[]), (0, None));
    }
}
