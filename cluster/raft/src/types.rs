//! The one openraft type config of all groups: commands are opaque bytes, so that openraft's generics are
//! compiled once.

use std::fmt;

use bytes::Bytes;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::AppendError;
use openraft::type_config::alias;
use serde::{Deserialize, Serialize};

use crate::machine::Machine;

/// The commands of one Raft entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch(pub(crate) Vec<Bytes>);

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands", self.0.len())
    }
}

/// What the state machine answered, one for each command of the entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcomes(pub(crate) Vec<Bytes>);

openraft::declare_raft_types!(
    /// See the module.
    pub(crate) Types:
        D = Batch,
        R = Outcomes,
        NodeId = u64,
        Node = (),
        AsyncRuntime = openraft_rt_tokio::TokioRuntime,
);

pub(crate) type Raft = openraft::Raft<Types, Machine>;
pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type LeaderId = alias::LeaderIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type Membership = openraft::Membership<u64, ()>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = alias::SnapshotOf<Types, Bytes>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;
pub(crate) type AppendResult = openraft::raft::AppendResult<Types>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<Types>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<Types>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<Types>;
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<Types>;

/// A follower's answer to an append, as it travels. The leader knows the entries from its request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AppendResponse {
    Success,
    /// The follower lacks the entry before those of the request.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    pub(crate) fn of(result: AppendResult) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }

    /// What it means for a request with the entries after `prev`, up to `last`.
    pub(crate) fn result(self, prev: Option<LogId>, last: Option<LogId>) -> Result<AppendResult, RPCError<Types>> {
        Ok(match (self, prev) {
            (Self::Success, _) => Ok(last),
            (Self::Conflict, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
            (Self::Conflict, None) => return Err(Unreachable::from_string("a conflict before the first entry").into()),
            (Self::HigherVote(vote), _) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Bytes of an entry's commands.
pub(crate) fn command_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        openraft::EntryPayload::Normal(batch) => batch.0.iter().map(Bytes::len).sum(),
        _ => 0,
    }
}
