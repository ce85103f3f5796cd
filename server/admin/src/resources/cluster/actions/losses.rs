//! Says which losses the cluster bears: those that leave each Raft group a majority of its voters, and
//! retained messages a majority of their nodes.

use std::collections::BTreeSet;

use rookery_base::ids::{CellId, GroupId, NodeId};
use rookery_base::limits::MOST_SHARD_REPLICAS;
use rookery_metadata::Lease;

use crate::api::health::{Seen, listed, numbered};
use crate::api::migrate;

impl Seen<'_> {
    /// The further losses after which all brokers are still served, such as `one node; not the region eu`.
    pub(super) fn bears(&self) -> String {
        let hangs = |node: &NodeId| matches!(self.reports.get(node), Some(Some(report)) if report.disk_hangs);
        let live = |node: &NodeId| self.state.node(*node).is_some_and(|it| it.lease == Lease::Live) && !hangs(node);
        let spare =
            |voters: &[NodeId]| voters.iter().filter(|it| live(it)).count().saturating_sub(voters.len() / 2 + 1);
        let homes = Vec::from_iter(self.state.homes().filter(|home| self.state.has_brokers(home.id)));
        let of_homes = homes.iter().flat_map(|home| self.quorums_of_home(home.id));
        let nodes = match self.quorums().chain(of_homes).map(|nodes| spare(&nodes)).min().unwrap_or(0) {
            0 => "no node".to_owned(),
            1 => "one node".to_owned(),
            many => format!("{many} nodes"),
        };
        let mut needed = self.needed_regions(live);
        for home in homes {
            let region = format!("the region {}", home.region);
            needed.retain(|other| *other != region);
            needed.push(format!("{region} (it has the only data of its home brokers)"));
        }
        match (self.regions().is_empty(), needed) {
            (true, _) => nodes,
            (false, needed) if needed.is_empty() => format!("{nodes}; any one region"),
            (false, needed) => format!("{nodes}; not {}", needed.join(", not ")),
        }
    }

    /// Warnings of layouts that bear less than their operator may expect, even while all nodes run.
    pub(super) fn weak_layout(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        // While a shard moves, it has its old voters and a new one. Its plan is odd then.
        let is_even = |(id, voters): &(GroupId, &[NodeId])| {
            voters.len().is_multiple_of(2) && self.state.replicas(*id).len().is_multiple_of(2)
        };
        let even: Vec<GroupId> = self.voters().filter(is_even).map(|(id, _)| id).collect();
        if self.state.nodes().filter(|node| node.lease != Lease::Never).count() == 2 {
            warnings.push("a cluster of two nodes can stop when one of them fails: add a third node".to_owned());
        } else if !even.is_empty() {
            warnings.push(format!(
                "an even number of voters, as in {}, tolerates no more failures than one voter less: add a node",
                numbered("group", &even)
            ));
        }
        let is_unchosen = self.state.cluster_settings().replicas.is_none() && migrate::is_finished(self.state).is_ok();
        if is_unchosen && self.state.live_set().len() >= MOST_SHARD_REPLICAS {
            warnings.push(
                "shards have three replicas, so the cluster does not tolerate two failures: choose with `rookery \
                 cluster update --replicas 5` or `--replicas 3`"
                    .to_owned(),
            );
        }
        let needed = self.needed_regions(|_| true);
        if self.regions().len() > 1 && !needed.is_empty() {
            warnings.push(format!(
                "the cluster cannot continue without {}: spread the nodes over three regions, so that none has half of the nodes or voters",
                listed(&needed)
            ));
        }
        warnings
    }

    /// The voters of the cluster's own groups. For a group that this node has not heard of: the planned ones.
    fn voters(&self) -> impl Iterator<Item = (GroupId, &[NodeId])> {
        let all = self.groups.iter().filter(|(id, _)| id.cell() == CellId::CLUSTER).map(|(id, status)| {
            (*id, if status.voters.is_empty() { self.state.replicas(*id) } else { &status.voters[..] })
        });
        all.filter(|(_, voters)| !voters.is_empty())
    }

    /// The sets of nodes of which a majority must be live. Without one for retained messages, no retained will is
    /// published, and the next connection of its client waits.
    fn quorums(&self) -> impl Iterator<Item = Vec<NodeId>> {
        let retained = Vec::from_iter(self.state.counted_nodes(CellId::CLUSTER));
        self.voters().map(|(_, voters)| voters.to_vec()).chain([retained])
    }

    /// The quorums of a home, by the planned replicas: only its own nodes know its voters.
    fn quorums_of_home(&self, home: CellId) -> impl Iterator<Item = Vec<NodeId>> {
        let groups = self.state.groups().filter(move |group| group.cell() == home);
        groups.map(|group| self.state.replicas(group).to_vec()).filter(|nodes| !nodes.is_empty())
    }

    /// The regions of the nodes; none if no node names one.
    fn regions(&self) -> BTreeSet<&str> {
        let served = self.state.nodes().filter(|node| node.lease != Lease::Never);
        let regions: BTreeSet<&str> = served.map(|node| node.card.region.as_str()).collect();
        if regions.iter().all(|region| region.is_empty()) { BTreeSet::new() } else { regions }
    }

    /// In words, the regions without which some quorum has no majority of nodes that are `up`.
    fn needed_regions(&self, up: impl Fn(&NodeId) -> bool) -> Vec<String> {
        let is_needed = |region: &&str| {
            let left = |node: &&NodeId| up(node) && self.state.node(**node).is_some_and(|it| it.card.region != *region);
            self.quorums().any(|nodes| 2 * nodes.iter().filter(left).count() <= nodes.len())
        };
        let named = |region: &str| match region {
            "" => "the nodes without a region".to_owned(),
            region => format!("the region {region}"),
        };
        self.regions().into_iter().filter(is_needed).map(named).collect()
    }
}
