//! Says what is wrong with the cluster, for the person who has to repair it.

use rookery_base::ids::{CellId, GroupId};
use rookery_metadata::{Lease, NodeRecord};
use rookery_net::membership::MemberState;

use crate::api::Readiness;
use crate::api::health::{DRAINED, Seen, numbered};

impl Seen<'_> {
    /// Everything that somebody must repair, or that needs more time. A cause and its effects are one problem.
    pub(super) fn problems(&self, ready: &Readiness, settled: &Readiness) -> Vec<String> {
        let mut problems = match self.lost_majority(true).or_else(|| self.lost_majority(false)) {
            // Without a majority, no node serves clients, and this node's view of the leases is out of date.
            Some(cause) => vec![[vec![cause], self.failed_connections(|_| true)].concat().join("; ")],
            None => self.outages(ready),
        };
        problems.extend(self.recovery_in_words());
        problems.extend(self.hanging_disks());
        problems.extend(self.groups.iter().filter(|(_, status)| status.replica).filter_map(|(id, status)| {
            let why = status.stopped.as_ref()?;
            Some(format!("the replica of group {id} on this node has stopped: {why}"))
        }));
        if let (true, Err(why)) = (problems.is_empty(), settled) {
            problems.push(format!("not everything is in place yet: {why}"));
        }
        problems
    }

    /// Joins each node's findings into one problem. Unavailable homes, shards and retained messages form another.
    fn outages(&self, ready: &Readiness) -> Vec<String> {
        let unready = ready.as_ref().err().filter(|why| *why != DRAINED || self.state.drain_of(self.own).is_none());
        let mut problems = Vec::new();
        for node in self.state.nodes() {
            let mut findings = Vec::from_iter(self.problem_of(node));
            findings.extend(self.failed_connections(|to| to == node.id));
            if node.id == self.own
                && let Some(why) = unready
            {
                findings.push(format!("this node serves no clients: {why}"));
            } else if matches!(self.reports.get(&node.id), Some(Some(report)) if report.ports_closed) {
                findings.push(format!("the ports for clients are not open at node {}", node.name));
            }
            problems.push(findings.join("; "));
        }
        if self.state.node(self.own).is_none() {
            problems.extend(unready.map(|why| format!("this node serves no clients: {why}")));
        }
        problems.push(self.unserved().join("; "));
        problems.retain(|problem| !problem.is_empty());
        problems
    }

    fn unserved(&self) -> Vec<String> {
        let mut findings = Vec::from_iter(self.state.missing_homes().map(|home| {
            format!(
                "the cluster does not serve the brokers with the home {}: too few nodes there are live",
                home.region
            )
        }));
        findings.extend(self.unserved_shards());
        let leaderless = self.groups.iter().filter(|(_, status)| status.replica && status.leader.is_none());
        let leaderless: Vec<GroupId> = leaderless.map(|(id, _)| *id).collect();
        if !leaderless.is_empty() {
            let have = if leaderless.len() == 1 { "has" } else { "have" };
            findings.push(format!("{} {have} no leader", numbered("group", &leaderless)));
        }
        findings.extend(self.too_few_for_retained());
        findings
    }

    /// What does not stop the cluster now, but may soon.
    pub(super) fn warnings(&self) -> Vec<String> {
        [self.overloads(), self.weak_links(), self.weak_layout()].concat()
    }

    fn problem_of(&self, node: &NodeRecord) -> Option<String> {
        let named = match node.card.addresses.peer.as_str() {
            "" => format!("node {}", node.name),
            at => format!("node {} ({at})", node.name),
        };
        let down = node.id != self.own && self.state_of(node.id) == Some(MemberState::Down);
        match node.lease {
            _ if self.state.is_leaving(node.id) => {
                Some(format!("{named} is being removed{}", self.awaited_delivery(node).unwrap_or_default()))
            }
            Lease::Never => Some(format!("{named} has joined, but was never started, or the others do not reach it")),
            Lease::Live if down || self.reports.get(&node.id) == Some(&None) => {
                Some(format!("{named} is down or unreachable"))
            }
            Lease::Live => self.drain_in_words(node).map(|words| format!("{named} {words}")),
            Lease::Expired => {
                let what =
                    if down { "is down" } else { "has no lease: it is down, or does not reach the others steadily" };
                let fate = self.fate_of_replicas(node).map(|fate| format!(". {fate}")).unwrap_or_default();
                Some(format!("{named} {what}{fate}"))
            }
        }
    }

    /// Retained messages need a majority of the nodes, also of those without replicas (P9).
    fn too_few_for_retained(&self) -> Option<String> {
        let counted = self.state.counted_nodes(CellId::CLUSTER);
        let all = counted.len();
        let live = counted.iter().filter(|node| self.state.live_set().contains_key(node)).count();
        (live > 0 && 2 * live <= all).then(|| {
            format!("retained publishes are refused, because only {live} of {all} nodes are live: start or remove the others")
        })
    }
}
