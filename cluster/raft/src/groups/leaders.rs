//! Finds out whether this node reaches the leader of a group, without writing to the group.

use std::time::Duration;

use rookery_base::ids::{GroupId, NodeId};
use rookery_net::Purpose;
use rookery_proto::raft::CallKind;

use super::{Group, Groups};
use crate::net::wire::{self, Answer};
use crate::replica::{Replica, Standing};

/// Most nodes that one search asks. The next search goes on where it ended.
const ASKED: usize = 6;
/// How long each of them may take to answer.
const ANSWER: Duration = Duration::from_millis(1500);

/// A group's leader that has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Whether the group's committed members are known not to include the node that asked.
    pub without_me: bool,
}

impl Groups {
    /// Whether the replica on this node runs and is in touch with the group's leader, or leads. Sends nothing.
    pub fn hears_leader(&self, group: GroupId) -> bool {
        let runs = |replica: Replica| !matches!(replica.standing(), Standing::Stopped(_));
        self.0.replica(group).is_some_and(runs) && self.0.node_heartbeats.is_led(group)
    }

    /// Looks for the leader of a group in the way that a proposal does. `None` if no leader answers, or if proposals
    /// fail because the replica on this node has stopped.
    pub async fn find_leader(&self, group: GroupId) -> Option<Leader> {
        for _ in 0..ASKED {
            let known = self.0.group(group)?;
            let named = match known.replica.as_ref().map(Replica::standing) {
                Some(Standing::Leads) => return Some(Leader { without_me: false }),
                Some(Standing::Stopped(_)) => return None,
                Some(Standing::Follows(named)) => named,
                None => None,
            };
            if let Some(leader) = self.ask_for_members(&known, known.route.next(named)?).await {
                return Some(leader);
            }
        }
        None
    }

    async fn ask_for_members(&self, group: &Group, peer: NodeId) -> Option<Leader> {
        let link = self.0.peers.link(peer, Purpose::Control);
        let reply = link.call(group.id, CallKind::ReadIndex, wire::ASK_FOR_MEMBERS, false).within(ANSWER).await;
        let told = match reply.ok().and_then(|body| wire::answer_from_bytes(&body).ok()) {
            Some(Answer::Done(_, told)) => told,
            other => {
                let hint = if let Some(Answer::NotLeader(hint)) = other { hint.map(NodeId) } else { None };
                group.route.missed(peer, hint);
                return None;
            }
        };
        group.route.found(peer);
        let Some(status) = told.first().and_then(|members| wire::members_from_bytes(members).ok()) else {
            return Some(Leader { without_me: false });
        };
        let member = status.voters.iter().chain(&status.learners).any(|node| *node == self.0.me);
        let without_me = !member && status.applied >= status.members_at;
        *group.reported.lock() = status;
        Some(Leader { without_me })
    }
}
