//! Says what is wrong with the cluster, for the person who has to repair it.

mod links;
mod losses;

use std::collections::BTreeMap;

use rookery_cluster::consensus::GroupStatus;
use rookery_cluster::ids::{GroupId, NodeId};
use rookery_cluster::join::reach::Report;
use rookery_cluster::membership::{Member, MemberState};
use rookery_cluster::metadata::{Lease, NodeRecord, State};

use super::Readiness;

/// Most Raft groups that are named; further ones are counted.
const NAMED: usize = 8;

/// The cluster as one node sees it.
pub(super) struct Seen<'a> {
    pub(super) own: NodeId,
    pub(super) state: &'a State,
    pub(super) members: &'a [Member],
    /// By ID; the first one is the metadata group.
    pub(super) groups: &'a [(GroupId, GroupStatus)],
    /// Of the nodes that were asked; `None` if one did not answer.
    pub(super) reports: &'a BTreeMap<NodeId, Option<Report>>,
}

/// Such as `session shards 3 and 7`.
pub fn shards_named(shards: &[GroupId]) -> String {
    numbered("session shard", shards)
}

/// Such as `group 3`, or `groups 1, 2 and 3`.
fn numbered(noun: &str, groups: &[GroupId]) -> String {
    let mut words: Vec<String> = groups.iter().take(NAMED).map(GroupId::to_string).collect();
    words.extend((groups.len() > NAMED).then(|| format!("{} more", groups.len() - NAMED)));
    format!("{noun}{} {}", if groups.len() == 1 { "" } else { "s" }, listed(&words))
}

/// Such as `a, b and c`.
fn listed(words: &[String]) -> String {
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
    pub(super) fn lost_majority(&self, certain: bool) -> Option<String> {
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
        Some(format!("no majority: {names} {are} down or cut off. Start {start}"))
    }

    /// Everything that somebody must repair, or that needs more time.
    pub(super) fn problems(&self, ready: &Readiness, settled: &Readiness) -> Vec<String> {
        let mut problems: Vec<String> =
            self.lost_majority(true).or_else(|| self.lost_majority(false)).into_iter().collect();
        problems.extend(self.state.nodes().filter_map(|node| self.problem_of(node)));
        problems.extend(self.unreached());
        let held = || self.groups.iter().filter(|(_, status)| status.replica);
        let leaderless: Vec<GroupId> =
            held().filter(|(_, status)| status.leader.is_none()).map(|(id, _)| *id).collect();
        if !leaderless.is_empty() {
            let have = if leaderless.len() == 1 { "has" } else { "have" };
            problems.push(format!("{} {have} no leader", numbered("group", &leaderless)));
        }
        problems.extend(held().filter_map(|(id, status)| {
            let why = status.stopped.as_ref()?;
            Some(format!("the replica of group {id} on this node has stopped: {why}"))
        }));
        problems.extend(ready.as_ref().err().map(|why| format!("this node serves no clients: {why}")));
        if let (true, Err(why)) = (problems.is_empty(), settled) {
            problems.push(format!("not everything is in place yet: {why}"));
        }
        problems
    }

    /// What does not stop the cluster now, but may soon.
    pub(super) fn warnings(&self) -> Vec<String> {
        [self.weak_links(), self.weak_layout()].concat()
    }

    fn problem_of(&self, node: &NodeRecord) -> Option<String> {
        let named = match node.card.addresses.peer.as_str() {
            "" => format!("node {}", node.name),
            at => format!("node {} ({at})", node.name),
        };
        let down = node.id != self.own && self.state_of(node.id) == Some(MemberState::Down);
        match node.lease {
            _ if self.state.is_leaving(node.id) => Some(format!("{named} is being removed")),
            Lease::Never => Some(format!("{named} has joined, but was never started, or the others do not reach it")),
            Lease::Live if down || self.reports.get(&node.id) == Some(&None) => {
                Some(format!("{named} is down or cut off"))
            }
            Lease::Live => None,
            _ if down => Some(format!("{named} is down")),
            _ => Some(format!("{named} has no lease: it is down, or does not reach the others")),
        }
    }

    fn state_of(&self, node: NodeId) -> Option<MemberState> {
        // The failure detector also misses a node that only UDP does not reach.
        if self.reports.get(&node).is_some_and(Option::is_some) {
            return Some(MemberState::Up);
        }
        self.members.iter().find(|member| member.incarnation.node == node).map(|member| member.state)
    }

    fn names(&self, nodes: &[NodeId]) -> String {
        let name = |id: &NodeId| self.state.node(*id).map_or_else(|| format!("node {id}"), |node| node.name.clone());
        listed(&Vec::from_iter(nodes.iter().map(name)))
    }
}

#[cfg(test)]
mod tests;
