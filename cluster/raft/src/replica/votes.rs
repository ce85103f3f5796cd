//! What other replicas send, and elections. openraft keeps terms, votes and logs right; whether a leader is to be replaced is
//! decided by [`Pulse`](crate::pulse::Pulse), which hears the leader's node where openraft hears nothing.

use std::collections::BTreeSet;

use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::SnapshotResponse;
use openraft::vote::{RaftLeaderId, RaftVote};
use rookery_base::ids::NodeId;

use super::Replica;
use crate::pulse::{Leader, Standing};
use crate::types::{
    AppendRequest, AppendResponse, LeaderId, Snapshot, TransferRequest, Types, Vote, VoteRequest, VoteResponse,
};

/// No node has this id.
pub(super) const NOBODY: u64 = u64::MAX;

type Answer<T> = Result<T, RaftError<Types>>;

pub(super) fn leader_of(vote: &Vote) -> Leader {
    Leader { node: NodeId(*vote.leader_id().node_id()), term: vote.leader_id().term() }
}

impl Replica {
    /// Where the replica stands in its group.
    pub(crate) fn standing_of(&self) -> Standing {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let voters = |ids: &BTreeSet<u64>| ids.iter().copied().map(NodeId).collect();
        Standing {
            term: metrics.current_term,
            leads: self.stopped_of(&metrics).is_none() && self.leads_by(&metrics),
            voters: members.get_joint_config().iter().map(voters).collect(),
            members: members.nodes().map(|(id, ())| NodeId(*id)).collect(),
            answered: metrics.last_quorum_acked.map(|at| at.elapsed()),
        }
    }

    /// The term in which the replica follows `leader`. Reads the vote from the Raft core: openraft's metrics lag behind,
    /// and may still show an earlier vote.
    pub(crate) async fn follows(&self, leader: NodeId) -> Option<u64> {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
        let voted = leader_of(&vote);
        (vote.is_committed() && voted.node == leader).then_some(voted.term)
    }

    /// Whether the replica leads in `term`, and is a majority of the voters together with `follower`.
    pub(crate) async fn leads_with(&self, follower: NodeId, term: u64) -> bool {
        let me = self.me;
        let confirmed = self.raft.with_raft_state(move |state| {
            let (vote, sets) = (state.vote_ref(), state.membership_state.effective().membership().get_joint_config());
            let majority = |voters: &BTreeSet<u64>| {
                voters.iter().filter(|id| [me, follower].contains(&NodeId(**id))).count() > voters.len() / 2
            };
            vote.is_committed() && leader_of(vote) == Leader { node: me, term } && sets.iter().all(majority)
        });
        self.node_heartbeats.holds(self.group) && confirmed.await.unwrap_or(false)
    }

    pub(crate) async fn append(&self, rpc: AppendRequest) -> Answer<AppendResponse> {
        let leader = leader_of(&rpc.vote);
        self.node_heartbeats.heard(self.group, leader);
        let reply = AppendResponse::of(self.raft.append_entries(rpc).await?);
        if !matches!(reply, AppendResponse::HigherVote(_)) {
            self.node_heartbeats.follow(self.group, leader);
        }
        Ok(reply)
    }

    pub(crate) async fn install(&self, vote: Vote, snapshot: Snapshot) -> Answer<SnapshotResponse<Types>> {
        self.node_heartbeats.heard(self.group, leader_of(&vote));
        Ok(self.raft.install_full_snapshot(vote, snapshot).await?)
    }

    /// Whether this replica would vote for the sender.
    pub(crate) async fn pre_vote(&self, rpc: VoteRequest) -> Answer<VoteResponse> {
        let admits = self.node_heartbeats.admits(self.group, self.standing_of());
        let reply = self.judge(rpc, admits).await?;
        if reply.vote_granted {
            self.node_heartbeats.yields(self.group);
        } else if admits {
            self.node_heartbeats.outranks(self.group);
        }
        Ok(reply)
    }

    pub(crate) async fn vote(&self, rpc: VoteRequest) -> Answer<VoteResponse> {
        if rpc.leadership_transfer_from.is_none() && !self.node_heartbeats.admits(self.group, self.standing_of()) {
            return self.judge(rpc, false).await;
        }
        let reply = self.vote_despite_lease(rpc).await?;
        if reply.vote_granted {
            self.node_heartbeats.voted(self.group);
        }
        Ok(reply)
    }

    /// openraft's own lease is as long as the calls to a distant peer may take. It does not apply to a candidate to which
    /// the voter's leader has handed over.
    async fn vote_despite_lease(&self, rpc: VoteRequest) -> Answer<VoteResponse> {
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await?;
        self.raft.vote(VoteRequest { leadership_transfer_from: Some(own), ..rpc }).await
    }

    /// Answers a request for a vote and changes nothing.
    async fn judge(&self, rpc: VoteRequest, admits: bool) -> Answer<VoteResponse> {
        let judged = self.raft.with_raft_state(move |state| {
            let (vote, last) = (state.vote_ref(), state.log_ids.last());
            let granted = admits && rpc.last_log_id.as_ref() >= last && rpc.vote >= *vote;
            VoteResponse::new(vote, last.copied(), granted)
        });
        Ok(judged.await?)
    }

    /// Ends the replica's leadership of `term`. openraft has no call for that, so the replica votes for a candidate that
    /// does not exist. That vote outranks the others of `term`, and does not disturb the leader of a later term.
    pub(crate) async fn step_down(&self, term: u64) {
        // Both calls fail only if the replica has stopped.
        let Ok(last_log_id) = self.raft.with_raft_state(|state| state.log_ids.last().copied()).await else { return };
        let vote = Vote::from_leader_id(LeaderId::new(term, NOBODY), false);
        let _ = self.vote_despite_lease(VoteRequest::new(vote, last_log_id)).await;
    }

    /// Asks the others whether they would vote for this replica, and if a majority would, for their votes.
    pub(crate) async fn stand(&self) {
        let stood = async {
            // Ends the lease that openraft gives to the leader which is not heard any more.
            let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await?;
            let _ = self.raft.handle_transfer_leader(TransferRequest::new(vote, NOBODY, None)).await?;
            self.raft.trigger().elect(true).await
        };
        if let Err(error) = stood.await {
            tracing::debug!(group = %self.group, %error, "no election: the replica has stopped");
        }
    }
}
