//! Says how far drains have come, and what becomes of the replicas of missing nodes.

use rookery_base::ids::{GroupId, NodeId};
use rookery_base::units::Lifetime;
use rookery_cluster::join::reach::Remaining;
use rookery_cluster::placement::plan::Cut;
use rookery_cluster::placement::{self};
use rookery_metadata::{Lease, Level, NodeRecord};
use rookery_proto::admin;

use super::backlog::in_words;
use super::removal::DOWN_WITH_BACKLOG;
use crate::api::health::{Seen, numbered};

impl Seen<'_> {
    pub(super) fn drains(&self) -> Vec<admin::Drain> {
        let of = |node: &NodeRecord| {
            let (drain, remaining) = (self.state.drain_of(node.id)?, self.remaining(node));
            let backlog = remaining.as_ref().map_or(&[][..], |it| &it.backlog);
            // A restart must not wait for a destination or a node that is down.
            let is_stuck = !backlog.is_empty() && backlog.iter().all(|it| it.error.is_some() || it.copies_of.is_some());
            let may_restart = drain.until_restart && is_stuck && remaining.as_ref().is_some_and(|it| it.leads == 0);
            let stuck = may_restart.then(|| "the backlog stays on its disk through a restart".to_owned());
            let has_counted = node.lease == Lease::Live && remaining.as_ref().is_some_and(|it| it.clients == 0);
            let alone = self.state.group_without_successor(node.id);
            let alone = alone.map(|group| format!("no other node could lead group {group}"));
            Some(admin::Drain {
                node: node.id.0,
                name: node.name.clone(),
                rate: drain.rate,
                until_restart: drain.until_restart,
                clients: remaining.as_ref().map(|it| it.clients),
                leads: remaining.as_ref().map(|it| it.leads),
                done: remaining == Some(Remaining::default()),
                obstacle: self.lost_majority(true).or(alone).or(stuck).unwrap_or_default(),
                backlog: in_words(self.state, backlog),
                backlog_bytes: has_counted.then(|| backlog.iter().map(|it| it.bytes).sum()),
            })
        };
        self.state.nodes().filter_map(|node| of(node)).collect()
    }

    /// What a drained node still has; `None` if it has not said.
    fn remaining(&self, node: &NodeRecord) -> Option<Remaining> {
        match node.lease {
            Lease::Live => self.reports.get(&node.id)?.as_ref()?.remaining.clone(),
            Lease::Never | Lease::Expired => Some(Remaining::default()),
        }
    }

    /// The rest of a sentence about a drained node.
    pub(super) fn drain_in_words(&self, node: &NodeRecord) -> Option<String> {
        let end = if node.drain?.until_restart { "it restarts" } else { "you undrain it" };
        Some(match self.remaining(node) {
            None => "is being drained".to_owned(),
            Some(Remaining { backlog, .. }) if !backlog.is_empty() => {
                format!("is being drained: {}", in_words(self.state, &backlog).join("; "))
            }
            Some(Remaining { clients: 0, leads: 0, .. }) => format!("is drained, and takes no clients until {end}"),
            Some(Remaining { clients, leads, .. }) => {
                format!("is being drained: it still has {clients} client(s), and leads {leads} group(s)")
            }
        })
    }

    /// The end of a sentence about a node whose removal waits for its ingests.
    pub(super) fn awaited_delivery(&self, node: &NodeRecord) -> Option<String> {
        if node.must_deliver && node.lease != Lease::Live {
            return Some(format!(": {DOWN_WITH_BACKLOG}"));
        }
        let backlog = self.remaining(node)?.backlog;
        (!backlog.is_empty()).then(|| format!(": {}", in_words(self.state, &backlog).join("; ")))
    }

    /// A sentence about the replicas of a node whose lease has ended.
    pub(super) fn fate_of_replicas(&self, node: &NodeRecord) -> Option<String> {
        if self.state.level() < Level::MAINTENANCE {
            return None;
        }
        let (staying, moving) = (Vec::from_iter(self.state.groups_of(node.id)), self.moving_from(node.id));
        if !moving.is_empty() {
            return Some(format!("Its replicas are moving to other nodes: {} to go", moving.len()));
        }
        if staying.is_empty() {
            return Some("No group needs it: start it, or remove it".to_owned());
        }
        let is_live = |node: &NodeId| self.state.live_set().contains_key(node);
        let has_spare =
            |group: &GroupId| self.state.live_in(group.cell()).any(|it| !self.state.replicas(*group).contains(&it));
        let has_majority = |group: &GroupId| {
            let nodes = self.state.replicas(*group);
            2 * nodes.iter().filter(|it| is_live(it)).count() > nodes.len()
        };
        let lost: Vec<GroupId> = staying.iter().copied().filter(|group| !has_majority(group)).collect();
        let stay = "Its replicas stay where they are";
        Some(match (placement::suspected_cut(self.state), self.state.cluster_settings().replace_after()) {
            _ if !lost.is_empty() => format!(
                "Start it: too few replicas of {} are left. If it is permanently lost, see `rookery cluster recover-shards`",
                numbered("group", &lost)
            ),
            (Some(Cut::Region(region)), _) => format!("{stay}, because the whole region {region} is missing"),
            (Some(Cut::Many), _) => format!("{stay}, because over a third of the nodes are missing"),
            (None, _) if !staying.iter().any(has_spare) => "No other node can take its replicas".to_owned(),
            (None, _) if node.is_dead => "Its replicas are about to move to other nodes".to_owned(),
            (None, None) => format!("{stay} until you remove it"),
            (None, Some(after)) => {
                format!(
                    "Its replicas move to other nodes once it has been offline for {}",
                    Lifetime::Seconds(after.as_secs())
                )
            }
        })
    }

    /// The groups in which the node still votes, although the plan has dropped it.
    fn moving_from(&self, node: NodeId) -> Vec<GroupId> {
        let votes = self.groups.iter().filter(|(_, status)| status.voters.contains(&node));
        votes.map(|(group, _)| *group).filter(|group| !self.state.replicas(*group).contains(&node)).collect()
    }
}
