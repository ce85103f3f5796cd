//! The cluster as one node sees it, and the words for a lost majority. Errors of every action may need them.

use std::collections::BTreeMap;

use rookery_base::consensus::GroupStatus;
use rookery_base::ids::{GroupId, NodeId};
use rookery_cluster::join::reach::Report;
use rookery_metadata::State;
use rookery_net::membership::{Member, MemberState};

/// Why a drained node is not ready.
pub const DRAINED: &str = "this node is drained";
/// Most Raft groups that are named; further ones are counted.
const NAMED: usize = 8;

/// The cluster as one node sees it.
pub struct Seen<'a> {
    pub own: NodeId,
    pub state: &'a State,
    pub members: &'a [Member],
    /// By ID; the first one is the metadata group.
    pub groups: &'a [(GroupId, GroupStatus)],
    /// Of the nodes that were asked; `None` if one did not answer.
    pub reports: &'a BTreeMap<NodeId, Option<Report>>,
}

/// Such as `session shards 3 and 7`.
pub fn shards_named(shards: &[GroupId]) -> String {
    numbered("session shard", shards)
}

/// Such as `group 3`, or `groups 1, 2 and 3`.
pub fn numbered(noun: &str, groups: &[GroupId]) -> String {
    let mut words: Vec<String> = groups.iter().take(NAMED).map(GroupId::to_string).collect();
    words.extend((groups.len() > NAMED).then(|| format!("{} more", groups.len() - NAMED)));
    format!("{noun}{} {}", if groups.len() == 1 { "" } else { "s" }, listed(&words))
}

/// Such as `a, b and c`.
pub fn listed(words: &[String]) -> String {
    match words.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => String::new(),
    }
}

impl Seen<'_> {
    /// Names the missing nodes if the voters of the metadata group have no majority. With `certain`, a node is missing
    /// only if the failure detector reports it as down. Without `certain`, nodes unknown to the failure detector count
    /// too, but the result is `None` while a leader is known.
    pub fn lost_majority(&self, certain: bool) -> Option<String> {
        let (_, metadata) = self.groups.iter().find(|(id, _)| *id == GroupId::METADATA)?;
        if !certain && metadata.leader.is_some() {
            return None;
        }
        let gone =
            |node: &NodeId| *node != self.own && self.state_of(*node).map_or(!certain, |s| s == MemberState::Down);
        let missing: Vec<NodeId> = metadata.voters.iter().copied().filter(gone).collect();
        let (majority, up) = (metadata.voters.len() / 2 + 1, metadata.voters.len() - missing.len());
        let needed = majority.checked_sub(up).filter(|needed| *needed > 0)?;
        let (names, are) = (self.names(&missing), if missing.len() == 1 { "is" } else { "are" });
        let start = match (needed, missing.len()) {
            (_, 1) => "it".to_owned(),
            (1, _) => "one of them".to_owned(),
            (needed, all) if needed == all => "them".to_owned(),
            (needed, _) => format!("{needed} of them"),
        };
        Some(format!("no majority: {names} {are} down or unreachable. Start {start}"))
    }

    pub fn state_of(&self, node: NodeId) -> Option<MemberState> {
        // The failure detector also misses a node that only UDP does not reach.
        if self.reports.get(&node).is_some_and(Option::is_some) {
            return Some(MemberState::Up);
        }
        self.members.iter().find(|member| member.incarnation.node == node).map(|member| member.state)
    }

    pub fn names(&self, nodes: &[NodeId]) -> String {
        let name = |id: &NodeId| self.state.node(*id).map_or_else(|| format!("node {id}"), |node| node.name.clone());
        listed(&Vec::from_iter(nodes.iter().map(name)))
    }
}
