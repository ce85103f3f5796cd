//! Lets one replica go on alone, after its group has lost the majority for good.

use std::collections::BTreeSet;

use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use openraft::vote::{RaftLeaderId, RaftVote};
use rookery_base::consensus::LogEnd;
use rookery_base::ids::{LogIndex, NodeId};

use super::Replica;
use super::votes::NOBODY;
use crate::types::{AppendRequest, Entry, LeaderId, LogId, Membership, Vote};

impl Replica {
    pub(crate) fn log_end(&self) -> Option<LogEnd> {
        let (last, sets) = (self.last_log_id()?, self.standing_of().voters);
        let voters = sets.into_iter().map(Vec::from_iter).collect();
        Some(LogEnd {
            last: (last.leader_id.term(), NodeId(*last.leader_id.node_id()), LogIndex(last.index())),
            voters,
        })
    }

    /// Appends the new members as if a leader of the next term had sent them. No node has that leader's ID, so no other
    /// log has an entry with the same ID.
    pub(crate) async fn become_only_voter(&self) -> Option<()> {
        let last = self.last_log_id()?;
        let leader = LeaderId::new(self.status().term + 1, NOBODY);
        let members = Membership::new_with_defaults(vec![BTreeSet::from([self.me.0])], []);
        let entries =
            vec![Entry { log_id: LogId::new(leader, last.index() + 1), payload: EntryPayload::Membership(members) }];
        let vote = Vote::from_leader_id(leader, true);
        self.raft
            .append_entries(AppendRequest { vote, prev_log_id: Some(last), entries, leader_commit: Some(last) })
            .await
            .ok()?
            .ok()?;
        self.stand().await;
        Some(())
    }

    /// `None` if the log is empty, or the replica has stopped.
    fn last_log_id(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().last_log.filter(|_| self.status().stopped.is_none())
    }
}
